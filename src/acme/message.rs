//! Signatures (TSIG, RFC 8945), permissions and responses of dynamic updates (RFC 2136).

use std::iter::successors;

use hickory_proto::op::{Edns, Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::tsig::{TSIG, TsigAlgorithm, TsigError, make_tsig_record, signed_bitmessage_to_buf};
use hickory_proto::rr::{DNSClass, RData, Record, RecordType, TSigner};
use hickory_proto::serialize::binary::BinEncodable;
use jiff::Timestamp;
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::rtype;
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::settings::{AcmeKey, Config, ZoneConfig};
use signpost_core::table::CHALLENGE_LABEL;

use crate::config::ActiveConfig;
use crate::metrics::label_set;

/// Maximum length of a message in octets. The updates of ACME clients have about 250.
const MAX_MESSAGE: usize = 1024;
/// Maximum difference between the clocks of client and server in seconds (RFC 8945 section 10).
const MAX_FUDGE: u16 = 300;

/// Result of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateResult {
    Stored,
    Malformed,
    Unsigned,
    BadKey,
    BadSignature,
    BadTime,
    Replayed,
    /// This server does not have the zone.
    OtherZone,
    /// A name is outside of the update's zone.
    OutsideZone,
    /// The key may not change this name or type.
    Forbidden,
    Limit,
    /// The update could not be written to the cluster.
    Failed,
    /// A ConfigMap has an update that this instance would not accept.
    InvalidCopy,
}

label_set!(UpdateResult {
    Stored = "stored",
    Malformed = "malformed",
    Unsigned = "unsigned",
    BadKey = "bad_key",
    BadSignature = "bad_signature",
    BadTime = "bad_time",
    Replayed = "replayed",
    OtherZone = "other_zone",
    OutsideZone = "outside_zone",
    Forbidden = "forbidden",
    Limit = "limit",
    Failed = "failed",
    InvalidCopy = "invalid_copy",
});

/// Result of an update that has no effect, with its explanation for the log.
#[derive(Debug)]
pub struct Rejection {
    pub result: UpdateResult,
    pub reason: String,
}

impl UpdateResult {
    pub fn because(self, reason: impl ToString) -> Rejection {
        Rejection { result: self, reason: reason.to_string() }
    }
}

/// Change of the challenges that one key has at a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChallengeChange {
    Add(Name, Vec<u8>),
    Delete(Name, Vec<u8>),
    DeleteAll(Name),
}

/// Decoded message.
pub struct ClientMessage {
    pub message: Message,
    /// Key that has signed the message; `None` unless the signature is valid.
    signer: Option<(AcmeKey, TSigner)>,
}

impl ClientMessage {
    /// Decodes a message, and verifies its signature but not its time. The request is also needed for an error response.
    pub fn verify(octets: &[u8], config: &Config) -> (ClientMessage, Result<(), Rejection>) {
        let decoded = if octets.len() <= MAX_MESSAGE {
            Message::from_vec(octets).map_err(|error| UpdateResult::Malformed.because(error))
        } else {
            Err(UpdateResult::Limit.because(format!("the message is longer than {MAX_MESSAGE} octets")))
        };
        let message = match decoded {
            Ok(message) => message,
            Err(rejection) => {
                // The error response needs only the ID, which is in the first two octets.
                let id = octets.first_chunk().map_or(0, |id| u16::from_be_bytes(*id));
                return (
                    ClientMessage { message: Message::response(id, OpCode::Update), signer: None },
                    Err(rejection),
                );
            }
        };
        match find_signer(&message, octets, config) {
            Ok(signer) => (ClientMessage { message, signer: Some(signer) }, Ok(())),
            Err(rejection) => (ClientMessage { message, signer: None }, Err(rejection)),
        }
    }

    /// Returns the name of the key in the signature, which may be invalid. It is empty without a signature.
    pub fn key_name(&self) -> String {
        self.message.signature().map(key_name).unwrap_or_default()
    }

    pub fn signature(&self) -> &TSIG {
        &self.message.signature().expect("the signature was verified").data
    }

    /// Checks that the time in a verified signature is close to `now`.
    pub fn check_time(&self, now: Timestamp) -> Result<(), Rejection> {
        let difference = self.signature().time.abs_diff(now.as_second().unsigned_abs());
        let tolerance = u64::from(self.signature().fudge.min(MAX_FUDGE));
        if difference > tolerance {
            return Err(UpdateResult::BadTime.because(format!("the time of the signature is {difference} s off")));
        }
        Ok(())
    }

