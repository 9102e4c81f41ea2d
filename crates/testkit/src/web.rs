//! HTTP server for downloads.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

/// Answers each GET request with the body that `content` returns for its path, or with status 404. The server ends with the
/// test process.
pub fn serve(listener: TcpListener, mut content: impl FnMut(&str) -> Option<Vec<u8>> + Send + 'static) {
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let body = head.split(' ').nth(1).and_then(&mut content);
            let (status, body) = body.map_or(("404 Not Found", Vec::new()), |body| ("200 OK", body));
            let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            let _ = stream.write_all(&[head.as_bytes(), &body].concat());
        }
    });
}
