//! Coordinates and distances on the Earth's surface.

use std::hash::{Hash, Hasher};

/// Mean radius of the Earth in kilometres (IUGG).
const EARTH_RADIUS: f64 = 6_371.0;

/// Position in degrees; north and east are positive.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Coordinates {
    latitude: f64,
    longitude: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("the coordinates {latitude}, {longitude} are out of range: latitude -90 to 90, longitude -180 to 180 degrees")]
pub struct CoordinatesError {
    latitude: f64,
    longitude: f64,
}

impl Coordinates {
    pub fn new(latitude: f64, longitude: f64) -> Result<Coordinates, CoordinatesError> {
        // NaN is in no range.
        if (-90.0..=90.0).contains(&latitude) && (-180.0..=180.0).contains(&longitude) {
            Ok(Coordinates { latitude, longitude })
        } else {
            Err(CoordinatesError { latitude, longitude })
        }
    }

    pub fn latitude(self) -> f64 {
        self.latitude
    }

    pub fn longitude(self) -> f64 {
        self.longitude
    }

    /// Returns the great-circle distance in whole kilometres (haversine formula).
    pub fn kilometers_to(self, other: Coordinates) -> u32 {
        let here = self.latitude.to_radians();
        let there = other.latitude.to_radians();
        let north = (there - here) / 2.0;
        let east = (other.longitude - self.longitude).to_radians() / 2.0;
        let square = north.sin().powi(2) + here.cos() * there.cos() * east.sin().powi(2);
        // The result is at most 20,015, half of the circumference.
        (2.0 * EARTH_RADIUS * square.sqrt().min(1.0).asin()).round() as u32
    }
}

// Coordinates are never NaN.
impl Eq for Coordinates {}

impl Hash for Coordinates {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Adding 0 gives the equal numbers 0 and -0 the same bits.
        ((self.latitude + 0.0).to_bits(), (self.longitude + 0.0).to_bits()).hash(state);
    }
}

/// Position in kilometres from the centre of the Earth.
#[derive(Clone, Copy)]
pub(super) struct Point([f64; 3]);

impl From<Coordinates> for Point {
    fn from(Coordinates { latitude, longitude }: Coordinates) -> Point {
        let (north, radius) = latitude.to_radians().sin_cos();
        let (east, front) = longitude.to_radians().sin_cos();
        Point([radius * front, radius * east, north].map(|part| EARTH_RADIUS * part))
    }
}

impl Point {
    /// Returns the length in kilometres of the straight line to `other`. It grows with the distance on the surface, but never
    /// faster, and it is much cheaper to compute.
    #[inline]
    pub fn chord_to(self, other: Point) -> f64 {
        let [x, y, z] = [0, 1, 2].map(|axis| self.0[axis] - other.0[axis]);
        (x * x + y * y + z * z).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coordinates(latitude: f64, longitude: f64) -> Coordinates {
        Coordinates::new(latitude, longitude).unwrap()
    }

    #[test]
    fn known_distances_are_correct() {
        let new_york = coordinates(40.71, -74.01);
        let london = coordinates(51.51, -0.13);
        let tokyo = coordinates(35.68, 139.69);
        for (one, other, expected) in [
            (new_york, new_york, 0),
            (new_york, london, 5_570),
            (new_york, tokyo, 10_850),
            (london, tokyo, 9_560),
            (coordinates(0.0, 179.5), coordinates(0.0, -179.5), 111),
            (coordinates(90.0, 0.0), coordinates(90.0, 120.0), 0),
            (coordinates(0.0, 0.0), coordinates(0.0, 180.0), 20_015),
            (coordinates(90.0, 0.0), coordinates(-90.0, 0.0), 20_015),
        ] {
            let kilometers = one.kilometers_to(other);
            assert_eq!(kilometers, other.kilometers_to(one));
            assert!(
                kilometers.abs_diff(expected) <= 10,
                "{one:?} to {other:?}: expected {expected} km, found {kilometers} km"
            );
        }
    }

    #[test]
    fn coordinates_out_of_range_are_rejected() {
        for (latitude, longitude) in [(-90.0, -180.0), (90.0, 180.0), (0.0, 0.0)] {
            assert!(Coordinates::new(latitude, longitude).is_ok());
        }
        for (latitude, longitude) in [(90.1, 0.0), (-91.0, 0.0), (0.0, 180.5), (f64::NAN, 0.0), (0.0, f64::INFINITY)] {
            assert!(Coordinates::new(latitude, longitude).is_err());
        }
    }
}