    /// Returns the changes of a verified update, if its key may make all of them (RFC 2136 section 3).
    pub fn changes(&self, active: &ActiveConfig) -> Result<Vec<ChallengeChange>, Rejection> {
        let message = &self.message;
        let (key, _) = self.signer.as_ref().expect("the signature was verified");
        if message.metadata.op_code != OpCode::Update || message.queries.len() != 1 {
            return Err(UpdateResult::Malformed.because("an update needs exactly one zone"));
        }
        let zone = &message.queries[0];
        if (zone.query_type(), zone.query_class()) != (RecordType::SOA, DNSClass::IN) {
            return Err(UpdateResult::Malformed.because("the zone section needs the type SOA and the class IN"));
        }

        let apex = to_name(zone.name())?;
        let Some((zone, data)) =
            active.config.zones.iter().zip(active.zones.iter()).find(|(zone, _)| zone.name == apex)
        else {
            return Err(UpdateResult::OtherZone.because(format!("{apex} is not a zone of this server")));
        };
        if !message.answers.is_empty() {
            return Err(UpdateResult::Forbidden.because("prerequisites are not supported"));
        }

        // The update section is in the place of the authority section (RFC 2136 section 2).
        let mut changes = Vec::new();
        for record in &message.authorities {
            let name = to_name(&record.name)?;
            check_permission(&name, key, zone, data, &active.config)?;
            changes.push(to_change(name, record)?);
        }
        Ok(changes)
    }

    /// Returns the unsigned response for a result, and the error for its TSIG record.
    pub fn respond(&self, result: UpdateResult) -> (Message, Option<TsigError>) {
        let (code, error) = match result {
            UpdateResult::Stored => (ResponseCode::NoError, None),
            UpdateResult::Malformed => (ResponseCode::FormErr, None),
            UpdateResult::Unsigned | UpdateResult::Forbidden | UpdateResult::Limit => (ResponseCode::Refused, None),
            UpdateResult::BadKey => (ResponseCode::NotAuth, Some(TsigError::BadKey)),
            UpdateResult::BadSignature => (ResponseCode::NotAuth, Some(TsigError::BadSig)),
            UpdateResult::BadTime | UpdateResult::Replayed => (ResponseCode::NotAuth, Some(TsigError::BadTime)),
            UpdateResult::OtherZone => (ResponseCode::NotAuth, None),
            UpdateResult::OutsideZone => (ResponseCode::NotZone, None),
            UpdateResult::Failed | UpdateResult::InvalidCopy => (ResponseCode::ServFail, None),
        };
        (self.response(code), error)
    }

    /// Returns an unsigned response without records.
    pub fn response(&self, code: ResponseCode) -> Message {
        let mut response = Message::error_msg(self.message.metadata.id, self.message.metadata.op_code, code);
        response.edns = self.message.edns.as_ref().map(|_| Edns::new());
        response
    }

    /// Returns the TSIG record that RFC 8945 section 5.3 requires for an encoded response, if any. It has no MAC if that of
    /// the request is invalid.
    pub fn sign(&self, response: &[u8], error: Option<TsigError>) -> Option<Record<TSIG>> {
        if self.signer.is_none() && error.is_none() {
            return None;
        }
        let Record { name, data: request, .. } = self.message.signature()?;
        let now = Timestamp::now().as_second().unsigned_abs();
        // The time of the request lets a client with a wrong clock verify the response (section 5.2.3).
        let (time, other_data) = match error {
            Some(TsigError::BadTime) => (request.time, now.to_be_bytes()[2..].to_vec()),
            _ => (now, Vec::new()),
        };
        let tsig = TSIG::new(
            request.algorithm.clone(),
            time,
            MAX_FUDGE,
            Vec::new(),
            self.message.metadata.id,
            error,
            other_data,
        );
        let mac = self.signer.as_ref().and_then(|(_, signer)| {
            let covered = signer.encode_response_tbs(&request.mac, response, &tsig).ok()?;
            signer.sign(&covered).ok()
        });
        Some(make_tsig_record(name.clone(), tsig.set_mac(mac.unwrap_or_default())))
    }
}

