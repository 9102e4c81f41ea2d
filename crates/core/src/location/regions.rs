//! Built-in coordinates of the regions of public clouds.
//!
//! Some names mean different places at different providers: `ap-southeast-2` is Sydney at AWS and Bangkok at Huawei.
//! One provider keeps the plain name, and the others get a prefix, as in `huawei.ap-southeast-2`. The name alone
//! therefore identifies a place in the configuration, in snapshots and between peers.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::Coordinates;

/// Table with one region per line; its first lines describe the format.
const REGIONS: &str = include_str!("regions.csv");
/// Maximum number of letters in a code for an area or a city, such as `eu` or `fra`.
const MAX_CODE_LETTERS: usize = 3;

static COORDINATES: LazyLock<HashMap<&'static str, Coordinates>> =
    LazyLock::new(|| rows().map(|row| (row.name, row.coordinates)).collect());

/// Line of the table.
struct CloudRegion {
    provider: &'static str,
    name: &'static str,
    coordinates: Coordinates,
}

/// Returns the built-in coordinates of a cloud region. `region` is the value of the node label
/// `topology.kubernetes.io/region`, or the result of [`qualified_region`].
pub fn cloud_region_coordinates(region: &str) -> Option<Coordinates> {
    COORDINATES.get(region).copied()
}

/// Returns the built-in regions of AWS that latency records of Route 53 can have.
pub fn aws_regions() -> impl Iterator<Item = (&'static str, Coordinates)> {
    rows().filter(|row| row.provider == "aws").map(|row| (row.name, row.coordinates))
}

/// Reports whether the region label of a node means different places at different providers.
pub fn is_ambiguous_region(label: &str) -> bool {
    rows().any(|row| row.ambiguous_label() == Some(label))
}

/// Returns the name with the provider's prefix for the region of a node, or `None` if the label itself is the name.
/// `provider_id` is the node's `spec.providerID`.
pub fn qualified_region(label: &str, provider_id: &str) -> Option<&'static str> {
    let provider = provider_of(label, provider_id)?;
    rows().find(|row| row.provider == provider && row.ambiguous_label() == Some(label)).map(|row| row.name)
}

/// Returns the provider of a node, if it is one that has names with a prefix.
fn provider_of(label: &str, provider_id: &str) -> Option<&'static str> {
    match provider_id.split_once("://") {
        Some(("alicloud", _)) => Some("alibaba"),
        Some(("huaweicloud", _)) => Some("huawei"),
        Some(("linode", _)) => Some("linode"),
        Some(_) => None,
        // The cloud controller managers of Alibaba and Huawei also use IDs without a scheme: `REGION.INSTANCE` and a UUID.
        None if provider_id.split_once('.').is_some_and(|(region, _)| region == label) => Some("alibaba"),
        None if provider_id.split('-').map(str::len).eq([8, 4, 4, 4, 12]) => Some("huawei"),
        None => None,
    }
}

/// Returns the built-in region of which `unknown` is a misspelling.
pub fn misspelt_cloud_region(unknown: &str) -> Option<&'static str> {
    rows().map(|row| row.name).find(|name| is_misspelling(unknown, name))
}

/// Reports whether two names differ only in case and by one typing error in a word. A difference in a number, code or
/// hyphen does not count, because it often means another country: `me-central1` is in Qatar, `me-central-1` in the UAE.
fn is_misspelling(written: &str, name: &str) -> bool {
    let written = written.to_ascii_lowercase();
    let name = name.to_ascii_lowercase();
    let mut words = written.split(is_not_letter).zip(name.split(is_not_letter));
    written.matches(is_not_letter).eq(name.matches(is_not_letter))
        && words.all(|(written, word)| written == word || word.len() > MAX_CODE_LETTERS)
        && strsim::osa_distance(&written, &name) <= 1
}

fn is_not_letter(character: char) -> bool {
    !character.is_ascii_alphabetic()
}

fn rows() -> impl Iterator<Item = CloudRegion> {
    let lines = REGIONS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| CloudRegion::parse(line).expect("the built-in coordinates are valid"))
}

