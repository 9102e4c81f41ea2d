//! Client for Kubernetes API servers. `signpost serve`, `signpost federate` and the commands share it.
//!
//! Start reading at [`ApiClient`]. Each module imports only modules above it:
//!
//! | module | content |
//! |---|---|
//! | `text` | texts of other programs in messages |
//! | `plugin` | credential plugins |
//! | `error` | errors of requests, and their classes |
//! | `backoff` | retry delays |
//! | `timing` | timeouts and intervals |
//! | `version` | resourceVersions, and the detection of a restored etcd |
//! | `identity` | identity of a cluster: the UID of its namespace kube-system |
//! | `access` | credentials from a kubeconfig, a Secret or the service account of the pod |
//! | `expiry` | ends of tokens and certificates |
//! | `encoding` | undecoded objects in JSON or Protocol Buffers |
//! | `body` | response bodies with time limits |
//! | `list`, `watch` | decoders that take one object at a time from a response |
//! | `collection` | paths and selectors of the objects of one kind |
//! | `client` | requests, and the renewal of credentials and connections |
//! | `reflector` | list and watch loop of one kind, with its error handling |
//! | `forward` | `kube::Client` on top of [`ApiClient`] |
//! | `election` | leader election with a Lease |

mod access;
mod backoff;
mod body;
mod client;
mod collection;
mod election;
mod encoding;
mod error;
mod expiry;
mod forward;
mod identity;
mod list;
mod plugin;
mod reflector;
mod text;
mod timing;
mod version;
mod watch;

pub use self::access::{Access, AccessError, read_kubeconfig};
pub use self::backoff::{Backoff, BackoffConfig};
pub use self::body::ResponseBody;
pub use self::client::{ApiClient, BuiltRequest};
pub use self::collection::{Collection, collection_path};
pub use self::election::{Candidate, DataGaps, ObservedLease, Standing};
pub use self::encoding::{ACCEPT_JSON, ACCEPT_PROTOBUF, EncodedObject, ObjectName};
pub use self::error::{ApiError, ErrorReason, StatusError};
pub use self::expiry::Expiry;
pub use self::forward::{CheckedClient, connect};
pub use self::identity::{ClusterIdentity, Identities};
pub use self::list::ListHead;
pub use self::plugin::kill_plugins;
pub use self::reflector::{ApiConnection, Reflector, ReflectorActivity, ReflectorStore};
pub use self::text::{root_cause, shorten};
pub use self::timing::Timing;
pub use self::version::KnownVersion;
pub use self::watch::{EventKind, next_event};
