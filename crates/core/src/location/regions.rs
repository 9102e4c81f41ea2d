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

/// Returns the built-in regions of AWS.
pub fn aws_regions() -> impl Iterator<Item = (&'static str, Coordinates)> {
    COORDINATES.iter().map(|(name, coordinates)| (*name, *coordinates)).filter(|(name, _)| is_aws_name(name))
}

/// Reports whether a region's name consists of an area, a compass direction and a number. Only those of AWS do.
fn is_aws_name(name: &str) -> bool {
    let parts: Vec<&str> = name.split('-').collect();
    let [_area, direction, _number] = parts[..] else { return false };
    ["north", "south", "east", "west", "central"].iter().any(|prefix| direction.starts_with(prefix))
}

fn rows() -> impl Iterator<Item = (&'static str, Coordinates)> {
    let lines = REGIONS.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| parse_row(line).expect("the built-in coordinates are valid"))
}

fn parse_row(line: &str) -> Option<(&str, Coordinates)> {
    let mut fields = line.split(',');
    let name = fields.next()?;
    let latitude = fields.next()?.parse().ok()?;
    let longitude = fields.next()?.parse().ok()?;
    Some((name, Coordinates::new(latitude, longitude).ok()?))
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
    fn regions_of_other_clouds_are_not_taken_for_those_of_aws() {
        let names: Vec<&str> = aws_regions().map(|(name, _)| name).collect();
        assert!(["us-east-1", "ap-southeast-2", "il-central-1"].iter().all(|name| names.contains(name)));
        assert!(["us-east4", "ap-mumbai-1", "us-south", "us-gov-west-1"].iter().all(|name| !names.contains(name)));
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
