//! Ballots in the annotations of a Lease. `signpost.dev/ballot` has the parts as JSON:
//!
//! ```json
//! [{"cluster":"berlin","family":"ipv4","shared":true,"vote":"up","exceptions":{"192.0.2.1:80":"down"}}]
//! ```
//!
//! `signpost.dev/lost` lists load balancers that the instance no longer reaches: `["192.0.2.1:80"]`.
//! `signpost.dev/waits` lists the clusters that wait to return: `[{"cluster":"berlin","name":"shop/cart","seconds":540}]`.
//! `signpost.dev/directives` has a hash of the applied directives of each cluster that has any: `{"berlin":81652731}`.
//! `signpost.dev/clock` has the time by which the instance starts and ends them: `"2026-01-31T18:00:00Z"`.
//! `signpost.dev/config` has a hash of the settings that must be equal in all instances: `2739010457`.
//!
//! Unknown keys are ignored, so that later versions can add some. `unknown_values` has the rules for unknown values.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use signpost_core::index::Object;
use signpost_core::model::health::{Ballot, BallotPart, ListedWait};
use signpost_core::model::latency::LatencyReport;
use signpost_core::model::{Category, Label, Reason};

use super::conversion::{Conversion, Unconverted};
use super::unknown_values::{BALLOT_FALLBACKS, replace_unknown_values};
use crate::source::raw::{RawMeta, RawObject};

/// Annotation with the name of the cluster for which the instance means to vote. Only `signpost diagnose` reads it.
pub const CLUSTER_ANNOTATION: &str = "signpost.dev/cluster";

/// Checked content of the annotation `signpost.dev/lost`.
#[derive(Default, Deserialize)]
#[serde(try_from = "Vec<SocketAddr>")]
struct LostList(Vec<SocketAddr>);

impl TryFrom<Vec<SocketAddr>> for LostList {
    type Error = String;

    fn try_from(addresses: Vec<SocketAddr>) -> Result<LostList, String> {
        if addresses.len() > Ballot::MAX_LOST {
            Err(format!("exceeds the limit of {} addresses", Ballot::MAX_LOST))
        } else if addresses.iter().any(|address| address.port() == 0) {
            Err("port 0 is out of range (1 to 65535)".to_owned())
        } else {
            Ok(LostList(addresses))
        }
    }
}

/// Returns the annotations of the Lease for a ballot in `cluster`.
pub fn ballot_annotations(ballot: &Ballot, cluster: &Label) -> BTreeMap<String, String> {
    let values = [
        ("ballot", json!(&*ballot.parts)),
        ("lost", json!(&*ballot.lost)),
        ("latency", json!(&*ballot.latency)),
        ("waits", json!(ballot.waits.as_deref())),
        ("directives", json!(ballot.directives)),
        ("clock", json!(ballot.clock)),
        ("config", json!(ballot.config)),
    ];
    let values = values.map(|(name, value)| (format!("signpost.dev/{name}"), value.to_string()));
    values.into_iter().chain([(CLUSTER_ANNOTATION.to_owned(), cluster.to_string())]).collect()
}

/// Converts the Lease of an instance. Its timestamps are ignored, because they come from another machine's clock.
pub(super) fn ballot(raw: &RawObject, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    let mut parts = decode_parts(&raw.metadata, &mut conversion.omitted)?;
    parts.sort_by(|first, second| first.key().cmp(&second.key()));
    // Other invalid annotations do not affect the votes.
    let omitted = &mut conversion.omitted;
    let LostList(lost) = decode_or_omit(&raw.metadata, "lost", omitted);
    let latency: LatencyReport = decode_or_omit(&raw.metadata, "latency", omitted);
    let waits: Option<Vec<ListedWait>> = decode_or_omit(&raw.metadata, "waits", omitted);
    let directives = decode_or_omit(&raw.metadata, "directives", omitted);
    let clock = decode_or_omit(&raw.metadata, "clock", omitted);
    let config = decode_or_omit(&raw.metadata, "config", omitted);
    Ok(Object::Ballot(Ballot {
        instance: raw.metadata.name.as_str().into(),
        parts: parts.into(),
        lost: lost.into(),
        latency: latency.into(),
        waits: waits.map(Into::into),
        directives,
        clock,
        config,
    }))
}

