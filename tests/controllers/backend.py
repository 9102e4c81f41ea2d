"""Application whose port selects its behaviour. The argument is the name with which it answers."""

import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import grpc

PLAIN, LARGE, SLOW, TLS, BROKEN = 8080, 8081, 8082, 8443, 8500
# Status of the start page. Other paths work on these ports.
START_PAGE = {8302: 302, 8401: 401, 8404: 404}
# Encoded response of the gRPC health service: SERVING, no such service, NOT_SERVING.
GRPC_HEALTH = {9000: b"\x08\x01", 9001: None, 9002: b"\x08\x02"}


class Page(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        port, is_start = self.server.server_port, self.path == "/"
        # A sidecar adds this header to requests that arrive with mutual TLS, unless it treats the port as TCP.
        transport = "-mtls" if "spiffe://" in self.headers.get("X-Forwarded-Client-Cert", "") else ""
        body = f"{sys.argv[1]}{transport}".encode().ljust(200_000 if port == LARGE else 0)
        if port == SLOW and is_start:
            time.sleep(3)
        self.send_response_only(500 if port == BROKEN else START_PAGE.get(port, 200) if is_start else 200)
        self.send_header("Location", "/login")
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


def serve_grpc(port, health):
    def get(_, context):
        return context.abort(grpc.StatusCode.UNAVAILABLE, "no database") if port == 9002 else b""

    server, method = grpc.server(ThreadPoolExecutor(2)), grpc.unary_unary_rpc_method_handler
    services = {"shop.Cart": {"Get": method(get)}}
    if health:
        services["grpc.health.v1.Health"] = {"Check": method(lambda *_: health)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(*service) for service in services.items()])
    server.add_insecure_port(f"0.0.0.0:{port}")
    server.start()
    return server


def serve_http(port):
    server = ThreadingHTTPServer(("", port), Page)
    server.socket.listen(1024)
    if port == TLS and Path("tls.crt").exists():
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("tls.crt", "tls.key")
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()


servers = [serve_grpc(*entry) for entry in GRPC_HEALTH.items()]
for http_port in [LARGE, SLOW, TLS, BROKEN, *START_PAGE]:
    threading.Thread(target=serve_http, args=[http_port]).start()
serve_http(PLAIN)