impl CloudRegion {
    fn parse(line: &'static str) -> Option<CloudRegion> {
        let mut fields = line.split(',');
        let provider = fields.next()?;
        let name = fields.next()?;
        let latitude = fields.next()?.parse().ok()?;
        let longitude = fields.next()?.parse().ok()?;
        Some(CloudRegion { provider, name, coordinates: Coordinates::new(latitude, longitude).ok()? })
    }

    /// Returns the label of the region's nodes if the name has the provider's prefix.
    fn ambiguous_label(&self) -> Option<&'static str> {
        self.name.strip_prefix(self.provider)?.strip_prefix('.')
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::location::{ClusterSite, GeoLocation, OTHER_REGION, distance_ranks};
    use crate::model::Region;
    use crate::settings::LocationConfig;
    use crate::settings::values::is_topology;

    const UUID: &str = "0b809883-9c99-4b67-a6ca-5c1a948a5def";

    /// Returns the distance ranks of two clusters in these regions.
    fn ranks(client: &GeoLocation, regions: [&str; 2], config: &LocationConfig) -> Box<[u8]> {
        let regions = regions.map(|name| Region(name.into()));
        let sites = regions.each_ref().map(|region| ClusterSite { region: Some(region), availability_zones: &[] });
        distance_ranks(client, &sites, &config.region_distances())
    }

    #[test]
    fn each_name_is_valid_and_means_one_place() {
        assert!(COORDINATES.len() > 350);
        for row in rows() {
            assert!(is_topology(row.name), "{}", row.name);
            assert_eq!(COORDINATES[row.name], row.coordinates, "{} needs the prefix of its provider", row.name);
        }
    }

    #[test]
    fn each_name_with_a_prefix_is_needed_and_can_be_discovered() {
        for row in rows().filter(|row| row.name.contains('.')) {
            let label = row.ambiguous_label().unwrap();
            assert_ne!(COORDINATES[label], row.coordinates, "{}", row.name);
            assert!(is_ambiguous_region(label), "{label}");
            let ids = ["alicloud://a.i-1", "huaweicloud://1", "linode://1"];
            assert!(ids.iter().any(|id| qualified_region(label, id) == Some(row.name)), "{}", row.name);
        }
        assert!(!is_ambiguous_region("us-east-1") && !is_ambiguous_region("mars"));
    }

    #[test]
    fn clusters_get_the_clients_of_their_own_city() {
        // The label and provider ID of a node, and the coordinates of its city.
        for (label, provider_id, latitude, longitude) in [
            ("eu-west-3", "aws:///eu-west-3a/i-1", 48.9, 2.4),
            ("ap-southeast-6", "aws:///ap-southeast-6a/i-1", -36.8, 174.8),
            ("belgiumcentral", "azure:///subscriptions/1", 50.8, 4.4),
            ("asia-southeast3", "gce://project/asia-southeast3-a/node", 13.8, 100.5),
            ("iad", "ocid1.instance.oc1.iad.a", 39.0, -77.5),
            ("phx", "ocid1.instance.oc1.phx.a", 33.4, -112.1),
            ("eu-paris-1", "ocid1.instance.oc1.eu-paris-1.a", 48.9, 2.4),
            ("GRA7", "openstack:///1", 51.0, 2.1),
            ("itm", "vultr://1", 34.7, 135.5),
            ("eu-central", "linode://1", 50.1, 8.7),
            ("us-east", "linode://1", 40.7, -74.2),
            ("us-east", "ibm://account///cluster/worker", 38.9, -77.0),
            ("ap-southeast-2", "aws:///ap-southeast-2a/i-1", -33.9, 151.2),
            ("ap-southeast-2", "", -33.9, 151.2),
            ("ap-southeast-2", "huaweicloud://1", 13.8, 100.5),
            ("ap-southeast-2", UUID, 13.8, 100.5),
            ("ap-southeast-3", "aws:///ap-southeast-3a/i-1", -6.2, 106.8),
            ("ap-southeast-3", "ap-southeast-3.i-1", 3.1, 101.7),
            ("ap-southeast-3", "alicloud://ap-southeast-3.i-1", 3.1, 101.7),
            ("ap-southeast-3", UUID, 1.4, 103.8),
            ("ap-southeast-1", "ap-southeast-1.i-1", 1.4, 103.8),
        ] {
            let region = qualified_region(label, provider_id).unwrap_or(label);
            let city = Coordinates::new(latitude, longitude).unwrap();
            let client = GeoLocation { coordinates: Some(city), ..GeoLocation::default() };
            let ranks = ranks(&client, [region, "sa-east-1"], &LocationConfig::default());
            assert!(ranks[0] < ranks[1], "{label} {provider_id}: {ranks:?}");
            assert!(COORDINATES[region].kilometers_to(city) < 50, "{label} {provider_id}");
        }
    }

