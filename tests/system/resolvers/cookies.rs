//! DNS cookies between Signpost and BIND.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{Signpost, ZONE};
use signpost_testkit::{check_equal, wait_for};
use tempfile::TempDir;

use super::{ANSWERS, INGRESS, service_name, write_example};

const COOKIE_SECRET: &str = "e5e973e5a6b2a43f48e7dc849e37bfcf";

/// Starts Signpost with [`COOKIE_SECRET`]. The first value is the directory with the secret and the manifests.
fn start_with_cookie_secret() -> (TempDir, Signpost) {
    let (folder, mut setup) = write_example();
    let secrets = folder.path().join("cookie-secrets");
    fs::write(&secrets, format!("{COOKIE_SECRET}\n")).expect("a writable folder");
    setup.sections = format!("cookies: {{secretFile: '{}'}}\n", secrets.display());
    let signpost = Signpost::start(&setup);
    (folder, signpost)
}

/// BIND and Signpost with the same secret accept each other's cookies, as instances behind one address must.
#[test]
fn bind_and_signpost_share_cookies() {
    const OTHER_SECRET: &str = "445536bcd2513298075a5d379663c962";
    let (folder, signpost) = start_with_cookie_secret();
    let start_bind = |secret: &str| {
        let text = format!(
            "options {{ recursion no; cookie-algorithm siphash24; cookie-secret \"{secret}\"; require-server-cookie yes; }};\n"
        );
        DnsServer::start(&DnsServerConfig::Bind { text: &text })
    };
    // `+nobadcookie`: dig does not repeat the query.
    let query = |server: SocketAddr, cookie: &str| {
        let dig = Dig::at(server).with(&format!("+cookie={cookie}")).with("+nobadcookie");
        let reply = dig.query(&service_name("my-service"), "A").expect("an answer");
        let cookie = reply.cookie.clone().unwrap_or_else(|| panic!("no cookie: {reply:?}"));
        let cookie = cookie.strip_suffix(" (good)").unwrap_or_else(|| panic!("dig rejects the cookie: {reply:?}"));
        (reply.status, cookie.to_owned())
    };
    const CLIENT_COOKIE: &str = "0102030405060708";
    let bind = start_bind(COOKIE_SECRET);
    let (status, from_signpost) = query(signpost.ports.external, CLIENT_COOKIE);
    assert_eq!((status.as_str(), from_signpost.len()), ("NOERROR", 48));
    let (status, from_bind) = query(bind.address, CLIENT_COOKIE);
    assert_eq!(status, "BADCOOKIE", "BIND requires a server cookie");
    assert_eq!(query(bind.address, &from_signpost).0, "REFUSED", "BIND accepts the cookie; it has no zone");
    // Signpost returns a valid cookie unchanged, and replaces others.
    assert_eq!(query(signpost.ports.external, &from_bind), ("NOERROR".to_owned(), from_bind));
    drop(bind);
    let stranger = start_bind(OTHER_SECRET);
    assert_eq!(query(stranger.address, &from_signpost).0, "BADCOOKIE");
    let (_, from_stranger) = query(stranger.address, CLIENT_COOKIE);
    assert_ne!(query(signpost.ports.external, &from_stranger).1, from_stranger);
    // A reload reads the secrets again.
    let secrets = format!("{OTHER_SECRET}\n{COOKIE_SECRET}\n");
    fs::write(folder.path().join("cookie-secrets"), secrets).expect("a writable folder");
    signpost.reload();
    assert_eq!(query(signpost.ports.external, &from_stranger).1, from_stranger);

    // A query for a cookie alone (RFC 7873 section 5.4).
    let dig = Dig::at(signpost.ports.external).with("+cookie").with("+header-only");
    let reply = dig.query(ZONE, "A").expect("an answer");
    assert!(reply.status == "NOERROR" && reply.cookie.is_some_and(|cookie| cookie.ends_with(" (good)")));
    drop(stranger);
    signpost.stop();
}

/// Relay between a resolver and a server that records the cookies of both.
struct CookieRelay {
    address: SocketAddr,
    cookies: Arc<Mutex<RelayedCookies>>,
    stop: Arc<AtomicBool>,
    thread: Option<thread::JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct RelayedCookies {
    queries: Vec<Vec<u8>>,
    responses: Vec<Vec<u8>>,
}

impl CookieRelay {
    fn start(server: SocketAddr) -> CookieRelay {
        let bind = || UdpSocket::bind("127.0.0.1:0").expect("127.0.0.1 has a free port");
        let client_side = bind();
        let server_side = bind();
        server_side.connect(server).expect("a reachable server");
        for socket in [&client_side, &server_side] {
            socket.set_read_timeout(Some(Duration::from_millis(200))).expect("a valid time-out");
        }
        let address = client_side.local_addr().expect("a bound socket");
        let cookies = Arc::<Mutex<RelayedCookies>>::default();
        let stop = Arc::<AtomicBool>::default();
        let recorded = cookies.clone();
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            let mut buffer = [0; 4096];
            while !stopped.load(Ordering::Relaxed) {
                let Ok((length, resolver)) = client_side.recv_from(&mut buffer) else { continue };
                recorded.lock().unwrap().queries.extend(cookie(&buffer[..length]));
                server_side.send(&buffer[..length]).expect("the server listens");
                let Ok(length) = server_side.recv(&mut buffer) else { continue };
                recorded.lock().unwrap().responses.extend(cookie(&buffer[..length]));
                client_side.send_to(&buffer[..length], resolver).expect("the resolver listens");
            }
        });
        CookieRelay { address, cookies, stop, thread: Some(thread) }
    }
}

impl Drop for CookieRelay {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let ended = self.thread.take().map(thread::JoinHandle::join);
        assert!(thread::panicking() || matches!(ended, Some(Ok(()))), "the relay failed");
    }
}

/// Returns the value of the message's COOKIE option.
fn cookie(message: &[u8]) -> Option<Vec<u8>> {
    use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
    let message = hickory_proto::op::Message::from_vec(message).expect("a valid message");
    match message.edns.as_ref()?.option(EdnsCode::Cookie)? {
        EdnsOption::Unknown(_, value) => Some(value.clone()),
        other => panic!("unexpected type of a cookie: {other:?}"),
    }
}

#[test]
fn bind_returns_the_cookies_that_it_receives() {
    let (_folder, signpost) = start_with_cookie_secret();
    let relay = CookieRelay::start(signpost.ports.external);
    let text = format!(
        "options {{ recursion yes; dnssec-validation no; }};\n\
         zone \"{ZONE}\" {{ type forward; forward only; forwarders {{ {} port {}; }}; }};\n",
        relay.address.ip(),
        relay.address.port()
    );
    let resolver = DnsServer::start(&DnsServerConfig::Bind { text: &text });
    let dig = Dig::at(resolver.address);
    for name in ["my-service", "other-service"] {
        wait_for("an answer from BIND", ANSWERS, || {
            check_equal(dig.address_set(&service_name(name), "A")?, sorted_addresses(&INGRESS))
        });
    }
    let cookies = relay.cookies.lock().unwrap();
    let RelayedCookies { queries, responses } = &*cookies;
    assert!(responses.iter().all(|cookie| cookie.len() == 24), "{cookies:?}");
    assert!(queries.last().is_some_and(|cookie| responses.contains(cookie)), "{cookies:?}");
    drop(cookies);
    drop((resolver, relay));
    signpost.stop();
}
