//! All cases in a signed zone: the answers stay the same, and real resolvers validate them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::SystemTime;

use hickory_proto::dnssec::Verifier;
use hickory_proto::dnssec::rdata::{DNSKEY, DNSSECRData};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use signpost::config::KeyFile;
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::dns::dnssec::Algorithm;
use signpost_core::table::TableReader;
use signpost_testkit::validators::Validators;
use tempfile::TempDir;

use super::response::{Response, format_difference, rcode};
use super::{Case, CaseFederation, MIN_CASES, ObjectSource, REPETITIONS, TestResponder, ZONE, read_case_files};

/// Address of the name server in the zone file of the cases.
const NAME_SERVER: &str = "192.0.2.1";
/// Types that a name of the cases can have.
const TYPES: [RecordType; 9] = {
    use RecordType::*;
    [A, AAAA, HTTPS, SVCB, SRV, TXT, MX, CAA, SOA]
};

/// Creates a key. Returns its directory and its DS record.
fn create_key(algorithm: Algorithm) -> (TempDir, String) {
    let (directory, zone) = (
        tempfile::tempdir().expect("a temporary directory"),
        signpost_core::dns::names::Name::parse(ZONE).expect("a name"),
    );
    let keys = KeyFile::create(directory.path(), &zone, algorithm, 3600).expect("a writable directory");
    (directory, keys.active.ds_record(&zone))
}

/// Calls `check` for each case with a responder that signs the zone, and panics with all errors.
fn for_each_case(keys: &TempDir, mut check: impl FnMut(&Case, &mut TestResponder) -> Result<(), String>) {
    let (mut count, mut failures) = (0, String::new());
    for (file, parsed) in read_case_files() {
        for mut federation in parsed.federations {
            federation.zone = format!("dnssec: {{keys: '{}'}}, {}", keys.path().display(), federation.zone);
            let directory = tempfile::tempdir().expect("a temporary directory");
            let mut loaded = federation.load_config(directory.path());
            Arc::make_mut(&mut loaded.config).limits.signatures_per_second = 10_000_000;
            let mut test = federation.publish(&loaded, ObjectSource::Manifests);
            let CaseFederation { title: federation, cases, .. } = &federation;
            for case @ Case { title, query, view, .. } in cases {
                if let Err(error) = check(case, &mut test) {
                    failures += &format!("{file}: {federation}: {title} ({query}, view {view}):\n{error}\n");
                }
            }
            count += cases.len();
        }
    }
    assert!(failures.is_empty(), "\n{failures}");
    assert!(count >= MIN_CASES, "expected at least {MIN_CASES} cases, found {count}");
}

