//! Built-in coordinates of the regions of public clouds.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::Coordinates;

/// Table with one region per line; its first lines describe the format.
const REGIONS: &str = include_str!("regions.csv");

static COORDINATES: LazyLock<HashMap<&'static str, Coordinates>> = LazyLock::new(|| rows().collect());

/// Returns the built-in coordinates of a cloud region. `region` is the cloud provider's name for it, as in
/// the node label `topology.kubernetes.io/region`.
pub fn cloud_region_coordinates(region: &str) -> Option<Coordinates> {
    COORDINATES.get(region).copied()
}

/// Returns the names of all regions with built-in coordinates, sorted.
pub fn cloud_regions() -> impl Iterator<Item = &'static str> {
    rows().map(|(name, _)| name)
}

fn rows() -> impl Iterator<Item = (&'static str, Coordinates)> {
    let lines = REGIONS.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| {
        let mut fields = line.split(',');
        let name = fields.next().unwrap_or_default();
        let mut degrees = || fields.next().and_then(|field| field.parse().ok()).unwrap_or(f64::NAN);
        let coordinates = Coordinates::new(degrees(), degrees());
        (name, coordinates.expect("the built-in coordinates are valid"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_sorted_and_unique() {
        let names: Vec<&str> = rows().map(|(name, _)| name).collect();
        assert!(names.len() > 150 && names.is_sorted_by(|a, b| a < b));
        let line = |name: &&str| crate::model::Region((*name).into()).0.len() <= 63 && !name.is_empty();
        assert!(names.iter().all(line));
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
