//! Points, their geohashes, and the encoding of a search for them.

use std::ops::RangeInclusive;

/// The longitudes of an index, in degrees.
pub(crate) const LONGITUDES: RangeInclusive<f64> = -180.0..=180.0;
/// The latitudes of an index, in degrees: those of the Web Mercator projection (EPSG:3857).
pub(crate) const LATITUDES: RangeInclusive<f64> = -85.051_128_78..=85.051_128_78;
/// The bits of a geohash for each of the two coordinates.
pub(crate) const LEVEL_MAX: u32 = 26;

/// A place on earth, in degrees.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Point {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

impl Point {
    /// Whether an index can hold it.
    pub(super) fn is_valid(self) -> bool {
        LONGITUDES.contains(&self.longitude) && LATITUDES.contains(&self.latitude)
    }

    /// Its score in a sorted set.
    pub(crate) fn score(self) -> f64 {
        self.geohash(&LATITUDES) as f64
    }

    /// The number of its smallest cell, on a map with these latitudes.
    pub(crate) fn geohash(self, latitudes: &RangeInclusive<f64>) -> u64 {
        let column = cell_of(self.longitude, &LONGITUDES, LEVEL_MAX);
        interleave(column as u32, cell_of(self.latitude, latitudes, LEVEL_MAX) as u32)
    }

    /// The middle of the cell that a score names. Any score gives a valid point.
    pub(crate) fn of_score(score: f64) -> Self {
        let middle = |cell: u32, axis: &RangeInclusive<f64>| {
            let width = axis.end() - axis.start();
            let edge = |cell: f64| axis.start() + cell / f64::from(1u32 << LEVEL_MAX) * width;
            ((edge(cell.into()) + edge(f64::from(cell) + 1.0)) / 2.0).min(*axis.end())
        };
        let geohash = score as u64;
        Self {
            longitude: middle(even_bits(geohash >> 1), &LONGITUDES),
            latitude: middle(even_bits(geohash), &LATITUDES),
        }
    }
}

/// Which of the 2^`level` cells of an axis holds `degrees`. The very end of the axis is in one
/// further cell, as in Redis, and the count continues beyond both ends.
pub(crate) fn cell_of(degrees: f64, axis: &RangeInclusive<f64>, level: u32) -> i64 {
    let share = (degrees - axis.start()) / (axis.end() - axis.start());
    (share * f64::from(1u32 << level)).floor() as i64
}

/// The number of a cell (its Morton code): the column is in the odd bits, the row in the even ones.
pub(crate) fn interleave(column: u32, row: u32) -> u64 {
    let spread = |half: u32| {
        (0..5).rev().fold(u64::from(half), |bits, i| (bits | bits << (1 << i)) & RUNS[i])
    };
    spread(column) << 1 | spread(row)
}

fn even_bits(bits: u64) -> u32 {
    (0..5).fold(bits & RUNS[0], |bits, i| (bits | bits >> (1 << i)) & RUNS[i + 1]) as u32
}

/// Alternating runs of 1, 2, 4, … 32 set and clear bits.
const RUNS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0F0F_0F0F_0F0F_0F0F,
    0x00FF_00FF_00FF_00FF,
    0x0000_FFFF_0000_FFFF,
    0x0000_0000_FFFF_FFFF,
];

/// The options of a search. These bits are stored in the log.
pub(crate) mod option {
    /// The center is a member.
    pub(crate) const FROM_MEMBER: u16 = 1;
    /// The area is a box instead of a circle.
    pub(crate) const BOX: u16 = 2;
    /// Nearest first.
    pub(crate) const ASC: u16 = 4;
    /// Farthest first.
    pub(crate) const DESC: u16 = 8;
    /// Stop when enough members are found.
    pub(crate) const ANY: u16 = 16;
    /// Reply with the distances.
    pub(crate) const WITH_DIST: u16 = 32;
    /// Reply with the scores.
    pub(crate) const WITH_HASH: u16 = 64;
    /// Reply with the coordinates.
    pub(crate) const WITH_COORD: u16 = 128;
    /// Store the distances as scores.
    pub(crate) const STORE_DIST: u16 = 256;
    /// `FROMMEMBER` was repeated, so the member is a list: each name after its length as u32.
    pub(crate) const MEMBER_LIST: u16 = 512;
}

