//! All cases in a signed zone: the answers stay the same, and their signatures are valid.

use std::collections::{BTreeMap, BTreeSet};

use hickory_proto::dnssec::Verifier;
use hickory_proto::dnssec::rdata::{DNSKEY, DNSSECRData};
use hickory_proto::op::Message;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use signpost::config::KeyFile;
use signpost_core::answer::Transport;
use signpost_core::dns::dnssec::Algorithm;

use crate::case_runner::response::{Response, format_difference};
use crate::case_runner::signed::{ask, create_key, for_each_case};
use crate::case_runner::{Case, REPETITIONS, TestResponder, ZONE};

/// Types that a name of the cases can have.
const TYPES: [RecordType; 9] = {
    use RecordType::*;
    [A, AAAA, HTTPS, SVCB, SRV, TXT, MX, CAA, SOA]
};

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
    let name = Name::from_ascii(case.question().0).expect("a name");
    let mut found = BTreeSet::new();
    let mut bitmaps = BTreeMap::new();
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
