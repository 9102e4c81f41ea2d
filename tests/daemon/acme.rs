//! Dynamic updates at one instance: signatures, permissions, limits and the resulting answers.

use std::fs;
use std::net::{SocketAddr, UdpSocket};

use base64::prelude::{BASE64_STANDARD, Engine};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::tsig::{TsigAlgorithm, TsigError};
use hickory_proto::rr::rdata::{A, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, TSigner};
use signpost_testkit::client::DnsClient;
use signpost_testkit::signpost::{MemberSource, START_TIMEOUT, Setup, Signpost, ZONE, http_get, metric};
use signpost_testkit::{check_equal, free_port, loopback, wait_for};
use tempfile::TempDir;

const SECRET: &[u8] = b"a secret that only tests use";
const CHALLENGE: &str = "_acme-challenge.cart.shop";

struct Server {
    signpost: Signpost,
    /// Value of `acme.listen`.
    listen: SocketAddr,
    directory: TempDir,
}

fn name(relative: &str) -> Name {
    Name::from_ascii(format!("{relative}.{ZONE}.")).expect("a valid name")
}

fn add(relative: &str, value: &str) -> Record {
    Record::from_rdata(name(relative), 60, RData::TXT(TXT::new(vec![value.to_owned()])))
}

fn with_class(mut record: Record, class: DNSClass) -> Record {
    (record.dns_class, record.ttl) = (class, 0);
    record
}

fn update(changes: impl IntoIterator<Item = Record>) -> Message {
    let mut message =
        Message::new(getrandom::u32().expect("a random number") as u16, MessageType::Query, OpCode::Update);
    message.add_query(Query::query(Name::from_ascii(format!("{ZONE}.")).expect("a valid name"), RecordType::SOA));
    message.add_authorities(changes);
    message
}

/// Signs a message with the time `age` seconds ago.
fn signed(mut message: Message, key: &str, secret: &[u8], age: i64) -> Message {
    let key = Name::from_ascii(key).expect("a valid name");
    let signer = TSigner::new(secret.to_vec(), TsigAlgorithm::HmacSha512, key, 300).expect("a known algorithm");
    message.finalize(&signer, (jiff::Timestamp::now().as_second() - age) as u64).expect("a signature");
    message
}

fn connect(server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind(loopback(0)).expect("a socket");
    socket.set_read_timeout(Some(START_TIMEOUT)).and_then(|()| socket.connect(server)).expect("a connected socket");
    socket
}

fn exchange(socket: &UdpSocket, request: &[u8]) -> Message {
    let mut response = [0; 2048];
    let length = socket.send(request).and_then(|_| socket.recv(&mut response)).expect("a response");
    Message::from_vec(&response[..length]).expect("a valid response")
}

impl Server {
    /// Starts a server with the keys `a` and `b` for the names below `shop`.
    fn start() -> Server {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("key");
        fs::write(&file, BASE64_STANDARD.encode(SECRET)).expect("the directory is writable");
        let mut setup = Setup::new(vec![MemberSource::Manifests(directory.path().to_owned())]);
        let key = |name| format!("{{name: {name}, secretFile: '{}', suffixes: [shop.{ZONE}]}}", file.display());
        let listen = loopback(free_port());
        setup.sections = format!("acme: {{listen: '{listen}', keys: [{}, {}]}}\n", key("a"), key("b"));
        setup.records =
            "_acme-challenge.static.shop TXT fixed\nchild.shop NS ns.example.net.\n*.any.shop A 192.0.2.1\n".to_owned();
        Server { signpost: Signpost::start(&setup), listen, directory }
    }

    /// Returns the response code and the TSIG error for a message.
    fn send(&self, message: &Message) -> (ResponseCode, Option<TsigError>) {
        let response = exchange(&connect(self.listen), &message.to_vec().expect("a valid message"));
        (response.metadata.response_code, response.signature().and_then(|signature| signature.data.error))
    }

    fn change(&self, key: &str, record: Record) -> ResponseCode {
        self.send(&signed(update([record]), key, SECRET, 0)).0
    }

    /// Returns the status of an answer, followed by its data.
    fn query(&self, relative: &str, rtype: &str) -> String {
        let reply =
            DnsClient::at(self.signpost.ports.external).query(&format!("{relative}.{ZONE}"), rtype).expect("an answer");
        [vec![reply.status.clone()], reply.data()].concat().join(" ").replace('"', "")
    }

    fn count(&self, result: &str) -> Option<f64> {
        let metrics = http_get(self.signpost.ports.admin, "/metrics").expect("the metrics");
        metric(&metrics, &format!("signpost_acme_updates_total{{result=\"{result}\"}}"))
    }

    fn reload_with(&self, old: &str, new: &str) {
        let config = fs::read_to_string(self.signpost.config()).expect("the configuration exists");
        fs::write(self.signpost.config(), config.replace(old, new)).expect("the directory is writable");
        self.signpost.reload();
    }
}