/// Decodes the votes. Values that only a later version knows are reported in `omitted`, and count as no opinion.
fn decode_parts(metadata: &RawMeta, omitted: &mut Vec<Reason>) -> Result<Vec<BallotPart>, Reason> {
    decode(metadata, "ballot").or_else(|problem| {
        let annotation = metadata.annotation("ballot").filter(|annotation| annotation.value.len() <= Ballot::MAX_SIZE);
        let Some(annotation) = annotation else { return Err(problem) };
        let Some((known_parts, reports)) = replace_unknown_values(&annotation.value, BALLOT_FALLBACKS) else {
            return Err(problem);
        };
        omitted.extend(reports.into_iter().map(|report| report.within(&annotation.path())));
        serde_json::from_value(known_parts).map_err(|_| problem)
    })
}

/// Decodes the annotation `name`. An invalid one is reported in `omitted`, and counts as missing.
fn decode_or_omit<T: DeserializeOwned + Default>(metadata: &RawMeta, name: &str, omitted: &mut Vec<Reason>) -> T {
    match decode(metadata, name) {
        Ok(value) => value,
        Err(problem) => {
            omitted.push(problem);
            T::default()
        }
    }
}

/// Decodes the JSON in the annotation `name`. A missing annotation has the default value.
fn decode<T: DeserializeOwned + Default>(metadata: &RawMeta, name: &str) -> Result<T, Reason> {
    let Some(annotation) = metadata.annotation(name) else { return Ok(T::default()) };
    let decoded = if annotation.value.len() > Ballot::MAX_SIZE {
        Err(format!("exceeds the limit of {} bytes", Ballot::MAX_SIZE))
    } else {
        serde_json::from_str(&annotation.value).map_err(|error| Reason::syntax(&error.to_string()).to_string())
    };
    decoded.map_err(|message| Reason::Field { path: annotation.path(), message, category: Category::Syntax })
}

#[cfg(test)]
mod tests {
    use signpost_core::health::summarize_votes;
    use signpost_core::index::ObjectKind;
    use signpost_core::model::health::{ProbedAddress, Vote};
    use signpost_core::settings::ClusterConfig;
    use signpost_core::test_support::label;
    use signpost_kube::EncodedObject;

    use super::*;
    use crate::source::convert::{Converted, from_encoded};

    fn convert(annotations: impl serde::Serialize) -> Converted {
        let lease = json!({"metadata": {"name": "r", "namespace": "signpost", "annotations": annotations}});
        from_encoded(ObjectKind::Lease, &EncodedObject::Json(lease.to_string().into()), &ClusterConfig::named("a"))
    }

    fn read(annotations: impl serde::Serialize) -> Result<Object, String> {
        match convert(annotations) {
            Converted::Object { object, .. } => Ok(object),
            Converted::Malformed { problem, .. } => Err(problem.to_string()),
            Converted::NotExported(..) | Converted::Ignored(_) => panic!("the Lease was skipped"),
        }
    }