    #[test]
    fn the_same_label_at_two_providers_gives_two_regions() {
        let sydney = "ap-southeast-2";
        let bangkok = qualified_region(sydney, UUID).unwrap();
        let client_in = |name: &str| GeoLocation { region: Some(Region(name.into())), ..GeoLocation::default() };
        let mut config = LocationConfig::default();
        let from_sydney = ranks(&client_in(sydney), [sydney, bangkok], &config);
        assert!(from_sydney[0] < OTHER_REGION && from_sydney[1] == OTHER_REGION, "{from_sydney:?}");

        let singapore = client_in("ap-southeast-1");
        assert_eq!(*ranks(&singapore, [sydney, bangkok], &config), [OTHER_REGION + 1, OTHER_REGION]);
        // Configured coordinates replace the built-in ones.
        config.regions.insert(Region(bangkok.into()), COORDINATES["sa-east-1"]);
        assert_eq!(*ranks(&singapore, [sydney, bangkok], &config), [OTHER_REGION, OTHER_REGION + 1]);
    }

    #[test]
    fn regions_of_other_clouds_are_not_taken_for_those_of_aws() {
        let names: Vec<&str> = aws_regions().map(|(name, _)| name).collect();
        assert!(["us-east-1", "ap-southeast-2", "il-central-1"].iter().all(|name| names.contains(name)));
        let others = ["us-east4", "ap-mumbai-1", "us-south", "us-gov-west-1", "me-east-1", "la-south-2", "eu-west-0"];
        assert!(others.iter().all(|name| !names.contains(name)));
    }

    #[test]
    fn only_typing_errors_get_a_suggestion() {
        for (unknown, expected) in [
            ("us-esat-1", Some("us-east-1")),
            ("us-est-1", Some("us-east-1")),
            ("gra7", Some("GRA7")),
            ("ap-southeast-9", None),
            ("europe-west5", None),
            ("uk-west-1", None),
            ("eu-dk", None),
        ] {
            assert_eq!(misspelt_cloud_region(unknown), expected, "{unknown}");
        }
    }

    /// Treats each region as a new one that the table lacks.
    #[test]
    fn no_region_is_taken_for_a_misspelling_of_another_place() {
        for (new, here) in COORDINATES.iter() {
            for (known, _) in COORDINATES.iter().filter(|(_, there)| *there != here) {
                assert!(!is_misspelling(new, known), "{new} {known}");
            }
        }
    }

    #[test]
    fn regions_have_plausible_coordinates() {
        let kilometers =
            |a, b| cloud_region_coordinates(a).unwrap().kilometers_to(cloud_region_coordinates(b).unwrap());
        for (one, other, least, most) in [
            ("us-east-1", "us-east4", 0, 0),
            ("us-east-1", "eastus", 100, 400),
            ("eu-west-1", "northeurope", 0, 0),
            ("eu-central-1", "europe-west3", 0, 0),
            ("us-east-1", "ap-northeast-1", 10_500, 11_300),
            ("eu-west-2", "us-east-1", 5_700, 6_100),
            ("ap-southeast-2", "australiaeast", 0, 0),
            ("sa-east-1", "us-east-1", 7_400, 7_900),
        ] {
            let far = kilometers(one, other);
            assert!((least..=most).contains(&far), "{one} {other}: {far} km");
        }
        assert_eq!(cloud_region_coordinates("the-moon"), None);
    }
}
