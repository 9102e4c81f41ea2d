//! Real resolvers validate all cases in a signed zone.

use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, RecordType};
use signpost_core::answer::{Client, Responder, Transport};
use signpost_core::dns::dnssec::Algorithm;
use signpost_core::table::TableReader;
use signpost_testkit::validators::Validators;

use crate::case_runner::response::rcode;
use crate::case_runner::signed::{answer, ask, create_key, for_each_case};
use crate::case_runner::{Case, MIN_CASES, ZONE};

/// Address of the name server in the zone file of the cases.
const NAME_SERVER: &str = "192.0.2.1";

/// Table and client of the current case. The name server treats every resolver as that client.
type CurrentCase = Arc<Mutex<Option<(TableReader, Client)>>>;

/// Answers queries at [`NAME_SERVER`] until the process ends.
fn serve(current: &CurrentCase) {
    let answerer = |transport| {
        let current = Arc::clone(current);
        let mut responder = Responder::new(7);
        move |query: &[u8]| {
            let (reader, client) = current.lock().expect("no thread panics with the lock").clone()?;
            answer(&reader, &mut responder, Client { transport, ..client }, query)
        }
    };
    let socket = UdpSocket::bind((NAME_SERVER, 53)).expect("a free port");
    let mut over_udp = answerer(Transport::Udp);
    let listener = TcpListener::bind((NAME_SERVER, 53)).expect("a free port");
    let mut over_tcp = answerer(Transport::Tcp);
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
    let name = case.question().0;
    let rtype = own.queries[0].query_type();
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
fn real_resolvers_validate_all_cases() {
    let (keys, ds) = create_key(Algorithm::EcdsaP256Sha256);
    let current = CurrentCase::default();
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