    #[test]
    fn a_ballot_loses_only_its_largest_parts_and_can_always_be_read() {
        let address = |cluster, port| ProbedAddress::parse(label(cluster), &format!("192.0.2.1:{port}")).unwrap();
        let of_dead_cluster = Vec::from_iter((1..5_000).map(|port| (address("dead", port), Vote::Down)));
        let mut omissions = Vec::new();
        for count in (2_430..2_490).step_by(2) {
            let vote = |port| if port % 2 == 0 { Vote::Abstain } else { Vote::Up };
            let mixed = Vec::from_iter((1..count).map(|port| (address("a", port), vote(port))));
            let (parts, omitted) = summarize_votes(mixed.iter().chain(&of_dead_cluster).map(|(a, vote)| (a, *vote)));
            assert_eq!(parts.last().map(|part| (part.vote, part.exceptions.len())), Some((Vote::Down, 0)));
            let wait = ListedWait { cluster: label("dead"), name: "shop/cart".parse().ok(), seconds: 9 };
            let waits = (count % 4 == 0).then(|| [wait].into());
            let ballot = Ballot {
                instance: "r".into(),
                parts,
                lost: ["192.0.2.1:80", "[2001:db8::1]:443"].map(|text| text.parse().unwrap()).into(),
                latency: Default::default(),
                waits,
                directives: Some([(label("dead"), 7)].into()),
                clock: (count % 4 == 0).then(|| "2026-01-31T18:00:00.25Z".parse().unwrap()),
                config: (count % 4 == 0).then_some(u32::MAX),
            };
            assert_eq!(read(ballot_annotations(&ballot, &label("a"))), Ok(Object::Ballot(ballot)));
            omissions.push(omitted);
        }
        assert_eq!([omissions.first(), omissions.last()], [Some(&0), Some(&1)], "{omissions:?}");
    }

    #[test]
    fn an_invalid_list_of_lost_addresses_is_reported_and_leaves_the_votes() {
        let votes = r#"[{"cluster":"b","family":"ipv4","shared":true,"vote":"up"}]"#;
        let addresses = |count: usize| json!(Vec::from_iter((1..=count).map(|port| format!("192.0.2.1:{port}"))));
        for (lost, count, problem) in [
            (addresses(Ballot::MAX_LOST), Ballot::MAX_LOST, None),
            (addresses(Ballot::MAX_LOST + 1), 0, Some("limit of 100 addresses")),
            (json!(["192.0.2.1:80", "192.0.2.1:0"]), 0, Some("port 0")),
            (json!(["lb.example.com:80"]), 0, Some("socket address")),
        ] {
            let converted = convert(json!({"signpost.dev/ballot": votes, "signpost.dev/lost": lost.to_string()}));
            let Converted::Object { object: Object::Ballot(ballot), omitted, .. } = converted else { panic!("{lost}") };
            assert_eq!((ballot.parts.len(), ballot.lost.len()), (1, count), "{lost}");
            assert_eq!(omitted.len(), usize::from(problem.is_some()), "{lost}");
            assert!(problem.is_none_or(|text| omitted[0].to_string().contains(text)), "{omitted:?}");
        }
    }

    #[test]
    fn unknown_votes_and_families_are_reported_and_count_as_no_opinion() {
        let ballot = |parts: serde_json::Value| json!({"signpost.dev/ballot": parts.to_string()});
        let part = |family, vote, exception| json!({"cluster": "b", "family": family, "shared": true, "vote": vote, "exceptions": {"192.0.2.1:80": exception}});
        let later = json!([part("ipv4", "down", "maybe"), part("later", "down", "up"), part("name", "maybe", "up")]);
        let known = json!([part("ipv4", "down", "abstain"), part("name", "abstain", "up")]);
        let Converted::Object { object, omitted } = convert(ballot(later)) else { panic!("the ballot is rejected") };
        assert_eq!(Ok(object), read(ballot(known)));
        assert_eq!(omitted.len(), 3, "{omitted:?}");
        assert!(omitted.iter().all(|report| report.to_string().contains("is unknown to this version")), "{omitted:?}");
    }

    #[test]
    fn invalid_ballots_are_rejected_with_a_reason() {
        let valid = r#"[{"cluster":"b","family":"name","shared":true,"vote":"up","later":1}]"#;
        assert!(read(json!({"signpost.dev/ballot": valid, "signpost.dev/latency": "{"})).is_ok());
        for (text, expected) in [
            (valid[..20].to_owned(), "EOF"),
            (valid.replace("true", "7"), "expected a boolean"),
            (valid.to_owned() + &" ".repeat(Ballot::MAX_SIZE), "limit of 32768 bytes"),
        ] {
            let problem = read(json!({"signpost.dev/ballot": text})).unwrap_err();
            assert!(problem.contains(expected) && problem.contains("signpost.dev/ballot"), "{problem}");
        }
    }
}