fn answer(reader: &TableReader, responder: &mut Responder, client: Client, query: &[u8]) -> Option<Vec<u8>> {
    let mut buffer = vec![0; 65_535];
    buffer[..query.len()].copy_from_slice(query);
    responder.set_time(SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970"));
    let action = reader.with(|table| responder.answer(table, client, &mut buffer, query.len()));
    let ResponseAction::Send { length, .. } = action else { return None };
    Some(buffer[..length.into()].to_vec())
}

/// Sends the query of a case with the flag DO. `question` replaces its name and type.
fn ask(case: &Case, test: &mut TestResponder, transport: Transport, question: Option<(&Name, RecordType)>) -> Message {
    let mut query = Message::from_vec(&case.encode_query()).expect("a valid query");
    query.edns.as_mut().expect("the query has EDNS").set_dnssec_ok(true);
    if let Some((name, rtype)) = question {
        query.queries[0].set_name(name.clone()).set_query_type(rtype);
    }
    let (client, query) = (case.client(&test.config, transport), query.to_vec().expect("a valid query"));
    Message::from_vec(&answer(&test.reader, &mut test.responder, client, &query).expect("a response"))
        .expect("a message")
}

fn dnssec_data(record: &Record) -> Option<&DNSSECRData> {
    if let RData::DNSSEC(data) = &record.data { Some(data) } else { None }
}

/// Verifies all signatures with hickory, and removes them and the NSEC records.
fn verify_and_strip(message: &mut Message, key: &DNSKEY) -> Result<(), String> {
    for section in [&mut message.answers, &mut message.authorities] {
        for signature in section.iter() {
            let Some(DNSSECRData::RRSIG(rrsig)) = dnssec_data(signature) else { continue };
            let verified = key.verify_rrsig(&signature.name, DNSClass::IN, rrsig, section.iter());
            verified.map_err(|error| format!("  {signature}: {error}"))?;
        }
        section.retain(|record| !matches!(record.record_type(), RecordType::RRSIG | RecordType::NSEC));
    }
    Ok(())
}

/// Checks that the signed answer has the records of the unsigned one. It has no additional addresses, except for glue.
fn check_records(case: &Case, test: &mut TestResponder, transport: Transport, key: &DNSKEY) -> Result<(), String> {
    let mut message = ask(case, test, transport, None);
    if message.metadata.truncation && transport == Transport::Udp {
        return if message.answers.is_empty() { Ok(()) } else { Err("  a part of a set has no signature".to_owned()) };
    }
    verify_and_strip(&mut message, key)?;
    let mut expected = case.expected_response(case.client(&test.config, Transport::Tcp));
    let mut actual = Response::new(&message, &expected);
    if !case.not_authoritative {
        expected.additional.clear();
    }
    if let Some(count) = case.part {
        actual.complete_part(count, &expected);
    }
    if actual == expected { Ok(()) } else { Err(format_difference(&expected, &actual)) }
}

/// Checks that each denial at the name of a case lists exactly the types that have an answer, on both paths.
fn check_type_bitmaps(case: &Case, test: &mut TestResponder) -> Result<(), String> {
    let (name, mut found, mut bitmaps) =
        (Name::from_ascii(case.question().0).expect("a name"), BTreeSet::new(), BTreeMap::new());
    for (rtype, transport) in TYPES.into_iter().flat_map(|rtype| [(rtype, Transport::Udp), (rtype, Transport::Tcp)]) {
        let message = ask(case, test, transport, Some((&name, rtype)));
        found.extend(message.answers.iter().filter(|record| record.name == name).map(Record::record_type));
        // A resolver must not turn the failure for a name without a listed cluster into a denial.
        let has_failed = message.metadata.response_code == hickory_proto::op::ResponseCode::ServFail;
        found.extend(has_failed.then_some(rtype));
        for record in message.authorities.iter().filter(|record| record.name == name) {
            if let Some(DNSSECRData::NSEC(nsec)) = dnssec_data(record) {
                let types = BTreeSet::from_iter(nsec.type_bit_maps().filter(|rtype| TYPES.contains(rtype)));
                bitmaps.insert(types, (rtype, transport));
            }
        }
    }
    found.retain(|rtype| TYPES.contains(rtype));
    if bitmaps.keys().all(|types| *types == found) {
        Ok(())
    } else {
        Err(format!("  {found:?}, but denials list {bitmaps:?}"))
    }
}

#[test]
fn signed_answers_have_the_same_records_and_true_type_bitmaps() {
    let (keys, _) = create_key(Algorithm::Ed25519);
    let zone = signpost_core::dns::names::Name::parse(ZONE).expect("a name");
    let dnskey = &KeyFile::read(keys.path(), &zone).expect("valid keys").1.active.dnskey[4..].to_vec();
    let key = hickory_proto::dnssec::PublicKeyBuf::new(dnskey.clone(), hickory_proto::dnssec::Algorithm::ED25519);
    let key = DNSKEY::from_key(&key);
    for_each_case(&keys, |case, test| {
        for transport in [Transport::Udp, Transport::Tcp] {
            (0..REPETITIONS / 2).try_for_each(|_| check_records(case, test, transport, &key))?;
        }
        check_type_bitmaps(case, test)
    });
}

/// Table and client of the current case. The name server treats every resolver as that client.
type CurrentCase = Arc<Mutex<Option<(TableReader, Client)>>>;

/// Answers queries at [`NAME_SERVER`] until the process ends.
fn serve(current: &CurrentCase) {
    let answerer = |transport| {
        let (current, mut responder) = (Arc::clone(current), Responder::new(7));
        move |query: &[u8]| {
            let (reader, client) = current.lock().expect("no thread panics with the lock").clone()?;
            answer(&reader, &mut responder, Client { transport, ..client }, query)
        }
    };
    let (socket, mut over_udp) = (UdpSocket::bind((NAME_SERVER, 53)).expect("a free port"), answerer(Transport::Udp));
    let (listener, mut over_tcp) =
        (TcpListener::bind((NAME_SERVER, 53)).expect("a free port"), answerer(Transport::Tcp));
    thread::spawn(move || {
        let mut query = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            over_udp(&query[..length]).map(|response| socket.send_to(&response, client));
        }
    });
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut length = [0; 2];
            let Ok(()) = stream.read_exact(&mut length) else { continue };
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            let response = stream.read_exact(&mut query).ok().and_then(|()| over_tcp(&query));
            response
                .map(|response| stream.write_all(&[&(response.len() as u16).to_be_bytes(), &response[..]].concat()));
        }
    });
}

