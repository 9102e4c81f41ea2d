//! Parents that Signpost serves itself. Their children need no records anywhere else.

use signpost_core::dns::names::Name;
use signpost_core::dns::wire::rtype;
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::settings::{Config, ZoneConfig};

/// Configured zone that delegates another configured zone.
#[derive(Clone, Copy)]
pub(super) struct OwnParent<'a> {
    pub zone: &'a ZoneConfig,
    pub data: &'a ZoneData,
}

impl<'a> OwnParent<'a> {
    /// Returns the parent of `child`, or `None` if it is served elsewhere. `zones` are in the order of `config.zones`.
    pub fn find(config: &'a Config, zones: &'a [ZoneData], child: &Name) -> Option<OwnParent<'a>> {
        let name = config.parent_zone(child)?;
        let (zone, data) = config.zones.iter().zip(zones).find(|(zone, _)| zone.name == *name)?;
        // A zone file may delegate a zone between the two to other servers.
        data.is_delegation(child).then_some(OwnParent { zone, data })
    }

    /// Returns the RDATA of the DS records in the zone file, or `None` if Signpost generates them from the child's keys.
    pub fn written_ds(&self, child: &Name) -> Option<&'a [Vec<u8>]> {
        let records = self.data.set(child, rtype::DS).map_or(&[][..], |set| &set.rdatas);
        self.zone.file.is_some().then_some(records)
    }
}
