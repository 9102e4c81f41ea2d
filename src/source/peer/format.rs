//! Request and stream of peers. docs/reference/peers.md describes them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use signpost_core::index::{Object, ObjectKey, ObjectKind};
use signpost_core::model::Label;

use super::budget::{MAX_DECODING_SIZE, decoding_size};
use crate::files::snapshot::SnapshotLine;

/// Path of the request. An incompatible change of the stream needs a new one.
pub const PATH: &str = "/v1/cluster";
/// Header with the [`StreamRequest`] in JSON.
pub const REQUEST_HEADER: &str = "signpost-request";
/// Status of a response with the last copy of a replica that cannot read its API server. The header `Age` has the seconds
/// since the last contact.
pub const LAST_COPY_STATUS: StatusCode = StatusCode::NON_AUTHORITATIVE_INFORMATION;
/// Maximum size of the headers of a request or response, in octets.
pub const MAX_HEADER_SIZE: u32 = 8 << 10;
/// Time between two heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a replica that is behind may list its objects before it refuses a request.
pub const MAX_CATCH_UP: Duration = Duration::from_secs(10);
/// Number of instances whose last ballots a sender may assume that the reader still has.
pub const MAX_KNOWN_BALLOTS: usize = 8;
/// Maximum size of a block in octets, with and without compression. An API server stores objects of up to 1.5 MiB.
const MAX_BLOCK_SIZE: usize = 4 << 20;
/// Size of the lines at which a block ends. It is the window of LZ4, so larger blocks are hardly compressed better.
const BLOCK_SIZE: usize = 64 << 10;

/// resourceVersions by the [label](ObjectKind::label) of their kind.
pub type KindVersions = BTreeMap<String, u64>;

/// Parameters of the request.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StreamRequest {
    /// Cluster that the reader expects.
    pub cluster: Label,
    /// Cluster of the reader, according to its own configuration.
    pub reader: Label,
    /// Versions of the data that the reader has.
    pub versions: KindVersions,
    /// True if the reader has no data of the cluster, and prefers an outdated copy to a refusal.
    #[serde(default)]
    pub accepts_last_copy: bool,
}

/// Line of the stream: a JSON object with one key.
#[derive(Debug, Serialize, Deserialize, strum::VariantNames)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
#[strum(serialize_all = "camelCase")]
pub enum StreamLine {
    /// First line. It is repeated when it changes.
    Cluster(ClusterFacts),
    /// Versions that no object in the following lines exceeds. Kinds whose version is unchanged may be missing.
    Versions(KindVersions),
    /// Start of the lists of some kinds. Their objects follow.
    Lists(BTreeMap<String, KindState>),
    /// End of these lists.
    Listed {},
    /// New or changed object, in the form of a snapshot's line; `None`: the sender has no valid version.
    Put {
        kind: String,
        key: ObjectKey,
        object: Option<Box<RawValue>>,
    },
    Delete {
        kind: String,
        key: ObjectKey,
    },
    /// Write of a Lease, with the annotations that have changed since the instance's last ballot in this stream.
    Ballot {
        instance: String,
        changes: BTreeMap<String, String>,
    },
    Heartbeat {
        /// Time since the sender's last contact with its API server.
        contact_age_ms: u64,
        /// Time since the sender last saw the status of an autoscaler change; `None` if that is too long ago to matter.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        autoscaler_status_age_ms: Option<u64>,
    },
}

/// Facts about the sender's whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterFacts {
    pub name: Label,
    /// UID of the namespace `kube-system`; `None` if the sender may not read it.
    pub uid: Option<String>,
    pub region: Option<String>,
    pub availability_zones: Vec<String>,
    /// Number of Services that are reported as ready, because most of them became unready at once.
    pub held_readiness: usize,
}