fn is_signed(message: &Message) -> bool {
    message.all_sections().any(|record| record.record_type() == RecordType::RRSIG)
}

/// Checks that all resolvers and delv validate the answer of a case. They accept an unsigned one only from a child zone.
fn check_validators(validators: &Validators, case: &Case, own: &Message) -> Result<(), String> {
    let (name, rtype) = (case.question().0, own.queries[0].query_type());
    validators.flush();
    // Resolvers derive negative answers from the denial of this type, if it is too wide.
    validators.ask(&name, RecordType::NAPTR);
    let has_type = |message: &Message| message.answers.iter().any(|record| record.record_type() == rtype);
    // The root zone denies all targets in other zones.
    let leaves_zone = own.answers.iter().any(|record| match &record.data {
        RData::CNAME(target) => {
            !target.to_string().ends_with(&format!(".{ZONE}.")) || own.authorities.is_empty() && !has_type(own)
        }
        _ => false,
    });
    for (resolver, response) in validators.ask(&name, rtype) {
        let is_same = rcode(response.metadata.response_code) == case.rcode && has_type(&response) == has_type(own);
        if response.metadata.authentic_data != is_signed(own) || !is_same && !leaves_zone {
            return Err(format!("  {resolver}:\n{response}\n  Signpost:\n{own}"));
        }
    }
    let delv = format!("delv @{NAME_SERVER} +root={ZONE} -a zone.conf -q '{name}' -t TYPE{} 2>&1", u16::from(rtype));
    let output = validators.sandbox.shell(&delv)?;
    if output.contains(if is_signed(own) { "fully validated" } else { "unsigned" }) || leaves_zone {
        Ok(())
    } else {
        Err(format!("  delv: {output}"))
    }
}

#[test]
#[ignore = "needs root and resolvers: run `make test`"]
fn real_resolvers_validate_all_cases() {
    let ((keys, ds), current) = (create_key(Algorithm::EcdsaP256Sha256), CurrentCase::default());
    let validators =
        Validators::start(&[NAME_SERVER], &format!("{ZONE}. NS ns1.{ZONE}.\nns1.{ZONE}. A {NAME_SERVER}\n{ds}\n"));
    let (parameters, hash) = ds.split_once(" DS ").and_then(|(_, data)| data.rsplit_once(' ')).expect("a DS record");
    validators.sandbox.write("zone.conf", &format!("trust-anchors {{ {ZONE} static-ds {parameters} \"{hash}\"; }};\n"));
    validators.sandbox.namespace.enter(|| serve(&current));
    let mut validated = 0;
    for_each_case(&keys, |case, test| {
        let mut client = case.client(&test.config, Transport::Udp);
        // The resolvers send no client subnet.
        client.address =
            case.subnet.as_ref().and_then(|subnet| subnet.split('/').next()?.parse().ok()).unwrap_or(client.address);
        *current.lock().expect("no thread panics with the lock") = Some((test.reader.clone(), client));
        let own = ask(case, test, Transport::Tcp, None);
        let is_answer = matches!(own.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        // Resolvers have their own rules for ANY, and nobody serves the zones below a referral.
        if !is_answer
            || case.not_authoritative
            || case.query.ends_with(" ANY")
            || !case.question().0.ends_with(&format!("{ZONE}."))
        {
            return Ok(());
        }
        validated += 1;
        check_validators(&validators, case, &own)
    });
    println!("{validated} cases");
    assert!(validated >= MIN_CASES, "only {validated} cases were validated");
}
