//! Validation and defaults of the section `limits`.

use std::ops::RangeInclusive;
use std::time::Duration;

use signpost_core::model::parse_duration;
use signpost_core::settings::Limits;

use super::{ConfigResolver, shortened};
use crate::config::error::ConfigFault;
use crate::config::raw::{RawLimits, RawWorkers, Spanned};

const MAX_UDP_WORKERS: u16 = 256;
const DEFAULT_TCP_CONNECTIONS: u32 = 1024;
const DEFAULT_TCP_CONNECTIONS_PER_CLIENT: u32 = 32;
const DEFAULT_TCP_IDLE: Duration = Duration::from_secs(10);
/// Permitted idle times. A shorter time would not allow a second query, and a longer time would fill the
/// server with unused connections.
const TCP_IDLE: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);
const DEFAULT_SYNC_WAIT: Duration = Duration::from_secs(30);
const SYNC_WAIT: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(600);
/// Permitted lame-duck periods. Kubernetes kills a pod 30 s after SIGTERM, unless
/// `terminationGracePeriodSeconds` is longer.
const LAME_DUCK: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(300);
/// Default size of a receive buffer in bytes. It holds the queries that arrive while a worker is not running.
/// The kernel doubles the size for its own data.
const DEFAULT_UDP_RECEIVE_BUFFER: u32 = 4 << 20;
/// Default limit for objects of one kind: twice the largest number that was measured in a cluster.
const DEFAULT_OBJECTS_PER_CLUSTER: u32 = 200_000;
const DEFAULT_ENDPOINTS_PER_SERVICE: u32 = 20_000;

impl ConfigResolver<'_> {
    pub(super) fn resolve_limits(&mut self, raw: RawLimits, cores: usize) -> Limits {
        let connections_key = "limits.tcpConnections";
        let tcp_connections = self.number_in_range(
            raw.tcp_connections,
            connections_key,
            1..=65_536,
            "connections",
            DEFAULT_TCP_CONNECTIONS,
        );
        let tcp_connections_per_client = self.number_in_range(
            raw.tcp_connections_per_client,
            "limits.tcpConnectionsPerClient",
            1..=u64::from(tcp_connections),
            "connections (as many as `tcpConnections`)",
            DEFAULT_TCP_CONNECTIONS_PER_CLIENT.min(tcp_connections),
        );
        let buffer = raw.udp_receive_buffer;
        Limits {
            udp_workers: self.udp_workers(raw.udp_workers, cores),
            udp_receive_buffer: self.number_in_range(
                buffer,
                "limits.udpReceiveBuffer",
                65_536..=268_435_456,
                "octets",
                DEFAULT_UDP_RECEIVE_BUFFER,
            ),
            tcp_connections,
            tcp_connections_per_client,
            tcp_idle: self.duration_in_range(raw.tcp_idle, "limits.tcpIdle", TCP_IDLE, DEFAULT_TCP_IDLE),
            sync_wait: self.duration_in_range(raw.sync_wait, "limits.syncWait", SYNC_WAIT, DEFAULT_SYNC_WAIT),
            lame_duck: self.duration_in_range(raw.lame_duck, "limits.lameDuck", LAME_DUCK, Duration::ZERO),
            objects_per_cluster: self.number_in_range(
                raw.objects_per_cluster,
                "limits.objectsPerCluster",
                1..=10_000_000,
                "objects",
                DEFAULT_OBJECTS_PER_CLUSTER,
            ),
            endpoints_per_service: self.number_in_range(
                raw.endpoints_per_service,
                "limits.endpointsPerService",
                1..=1_000_000,
                "endpoints",
                DEFAULT_ENDPOINTS_PER_SERVICE,
            ),
        }
    }

    fn udp_workers(&mut self, raw: Option<Spanned<RawWorkers>>, cores: usize) -> u16 {
        let auto = u16::try_from(cores).unwrap_or(MAX_UDP_WORKERS).clamp(1, MAX_UDP_WORKERS);
        let Some(raw) = raw else { return auto };
        match raw.value {
            RawWorkers::Auto => auto,
            RawWorkers::Number(number) => {
                let number = Spanned::new(number, raw.referenced, raw.defined);
                let range = 1..=u64::from(MAX_UDP_WORKERS);
                self.number_in_range(Some(number), "limits.udpWorkers", range, "threads, or `auto`", auto)
            }
        }
    }

    pub(super) fn duration_in_range(
        &mut self,
        raw: Option<Spanned<String>>,
        key: &str,
        range: RangeInclusive<Duration>,
        default: Duration,
    ) -> Duration {
        let Some(raw) = raw else { return default };
        let fault = match parse_duration(&raw.value) {
            Some(duration) if range.contains(&duration) => return duration,
            Some(_) => {
                let (min, max) = range.into_inner();
                ConfigFault::DurationOutOfRange { got: shortened(&raw.value), min: min.as_secs(), max: max.as_secs() }
            }
            None => ConfigFault::Duration(shortened(&raw.value)),
        };
        self.report(&raw, key, fault);
        default
    }
}