#[test]
fn each_key_changes_only_its_own_values() {
    let server = Server::start();
    assert_eq!(server.query(CHALLENGE, "TXT"), "NXDOMAIN");
    for (key, value) in [("a", "1"), ("a", "2"), ("B", "3")] {
        assert_eq!(server.change(key, add("_ACME-challenge.Cart.shop", value)), ResponseCode::NoError);
    }
    assert_eq!(server.query(CHALLENGE, "TXT"), "NOERROR 1 2 3");
    // The name and its parent exist now (RFC 8020).
    assert_eq!([server.query(CHALLENGE, "A"), server.query("cart.shop", "A")], ["NOERROR"; 2]);
    server.change("b", with_class(add(CHALLENGE, "1"), DNSClass::NONE));
    server.change("a", with_class(add(CHALLENGE, "2"), DNSClass::NONE));
    assert_eq!(server.query(CHALLENGE, "TXT"), "NOERROR 1 3");
    server.change("a", with_class(Record::update0(name(CHALLENGE), 0, RecordType::TXT), DNSClass::ANY));
    assert_eq!(server.query(CHALLENGE, "TXT"), "NOERROR 3");

    server.reload_with("ttl: 180", "ttl: 60");
    assert_eq!(server.query(CHALLENGE, "TXT"), "NOERROR 3");
    // A new secret revokes the values that the old one has signed.
    fs::write(server.directory.path().join("key"), BASE64_STANDARD.encode([7; 32])).expect("the directory is writable");
    server.signpost.reload();
    wait_for("the end of the value", START_TIMEOUT, || check_equal(&*server.query(CHALLENGE, "TXT"), "NXDOMAIN"));
}

#[test]
fn a_challenge_does_not_hide_the_wildcard_of_its_host() {
    let server = Server::start();
    assert_eq!(server.change("a", add("_acme-challenge.x.any.shop", "1")), ResponseCode::NoError);
    assert_eq!(server.query("_acme-challenge.x.any.shop", "TXT"), "NOERROR 1");
    assert_eq!(server.query("x.any.shop", "A"), "NOERROR 192.0.2.1");
}

#[test]
fn invalid_updates_get_their_response_code_and_change_nothing() {
    use ResponseCode::{FormErr, NoError, NotAuth, NotZone, Refused};
    let server = Server::start();
    let valid = || add(CHALLENGE, "wrong");
    let by_a = |message| signed(message, "a", SECRET, 0);
    let changed = |change: fn(&mut Message)| {
        let mut message = update([valid()]);
        change(&mut message);
        by_a(message)
    };
    let mut md5 = by_a(update([valid()]));
    md5.signature.iter_mut().for_each(|signature| signature.data.algorithm = TsigAlgorithm::HmacMd5);
    let replayed = by_a(update([add(CHALLENGE, "old")]));
    assert_eq!(server.send(&replayed), (NoError, None));
    server.change("a", with_class(add(CHALLENGE, "old"), DNSClass::NONE));
    let address = Record::from_rdata(name(CHALLENGE), 60, RData::A(A::new(192, 0, 2, 1)));
    let outside = Record::from_rdata(Name::from_ascii("_acme-challenge.example.org.").unwrap(), 60, valid().data);
    for (n, (message, result, code, error)) in [
        (update([valid()]), "unsigned", Refused, None),
        (signed(update([valid()]), "c", SECRET, 0), "bad_key", NotAuth, Some(TsigError::BadKey)),
        (md5, "bad_key", NotAuth, Some(TsigError::BadKey)),
        (
            signed(update([valid()]), "a", b"another secret of a client", 0),
            "bad_signature",
            NotAuth,
            Some(TsigError::BadSig),
        ),
        (signed(update([valid()]), "a", SECRET, 400), "bad_time", NotAuth, Some(TsigError::BadTime)),
        (signed(update([valid()]), "a", SECRET, -400), "bad_time", NotAuth, Some(TsigError::BadTime)),
        (replayed, "replayed", NotAuth, Some(TsigError::BadTime)),
        (changed(|message| message.queries.clear()), "malformed", FormErr, None),
        (changed(|message| _ = message.queries[0].set_name(name("shop"))), "other_zone", NotAuth, None),
        (changed(|message| message.answers = message.authorities.clone()), "forbidden", Refused, None),
        (by_a(update([valid(), outside])), "outside_zone", NotZone, None),
        (by_a(update([valid(), address])), "forbidden", Refused, None),
        (by_a(update([valid(), add("cart.shop", "1")])), "forbidden", Refused, None),
        (by_a(update([add("_acme-challenge.cart.workshop", "1")])), "forbidden", Refused, None),
        (by_a(update([add("_acme-challenge.static.shop", "1")])), "forbidden", Refused, None),
        (by_a(update([add("_acme-challenge.child.shop", "1")])), "forbidden", Refused, None),
        (by_a(update((0..11).map(|n| add(CHALLENGE, &n.to_string())))), "limit", Refused, None),
        (by_a(update((0..5).map(|n| add(CHALLENGE, &n.to_string().repeat(250))))), "limit", Refused, None),
    ]
    .into_iter()
    .enumerate()
    {
        let before = server.count(result).expect("the metric exists");
        assert_eq!((server.send(&message), server.count(result)), ((code, error), Some(before + 1.0)), "{n}: {result}");
    }
    assert_eq!(server.query(CHALLENGE, "TXT"), "NXDOMAIN");
    assert!(server.signpost.log().contains("dynamic update rejected"));
}

