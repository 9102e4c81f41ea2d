//! Approximate coordinates of client networks, with which measured round-trip times are checked.

use ipnet::IpNet;

use super::{ClientPosition, Coordinates, PrefixMap, RegionDistances};

/// Width and height of a cell in degrees. A place is at most 160 km from the centre of its cell.
const CELL: f64 = 2.0;
const COLUMNS: u16 = (360.0 / CELL) as u16;
const ROWS: u16 = (180.0 / CELL) as u16;

/// Knowledge about client networks that a map of orders no longer has.
#[derive(Debug, Default)]
pub struct ClientGrid {
    /// Number of the cell that contains each address, from 1.
    cells: PrefixMap,
    /// Map with the value 1 for the networks of the latency file.
    in_file: PrefixMap,
}

impl ClientGrid {
    pub fn new(positions: &[(IpNet, ClientPosition)], regions: &RegionDistances<'_>) -> ClientGrid {
        let cell = |position: &ClientPosition| {
            let ClientPosition::Located(location) = position else { return None };
            let at = regions.locate(location)?;
            let [row, column] = [at.latitude() + 90.0, at.longitude() + 180.0].map(|degrees| (degrees / CELL) as u16);
            Some(1 + row.min(ROWS - 1) * COLUMNS + column % COLUMNS)
        };
        let in_file = positions.iter().filter(|(_, position)| matches!(position, ClientPosition::Measured(_)));
        ClientGrid {
            cells: PrefixMap::new(positions.iter().map(|(prefix, position)| (*prefix, cell(position).unwrap_or(0)))),
            in_file: PrefixMap::new(in_file.map(|(prefix, _)| (*prefix, 1))),
        }
    }

    /// Returns the approximate coordinates of the first address of `network`, if its location is known.
    pub fn coordinates(&self, network: IpNet) -> Option<Coordinates> {
        let cell = self.cells.look_up(&network.addr()).0.checked_sub(1)?;
        let [north, east] = [cell / COLUMNS, cell % COLUMNS].map(|index| (f64::from(index) + 0.5) * CELL);
        Coordinates::new(north - 90.0, east - 180.0).ok()
    }

    /// Reports whether the latency file has times for any address of `network`.
    pub fn is_in_file(&self, network: IpNet) -> bool {
        let (value, uniform_bits) = self.in_file.look_up(&network.addr());
        value != 0 || uniform_bits > network.prefix_len()
    }
}
