//! Chromium upgrades `http://` to HTTPS because of the generated HTTPS record (RFC 9460 section 9.5).

use signpost_testkit::resolvers::system_program;

use super::{Network, READY_GATEWAYS};

/// Configuration of HAProxy in the role of the gateways. It does not listen on port 80.
const GATEWAY: &str = r#"
global
    maxconn 100
defaults
    mode http
    timeout client 60s
frontend gateway
    bind 0.0.0.0:443 ssl crt server.pem alpn h2,http/1.1
    http-request return content-type text/html lf-string "<p>%[ssl_fc_sni] over %[ssl_fc_alpn] at %[dst]</p>"
"#;

/// Options that stop all requests except the one for the page. Without `HttpsUpgrades`, Chromium does not try HTTPS
/// by itself. The user is root in the namespace, and root cannot use the sandbox.
const OPTIONS: &str = "--headless --no-sandbox --disable-gpu --no-first-run --no-proxy-server --disable-sync \
                       --disable-background-networking --disable-component-update --disable-extensions \
                       --disable-features=HttpsUpgrades,HttpsFirstBalancedModeAutoEnable --user-data-dir=profile";
/// Chromium ignores an HTTPS record that arrives a few milliseconds after the addresses, as it can on a busy machine.
const WAIT_FOR_HTTPS_RECORD: &str =
    "--enable-features=UseDnsHttpsSvcb:UseDnsHttpsSvcbInsecureExtraTimeMin/10s/UseDnsHttpsSvcbInsecureExtraTimeMax/10s";

/// Opens `http://shop.example.com/` and returns the document, followed by the browser's log.
fn open_shop(zone_setting: &str) -> String {
    let network = Network::start(zone_setting);
    for address in READY_GATEWAYS {
        network.namespace.run(&format!("ip address add {address}/32 dev lo"));
    }
    network.create_certificate("DNS:shop.example.com");
    network.write("haproxy.cfg", GATEWAY);
    let gateway = network.spawn("gateway", &format!("{} -f haproxy.cfg", system_program("haproxy").display()));
    network.wait_for_listener(&gateway, "0.0.0.0:443");
    let hash = "openssl pkey -in server.pem.key -pubout -outform der | openssl dgst -sha256 -binary | openssl base64";
    let trust = format!("--ignore-certificate-errors-spki-list={}", network.shell(hash).expect("the key's hash"));
    let command =
        format!("chromium {OPTIONS} {WAIT_FOR_HTTPS_RECORD} {trust} --dump-dom http://shop.example.com/ >page.html");
    let log = network.run_client("chromium", &command).unwrap_or_else(|log| log);
    std::fs::read_to_string(network.path("page.html")).expect("the browser's output") + &log
}

#[test]
fn chromium_uses_the_https_record() {
    let page = open_shop("");
    let is_from = |address: &&str| page.contains(&format!("<p>shop.example.com over h2 at {address}</p>"));
    assert!(READY_GATEWAYS.iter().any(is_from), "{page}");

    // The browser finds the same addresses, but connects to port 80.
    let page = open_shop("httpsRecords: false");
    assert!(page.contains("ERR_CONNECTION_REFUSED"), "{page}");
}
