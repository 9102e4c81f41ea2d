//! ServiceExports and ServiceImports of the Multi-Cluster Services API (KEP-1645).

use serde::Deserialize;
use signpost_core::index::Object;
use signpost_core::model::{Reason, ServiceExport, ServiceImport};

use super::conversion::{Conversion, Unconverted};
use super::fields::{ADDRESSES, first_entries, service_key, usable_address};
use super::services::{MAX_CLUSTER_IPS, ServicePort, service_ports};
use crate::source::problem::Fault;
use crate::source::raw::{RawMeta, RawObject};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ImportSpec {
    ips: Vec<String>,
    ports: Vec<ServicePort>,
}

/// Converts a ServiceExport. Only its name and creation time are used.
pub(super) fn service_export(raw: &RawObject, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    conversion.omitted.extend(misplaced_address(&raw.metadata));
    Ok(Object::Export(ServiceExport { key: service_key(&raw.metadata)?, created_at: raw.metadata.created_at() }))
}

/// Converts a ServiceImport: the addresses at which the cluster's own clients reach the service.
pub(super) fn service_import(
    raw: &RawObject<ImportSpec>,
    conversion: &mut Conversion<'_>,
) -> Result<Object, Unconverted> {
    let key = service_key(&raw.metadata)?;
    let omitted = &mut conversion.omitted;
    omitted.extend(misplaced_address(&raw.metadata));
    let ips = first_entries("spec.ips", &raw.spec.ips, MAX_CLUSTER_IPS, ADDRESSES, omitted).iter().enumerate();
    let addresses = ips.map(|(i, ip)| usable_address(|| format!("spec.ips[{i}]"), ip)).collect::<Result<_, _>>()?;
    Ok(Object::Import(ServiceImport { key, addresses, ports: service_ports(&raw.spec.ports, omitted)? }))
}

/// Returns the reason why `signpost.dev/address` is ignored, if the object has it. It belongs on the Service.
fn misplaced_address(metadata: &RawMeta) -> Option<Reason> {
    let annotation = metadata.annotation("address")?;
    Some(Fault::ANNOTATION_OF_OTHER_KIND.at(annotation.path(), &annotation.value))
}
