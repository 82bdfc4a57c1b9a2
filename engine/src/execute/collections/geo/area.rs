//! Distances on a sphere, the area of a search, and the cells that cover it.
//!
//! Replicas must compute the same replies, so trigonometry comes from `libm`. The functions of the
//! standard library differ between platforms.

use std::f64::consts::{FRAC_PI_2, PI};
use std::ops::{Range, RangeInclusive};

use libm::{asin, cos, sin};

use crate::command::geo::{
    LATITUDES, LEVEL_MAX, LONGITUDES, Point, Search, cell_of, interleave, option,
};
use crate::command::span::Score;

/// The radius that Redis gives the earth.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// Half the width of a Mercator map.
const HALF_MAP_M: f64 = 20_037_726.37;
/// Widens the bounds of an area by more than any rounding error.
const MARGIN_DEGREES: f64 = 1e-9;
/// A cell and its neighbours as steps east and north, in the order of Redis's unsorted results.
const NEIGHBOURS: [(i64, i64); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// The great-circle distance, by the haversine formula.
pub(super) fn distance_m(from: Point, to: Point) -> f64 {
    let east = sin((to.longitude.to_radians() - from.longitude.to_radians()) / 2.0);
    if east == 0.0 {
        return meridian_distance_m(from, to);
    }
    let (from, to) = (from.latitude.to_radians(), to.latitude.to_radians());
    let north = sin((to - from) / 2.0);
    let haversine = north * north + cos(from) * cos(to) * east * east;
    2.0 * EARTH_RADIUS_M * asin(haversine.sqrt().min(1.0))
}

fn meridian_distance_m(from: Point, to: Point) -> f64 {
    EARTH_RADIUS_M * (to.latitude.to_radians() - from.latitude.to_radians()).abs()
}

/// A circle or a box around a point.
#[derive(Clone, Copy, Debug)]
pub(super) struct Area {
    center: Point,
    reach_east_m: f64,
    reach_north_m: f64,
    is_box: bool,
}

impl Area {
    pub(super) const fn new(center: Point, search: &Search<'_>) -> Self {
        let Search { reach_east_m, reach_north_m, .. } = *search;
        Self { center, reach_east_m, reach_north_m, is_box: search.has(option::BOX) }
    }

    /// The distance from the center to a point, if that is inside.
    pub(super) fn distance_m(&self, point: Point) -> Option<f64> {
        if !self.is_box {
            return Some(distance_m(self.center, point)).filter(|it| *it <= self.reach_east_m);
        }
        let abreast = Point { latitude: point.latitude, ..self.center };
        let is_inside = meridian_distance_m(point, self.center) <= self.reach_north_m
            && distance_m(point, abreast) <= self.reach_east_m;
        is_inside.then(|| distance_m(self.center, point))
    }

    /// Disjoint ranges that hold the scores of all points inside.
    pub(super) fn cover(&self) -> Vec<Range<Score>> {
        let (east, north) = self.reach_degrees();
        let mut level = self.finest_level();
        let (columns, rows) = loop {
            let columns = Cells::around(self.center.longitude, east, &LONGITUDES, level);
            let rows = Cells::around(self.center.latitude, north, &LATITUDES, level).clipped();
            // At level 1, a cell and its neighbours are the whole map.
            if level == 1 || (columns.are_neighbours() && rows.are_neighbours()) {
                break (columns, rows);
            }
            level -= 1;
        };
        let mut ranges = Vec::new();
        for (east, north) in NEIGHBOURS {
            for column in columns.at(east) {
                for row in rows.at(north) {
                    let range = scores_of(interleave(column, row), level);
                    if !ranges.contains(&range) {
                        ranges.push(range);
                    }
                }
            }
        }
        ranges
    }

    /// How far a point inside can be from the center, in longitude and in latitude.
    fn reach_degrees(&self) -> (f64, f64) {
        let (east, north) =
            (self.reach_east_m / EARTH_RADIUS_M, self.reach_north_m / EARTH_RADIUS_M);
        // The area spans the most longitudes where it is nearest to a pole.
        let parallel = cos((self.center.latitude.abs().to_radians() + north).min(FRAC_PI_2));
        let east = if self.is_box {
            2.0 * asin((sin(east.min(PI) / 2.0) / parallel).min(1.0))
        } else {
            east / parallel
        };
        let degrees = |radians: f64| radians.min(PI).to_degrees() + MARGIN_DEGREES;
        (degrees(east), degrees(north))
    }

    /// The level at which cells are about as large as the area. It is the one that Redis tries
    /// first, because it decides the order of unsorted results.
    fn finest_level(&self) -> u32 {
        let (east, north) = (self.reach_east_m, self.reach_north_m);
        let radius = if self.is_box { (east * east + north * north).sqrt() } else { east };
        let doublings = (0..30).take_while(|n| radius * f64::from(1 << n) < HALF_MAP_M).count();
        let coarser = match self.center.latitude.abs() {
            ..=66.0 => 1,
            ..=80.0 => 2,
            _ => 3,
        };
        // Scores at longitude 180 exceed 2^53, where a double cannot tell the finest cells apart.
        (doublings as u32).saturating_sub(coarser).clamp(1, LEVEL_MAX - 1)
    }
}

/// The cells of one axis that an area touches.
struct Cells {
    /// The cell of the area's center.
    center: i64,
    /// Beyond the date line, these are negative or not below `count`.
    touched: RangeInclusive<i64>,
    /// Cells of the whole axis.
    count: i64,
}

impl Cells {
    fn around(center: f64, reach: f64, axis: &RangeInclusive<f64>, level: u32) -> Self {
        let count = 1 << level;
        let cell = |degrees| cell_of(degrees, axis, level);
        let touched = cell(center - reach)..=cell(center + reach);
        Self { center: cell(center).min(count - 1), touched, count }
    }

    /// Without the cells beyond the ends of the axis.
    fn clipped(self) -> Self {
        let (&first, &last) = (self.touched.start(), self.touched.end());
        Self { touched: first.clamp(0, self.center)..=last.min(self.count - 1), ..self }
    }

    fn are_neighbours(&self) -> bool {
        *self.touched.start() >= self.center - 1 && *self.touched.end() <= self.center + 1
    }

    /// The cell at a step from the center, if it is touched. The last cell comes with the further
    /// one that holds the very end of the axis.
    fn at(&self, step: i64) -> impl Iterator<Item = u32> {
        let (cell, count) = (self.center + step, self.count);
        let touched = self.touched.contains(&cell).then(|| cell.rem_euclid(count));
        let further = touched.filter(|cell| *cell == count - 1).map(|_| count);
        touched.into_iter().chain(further).map(|cell| cell as u32)
    }
}

fn scores_of(cell: u64, level: u32) -> Range<Score> {
    let first = |cell: u64| Score::new((cell << (2 * (LEVEL_MAX - level))) as f64);
    first(cell)..first(cell + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Mostly at or near the ends of the axis.
    fn degrees(end: f64) -> impl Strategy<Value = f64> {
        let inset = prop_oneof![Just(0.0), 0.0..1e-5, 0.0..1.0, 0.0..end];
        (inset, prop_oneof![Just(1.0), Just(-1.0)]).prop_map(move |(by, sign)| (end - by) * sign)
    }

    fn point() -> impl Strategy<Value = Point> {
        (degrees(*LONGITUDES.end()), degrees(*LATITUDES.end()))
            .prop_map(|(longitude, latitude)| Point { longitude, latitude })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        /// A search finds what a test of every member would, also across the poles and the date
        /// line, and with the member right on the border.
        #[test]
        fn points_inside_are_in_exactly_one_range(
            center in point(),
            member in point(),
            is_box: bool,
            slack in prop_oneof![Just(1.0), 1.0..3.0],
        ) {
            let (score, member) = (Score::new(member.score()), Point::of_score(member.score()));
            let abreast = Point { latitude: member.latitude, ..center };
            let (east, north) = if is_box {
                (distance_m(member, abreast), meridian_distance_m(member, center))
            } else {
                (distance_m(center, member), distance_m(center, member))
            };
            let area =
                Area { center, reach_east_m: east * slack, reach_north_m: north * slack, is_box };
            prop_assert!(area.distance_m(member).is_some());
            prop_assert_eq!(area.cover().iter().filter(|range| range.contains(&score)).count(), 1);
        }
    }

    #[test]
    fn small_areas_have_small_covers() {
        for (longitude, latitude) in [(13.4, 52.5), (180.0, 0.0), (-180.0, 85.0), (0.0, -85.05)] {
            let center = Point { longitude, latitude };
            let area = Area { center, reach_east_m: 1e3, reach_north_m: 1e3, is_box: false };
            let scores: f64 = area.cover().iter().map(|it| it.end.get() - it.start.get()).sum();
            assert!(scores / 2f64.powi(52) < 1e-5, "{scores} scores around {center:?}");
        }
    }
}
