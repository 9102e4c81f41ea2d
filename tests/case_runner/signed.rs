//! Cases in a signed zone.

use std::sync::Arc;
use std::time::SystemTime;

use hickory_proto::op::Message;
use hickory_proto::rr::{Name, RecordType};
use signpost::config::KeyFile;
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::dns::dnssec::Algorithm;
use signpost_core::table::TableReader;
use tempfile::TempDir;

use super::{Case, CaseFederation, MIN_CASES, TestResponder, ZONE, read_case_files};

/// Creates a key. Returns its directory and its DS record.
pub fn create_key(algorithm: Algorithm) -> (TempDir, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let zone = signpost_core::dns::names::Name::parse(ZONE).expect("a name");
    let keys = KeyFile::create(directory.path(), &zone, algorithm, 3600).expect("a writable directory");
    (directory, keys.active.ds_record(&zone))
}

/// Calls `check` for each case with a responder that signs the zone, and panics with all errors.
pub fn for_each_case(keys: &TempDir, mut check: impl FnMut(&Case, &mut TestResponder) -> Result<(), String>) {
    let mut count = 0;
    let mut failures = String::new();
    for (file, parsed) in read_case_files() {
        for mut federation in parsed.federations {
            federation.zone = format!("dnssec: {{keys: '{}'}}, {}", keys.path().display(), federation.zone);
            let directory = tempfile::tempdir().expect("a temporary directory");
            let mut loaded = federation.load_config(directory.path());
            Arc::make_mut(&mut loaded.config).limits.signatures_per_second = 10_000_000;
            let mut test = federation.publish(&loaded, &CaseFederation::read_manifests);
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

pub fn answer(reader: &TableReader, responder: &mut Responder, client: Client, query: &[u8]) -> Option<Vec<u8>> {
    let mut buffer = vec![0; 65_535];
    buffer[..query.len()].copy_from_slice(query);
    responder.set_time(SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970"));
    let action = reader.with(|table| responder.answer(table, client, &mut buffer, query.len()));
    let ResponseAction::Send { length, .. } = action else { return None };
    Some(buffer[..length.into()].to_vec())
}

/// Sends the query of a case with the flag DO. `question` replaces its name and type.
pub fn ask(
    case: &Case,
    test: &mut TestResponder,
    transport: Transport,
    question: Option<(&Name, RecordType)>,
) -> Message {
    let mut query = Message::from_vec(&case.encode_query()).expect("a valid query");
    query.edns.as_mut().expect("the query has EDNS").set_dnssec_ok(true);
    if let Some((name, rtype)) = question {
        query.queries[0].set_name(name.clone()).set_query_type(rtype);
    }
    let client = case.client(&test.config, transport);
    let query = query.to_vec().expect("a valid query");
    Message::from_vec(&answer(&test.reader, &mut test.responder, client, &query).expect("a response"))
        .expect("a message")
}