/// The arguments of `GEOSEARCH` or `GEORADIUS`, without the keys.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Search<'a> {
    /// Bits of [`option`].
    pub(crate) options: u16,
    /// The most members to return; 0 for all.
    pub(crate) count: u64,
    /// The center, without [`option::FROM_MEMBER`].
    pub(crate) point: Point,
    /// The center, with it.
    pub(crate) member: &'a [u8],
    /// Meters from the center to the east and west: the radius, or half the width.
    pub(crate) reach_east_m: f64,
    /// The same to the north and south.
    pub(crate) reach_north_m: f64,
    /// The unit of distances in the result.
    pub(crate) unit_m: f64,
}

impl<'a> Search<'a> {
    /// Whether it has any of these options.
    pub(crate) const fn has(&self, options: u16) -> bool {
        self.options & options != 0
    }

    /// The members that were named as the center. As in Redis, all must exist, and the last counts.
    pub(crate) fn members(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut rest = self.has(option::FROM_MEMBER).then_some(self.member);
        let is_list = self.has(option::MEMBER_LIST);
        std::iter::from_fn(move || {
            if !is_list {
                return rest.take();
            }
            let (&length, names) = rest?.split_first_chunk()?;
            let (name, later) = names.split_at_checked(u32::from_le_bytes(length) as usize)?;
            rest = Some(later);
            Some(name)
        })
    }

    /// Layout, little-endian: options u16, count u64, then longitude, latitude, both reaches and
    /// the unit as f64, then the member.
    pub(super) fn encode(&self) -> Vec<u8> {
        let Point { longitude, latitude } = self.point;
        let numbers = [longitude, latitude, self.reach_east_m, self.reach_north_m, self.unit_m];
        let (options, count) = (self.options.to_le_bytes(), self.count.to_le_bytes());
        [&options[..], &count, numbers.map(f64::to_le_bytes).as_flattened(), self.member].concat()
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (&options, rest) = bytes.split_first_chunk()?;
        let (&count, rest) = rest.split_first_chunk()?;
        let (numbers, member) = rest.split_first_chunk::<40>()?;
        let [longitude, latitude, reach_east_m, reach_north_m, unit_m] =
            std::array::from_fn(|i| f64::from_le_bytes(numbers.as_chunks().0[i]));
        let (options, count) = (u16::from_le_bytes(options), u64::from_le_bytes(count));
        let point = Point { longitude, latitude };
        (point.is_valid() && reach_east_m >= 0.0 && reach_north_m >= 0.0 && unit_m > 0.0)
            .then_some(Self { options, count, point, member, reach_east_m, reach_north_m, unit_m })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes are stored in the log.
    #[test]
    fn searches_keep_their_encoding() {
        let search = Search {
            options: option::STORE_DIST | option::BOX,
            count: 3,
            point: Point { longitude: 1.0, latitude: 2.0 },
            member: b"m",
            reach_east_m: 3.0,
            reach_north_m: 4.0,
            unit_m: 5.0,
        };
        let numbers = [1.0, 2.0, 3.0, 4.0, 5.0].map(f64::to_le_bytes);
        let golden = [&[2, 1, 3, 0, 0, 0, 0, 0, 0, 0], numbers.as_flattened(), b"m"].concat();
        assert_eq!(search.encode(), golden);
        assert_eq!(Search::decode(&golden), Some(search));
        assert_eq!(Search::decode(&golden[..49]), None);
        assert_eq!(Search::decode(&Search { unit_m: 0.0, ..search }.encode()), None);
    }
}