#[test]
fn a_key_has_a_limited_number_of_updates() {
    let server = Server::start();
    let codes = Vec::from_iter((0..501).map(|n| server.change("a", add(&format!("_acme-challenge.h{n}.shop"), "1"))));
    assert_eq!(codes.iter().position(|code| *code != ResponseCode::NoError), Some(500));
    assert_eq!(server.change("b", add(CHALLENGE, "1")), ResponseCode::NoError);
    // The client can still remove its values.
    let delete = |value| server.change("a", with_class(add("_acme-challenge.h0.shop", value), DNSClass::NONE));
    assert_eq!([delete("1"), delete("unknown")], [ResponseCode::NoError, ResponseCode::Refused]);
    assert_eq!(server.query("_acme-challenge.h0.shop", "TXT"), "NXDOMAIN");
}

#[test]
fn the_targets_of_acme_challenges_can_be_changed() {
    let server = Server::start();
    let target = "www.example.org.acme.shop";
    assert_eq!(server.change("a", add(target, "1")), ResponseCode::Refused);
    server.reload_with("zones:\n", &format!("zones:\n- {{name: example.org, acmeChallenges: acme.shop.{ZONE}}}\n"));
    wait_for("the zone", START_TIMEOUT, || check_equal(server.change("a", add(target, "1")), ResponseCode::NoError));
    assert_eq!(server.query(target, "TXT"), "NOERROR 1");
    assert_eq!(server.change("a", add("www.example.net.acme.shop", "1")), ResponseCode::Refused);
}

#[test]
fn mutated_updates_change_nothing() {
    let server = Server::start();
    let socket = connect(server.listen);
    let message = signed(update([add(CHALLENGE, "value")]), "a", SECRET, 0);
    let octets = message.to_vec().expect("a valid message");
    let mut marker = Message::new(!message.metadata.id, MessageType::Query, OpCode::Query);
    let marker = marker.add_query(Query::query(name("ns1"), RecordType::A)).to_vec().expect("a valid message");
    // RFC 8945 permits another ID, and another case in the names of key and algorithm. They follow the last value.
    let signature = octets.windows(5).position(|window| window == b"value").expect("the value") + 5;
    let is_case =
        |at: usize, bit| at >= signature && at < signature + 26 && bit == 5 && octets[at].is_ascii_alphabetic();
    let bits =
        (2..octets.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))).filter(|(at, bit)| !is_case(*at, *bit));
    let flipped = bits.map(|(at, bit)| [&octets[..at], &[octets[at] ^ 1 << bit], &octets[at + 1..]].concat());
    for mutant in flipped.chain((0..octets.len()).map(|length| octets[..length].to_vec())) {
        socket.send(&mutant).and_then(|_| socket.send(&marker)).expect("the server runs");
        let mut response = [0; 2048];
        while socket.recv(&mut response).map(|_| response[..2] != marker[..2]).expect("a response") {}
    }
    // A stored mutant would make this update a replay.
    assert_eq!((server.send(&message).0, server.count("stored")), (ResponseCode::NoError, Some(1.0)));
}

#[test]
fn listeners_accept_no_updates_and_the_address_for_updates_answers_only_soa_queries() {
    let server = Server::start();
    let message = signed(update([add(CHALLENGE, "1")]), "a", SECRET, 0).to_vec().expect("a valid message");
    let response = exchange(&connect(server.signpost.ports.external), &message);
    assert_eq!((response.metadata.response_code, server.count("stored")), (ResponseCode::NotImp, Some(0.0)));
    let query = |rtype| {
        let mut query = Message::query();
        query.add_query(Query::query(name("shop").base_name(), rtype));
        let response = exchange(&connect(server.listen), &query.to_vec().expect("a valid message"));
        (response.metadata.response_code, response.metadata.authoritative, response.answers.len())
    };
    assert_eq!(query(RecordType::SOA), (ResponseCode::NoError, true, 1));
    assert_eq!(query(RecordType::NS), (ResponseCode::Refused, false, 0));
}

#[test]
fn a_changed_address_needs_a_restart() {
    let server = Server::start();
    server.reload_with(&server.listen.to_string(), &loopback(free_port()).to_string());
    wait_for("the warning", START_TIMEOUT, || check_equal(server.signpost.log().contains("acme.listen"), true));
    assert_eq!(server.change("a", add(CHALLENGE, "1")), ResponseCode::NoError);
}