/// Checks that `key` may change the TXT records of `name` through an update of `zone`, whose file has the records `data`.
fn check_permission(
    name: &Name,
    key: &AcmeKey,
    zone: &ZoneConfig,
    data: &ZoneData,
    config: &Config,
) -> Result<(), Rejection> {
    if config.closest_zone(name).is_none_or(|closest| closest.name != zone.name) {
        return Err(UpdateResult::OutsideZone.because(format!("{name} is not in the zone {}", zone.name)));
    }
    if name.labels().next() != Some(CHALLENGE_LABEL) && !is_alias_target(name, config) {
        let reason = "only names that start with _acme-challenge, and targets of `acmeChallenges`, can be changed";
        return Err(forbidden(name, reason));
    }
    if !key.suffixes.iter().any(|suffix| name.is_at_or_below(suffix)) {
        return Err(forbidden(name, "the name is not below the `suffixes` of the key"));
    }
    // A delegation or a DNAME record above the name would hide the challenge.
    let mut ancestors = successors(name.parent(), Name::parent);
    let is_hidden = ancestors.any(|owner| data.is_delegation(&owner) || data.set(&owner, rtype::DNAME).is_some());
    if zone.acme_challenges.is_some() || data.sets.contains_key(name) || is_hidden {
        return Err(forbidden(name, "the zone file or `acmeChallenges` has records for this name, or delegates it"));
    }
    Ok(())
}

/// Returns the change at `name` that a record of the update section requests. Its class selects the operation (RFC 2136
/// section 2.5).
fn to_change(name: Name, record: &Record) -> Result<ChallengeChange, Rejection> {
    match (record.dns_class, &record.data) {
        (DNSClass::IN, RData::TXT(txt)) if txt.txt_data.len() == 1 => {
            Ok(ChallengeChange::Add(name, txt.txt_data.concat()))
        }
        (DNSClass::NONE, RData::TXT(txt)) => Ok(ChallengeChange::Delete(name, txt.txt_data.concat())),
        (DNSClass::ANY, RData::Update0(RecordType::TXT | RecordType::ANY)) => Ok(ChallengeChange::DeleteAll(name)),
        _ => Err(forbidden(&name, "only TXT records with one string can be changed")),
    }
}

fn forbidden(name: &Name, reason: &str) -> Rejection {
    UpdateResult::Forbidden.because(format!("{name}: {reason}"))
}

/// Reports whether a zone's `acmeChallenges` leads to `name`, which then has the form `NAME.DOMAIN`.
fn is_alias_target(name: &Name, config: &Config) -> bool {
    config.zones.iter().any(|zone| {
        let targets =
            zone.acme_challenges.as_ref().and_then(|domain| Name::parse(&format!("{}{domain}", zone.name)).ok());
        targets.is_some_and(|targets| name.is_at_or_below(&targets))
    })
}

/// Returns the configured key that has signed `message`, which was decoded from `octets`.
fn find_signer(message: &Message, octets: &[u8], config: &Config) -> Result<(AcmeKey, TSigner), Rejection> {
    let record = message.signature().ok_or_else(|| UpdateResult::Unsigned.because("it has no TSIG signature"))?;
    let mut keys = config.acme.iter().flat_map(|acme| &acme.keys);
    let key = keys.find(|key| key.name == key_name(record));
    let key = key.ok_or_else(|| UpdateResult::BadKey.because("`acme.keys` has no key with this name"))?;

    // Domain names have no case, but the library only knows the algorithms in lower case.
    let algorithm = TsigAlgorithm::from_name(record.data.algorithm.to_name().to_lowercase());
    let signer =
        TSigner::new(key.secret.0.clone(), algorithm.clone(), record.name.clone(), MAX_FUDGE).map_err(|_| {
            UpdateResult::BadKey
                .because(format!("the algorithm {algorithm} is not supported; set the client to hmac-sha256"))
        })?;

    let (signed, _) =
        signed_bitmessage_to_buf(octets, None, true).map_err(|error| UpdateResult::Malformed.because(error))?;
    // The MAC covers the flags as they were sent, and the constant class and TTL of the signature (section 4.2).
    if signed.get(2..4) != octets.get(2..4) || (record.dns_class, record.ttl) != (DNSClass::ANY, 0) {
        return Err(UpdateResult::Malformed.because("a reserved field is not zero"));
    }
    if signer.verify(&signed, &record.data.mac).is_err() {
        return Err(UpdateResult::BadSignature.because("the client has another secret"));
    }
    Ok((key.clone(), signer))
}

fn key_name(record: &Record<TSIG>) -> String {
    record.name.to_lowercase().to_ascii().trim_end_matches('.').to_owned()
}

fn to_name(name: &hickory_proto::rr::Name) -> Result<Name, Rejection> {
    let wire = name.to_lowercase().to_bytes().map_err(|error| UpdateResult::Malformed.because(error))?;
    Name::from_wire(&wire).map_err(|error| UpdateResult::Malformed.because(error))
}