/// Result of the sender's list of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum KindState {
    Listed,
    /// The API server has answered once with status 404, which it also does while it starts.
    NotFound,
    /// The API server has confirmed that it lacks the kind.
    NotInstalled,
    /// The sender's configuration does not need the kind.
    NotRead,
    /// The sender may not list the kind.
    Refused,
    /// All lists have failed with an error that the sender does not accept as the absence of the kind.
    #[serde(other)]
    Failed,
}

impl KindState {
    /// Reports whether objects that the list lacks do not exist.
    pub fn is_complete(self) -> bool {
        matches!(self, KindState::Listed | KindState::NotInstalled)
    }
}

impl StreamLine {
    /// Returns the line for a new or changed object. `object` is `None` if the sender has no valid version.
    pub fn put(kind: ObjectKind, key: ObjectKey, object: Option<Object>) -> StreamLine {
        let line = object.map(SnapshotLine::new);
        let json = line.map(|line| serde_json::value::to_raw_value(&line).expect("objects can be encoded"));
        // One object must not end the stream, so a huge one counts as invalid.
        let object = json.filter(|json| json.get().len() <= MAX_BLOCK_SIZE / 2);
        let object = object.filter(|json| decoding_size(json.get().as_bytes()) <= MAX_DECODING_SIZE / 2);
        StreamLine::Put { kind: kind.label().to_owned(), key, object }
    }

    /// Returns the JSON with a final newline.
    pub fn encode(&self) -> Bytes {
        [&serde_json::to_vec(self).expect("lines can be encoded")[..], b"\n"].concat().into()
    }

    /// Decodes a line. Returns `None` if only a later version knows its key.
    pub fn decode(line: &[u8]) -> serde_json::Result<Option<StreamLine>> {
        if decoding_size(line) > MAX_DECODING_SIZE {
            return Err(serde::de::Error::custom("a line has too many values"));
        }
        let error = match serde_json::from_slice(line) {
            Ok(decoded) => return Ok(Some(decoded)),
            Err(error) => error,
        };
        let keys: BTreeMap<String, serde::de::IgnoredAny> = serde_json::from_slice(line)?;
        let is_known = <StreamLine as strum::VariantNames>::VARIANTS.iter().any(|name| keys.contains_key(*name));
        if is_known { Err(error) } else { Ok(None) }
    }
}

/// Packs encoded lines into blocks. Each has its compressed size, its original size, and its content in the block format
/// of LZ4. Blocks do not depend on each other, so one compression serves all readers.
pub fn pack(lines: Vec<Bytes>) -> impl Iterator<Item = Bytes> {
    let mut lines = lines.into_iter();
    std::iter::from_fn(move || {
        let mut content = lines.next()?.to_vec();
        while content.len() < BLOCK_SIZE
            && let Some(line) = lines.next()
        {
            content.extend_from_slice(&line);
        }
        let compressed = lz4_flex::block::compress(&content);
        let sizes = [compressed.len(), content.len()].map(|size| (size as u32).to_be_bytes());
        Some([sizes.as_flattened(), &compressed].concat().into())
    })
}

/// Removes the first block from `received`, and returns its lines; `None` if the block is not complete yet.
pub fn unpack(received: &mut BytesMut) -> Result<Option<Vec<u8>>, String> {
    let mut rest = &received[..];
    let Ok(compressed_size) = rest.try_get_u32() else { return Ok(None) };
    let Ok(original_size) = rest.try_get_u32() else { return Ok(None) };
    if compressed_size.max(original_size) as usize > MAX_BLOCK_SIZE {
        return Err(format!("a block exceeds the limit of {MAX_BLOCK_SIZE} octets"));
    }
    let Some((block, rest)) = rest.split_at_checked(compressed_size as usize) else { return Ok(None) };
    let mut content = vec![0; original_size as usize];
    if lz4_flex::block::decompress_into(block, &mut content).ok() != Some(content.len()) {
        return Err("a block cannot be decompressed".to_owned());
    }
    received.advance(received.len() - rest.len());
    Ok(Some(content))
}
