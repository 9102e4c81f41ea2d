//! Conversion of the objects of the Multi-Cluster Services API (KEP-1645).

use signpost_core::index::Object;
use signpost_core::model::{ClusterAddress, Reason, ServiceExport, ServiceImport};
use signpost_core::settings::ClusterConfig;

use super::fields::{ADDRESSES, first_entries, service_key, usable_address_at};
use super::services::{MAX_CLUSTER_IPS, service_ports};
use super::{Converted, exclusion};
use crate::source::raw;

/// Converts a ServiceExport of the MCS API. Only its name and creation time are used.
pub fn service_export(raw: raw::RawServiceExport, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(reason) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, reason);
    }
    match service_key(&raw.metadata) {
        Ok(key) => {
            let created_at = raw.metadata.created.unwrap_or(ServiceExport::UNKNOWN_CREATION);
            Converted::Object { object: Object::Export(ServiceExport { key, created_at }), omitted: Vec::new() }
        }
        Err(problem) => Converted::malformed(key, problem),
    }
}

/// Converts a ServiceImport of the MCS API: the addresses at which the cluster's own clients reach the service.
pub fn service_import(raw: raw::RawServiceImport, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Reason::BeingDeleted);
    }
    let mut omitted = Vec::new();
    let import = service_key(&raw.metadata).and_then(|key| {
        let ips = first_entries("spec.ips", &raw.spec.ips, MAX_CLUSTER_IPS, ADDRESSES, &mut omitted).iter().enumerate();
        let addresses =
            ips.map(|(i, ip)| usable_address_at(|| format!("spec.ips[{i}]"), ip)).collect::<Result<_, _>>()?;
        let ports = service_ports(&raw.spec.ports, &ClusterAddress::Headless, &mut omitted)?;
        Ok(ServiceImport { key, addresses, ports })
    });
    match import {
        Ok(import) => Converted::Object { object: Object::Import(import), omitted },
        Err(problem) => Converted::malformed(key, problem),
    }
}
