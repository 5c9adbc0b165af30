//! Places, their distances, and the grid whose cells are ranges of scores.
//!
//! A score interleaves 26 bits of the longitude with 26 bits of the latitude. Scores and distances equal those of Redis.

use std::{f64::consts::PI, ops::Range};

const LONGITUDE_MAX: f64 = 180.0;
/// The edge of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
const HALF_EQUATOR_M: f64 = 20_037_726.37;
const RADIANS_PER_DEGREE: f64 = PI / 180.0;
/// Bits of each coordinate in a score.
const BITS: u32 = 26;
/// A cell and its neighbours, as steps to the east and north. Unsorted results have this order in Redis.
const AROUND: [[i32; 2]; 9] = [[0, 0], [0, 1], [0, -1], [1, 0], [-1, 0], [1, 1], [-1, 1], [1, -1], [-1, -1]];

/// A place, in degrees.
#[derive(Clone, Copy, Default)]
pub(super) struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

/// An area around a point, in metres.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

/// One of the 2^`bits` equal intervals of a coordinate from `-limit` to `limit`.
#[derive(Clone, Copy)]
struct Interval {
    limit: f64,
    bits: u32,
    index: u32,
}

impl Interval {
    fn containing(degrees: f64, limit: f64, bits: u32) -> Interval {
        Interval { limit, bits, index: ((degrees + limit) / (2.0 * limit) * f64::from(1 << bits)) as u32 }
    }

    fn degrees(self) -> Range<f64> {
        let edge = |index: f64| index / f64::from(1 << self.bits) * (2.0 * self.limit) - self.limit;
        edge(self.index.into())..edge(f64::from(self.index) + 1.0)
    }

    /// A neighbour. The last interval borders on the first.
    fn moved(self, step: i32) -> Interval {
        if step == 0 {
            self
        } else {
            Interval { index: self.index.wrapping_add_signed(step) % (1 << self.bits), ..self }
        }
    }
}

fn interleave([longitude, latitude]: [Interval; 2]) -> u64 {
    let spread = |index: u32| (0..=BITS).map(|bit| u64::from((index >> bit) & 1) << (2 * bit)).sum::<u64>();
    (spread(longitude.index) << 1) | spread(latitude.index)
}

impl Point {
    pub fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The middle of a score's cell.
    pub fn of_score(score: f64) -> Point {
        let middle = |bits: u64, limit: f64| {
            let index = (0..u32::BITS).map(|bit| ((bits >> (2 * bit)) as u32 & 1) << bit).sum();
            let Range { start, end } = Interval { limit, bits: BITS, index }.degrees();
            ((start + end) / 2.0).clamp(-limit, limit)
        };
        Point {
            longitude: middle(score as u64 >> 1, LONGITUDE_MAX),
            latitude: middle(score as u64, LATITUDE_MAX),
        }
    }

    pub fn score(self) -> u64 {
        interleave(self.cell(LATITUDE_MAX, BITS))
    }

    /// The standard geohash, whose latitudes reach the poles. A score has no bits for its last letter.
    pub fn geohash(self) -> String {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = interleave(self.cell(90.0, BITS));
        (1..=10)
            .map(|place| char::from(LETTERS[(bits >> (2 * BITS - 5 * place)) as usize % 32]))
            .chain(['0'])
            .collect()
    }

    /// The distance on a sphere, by the haversine formula.
    pub fn distance_m(self, other: Point) -> f64 {
        let [from, to] = [self, other].map(|point| point.latitude * RADIANS_PER_DEGREE);
        let east = ((other.longitude * RADIANS_PER_DEGREE - self.longitude * RADIANS_PER_DEGREE) / 2.0).sin();
        let north = ((to - from) / 2.0).sin();
        if east == 0.0 {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        2.0 * EARTH_RADIUS_M * (north * north + from.cos() * to.cos() * east * east).sqrt().min(1.0).asin()
    }

    fn cell(self, latitude_max: f64, bits: u32) -> [Interval; 2] {
        [
            Interval::containing(self.longitude, LONGITUDE_MAX, bits),
            Interval::containing(self.latitude, latitude_max, bits),
        ]
    }
}

impl Shape {
    /// The distance of a point from the centre, if the point is in the area.
    pub fn distance_within(self, centre: Point, point: Point) -> Option<f64> {
        let (distance, corner) = (centre.distance_m(point), Point { latitude: point.latitude, ..centre });
        let is_within = match self {
            Shape::Circle { radius } => distance <= radius,
            Shape::Box { width, height } => {
                corner.distance_m(centre) <= height / 2.0 && point.distance_m(corner) <= width / 2.0
            }
        };
        is_within.then_some(distance)
    }

    /// The scores of up to nine cells that cover the area.
    pub fn cover(self, centre: Point) -> Vec<Range<u64>> {
        let (east_m, north_m, reach_m) = match self {
            Shape::Circle { radius } => (radius, radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0, width.hypot(height) / 2.0),
        };
        let north = north_m / EARTH_RADIUS_M / RADIANS_PER_DEGREE;
        // The area spans the most longitudes where it is nearest to a pole.
        let polar = (centre.latitude.abs() + north).min(LATITUDE_MAX);
        let east = east_m / EARTH_RADIUS_M / (polar * RADIANS_PER_DEGREE).cos() / RADIANS_PER_DEGREE;
        let bounds = [(centre.longitude, east), (centre.latitude, north)]
            .map(|(middle, half)| middle - half..middle + half);
        let is_covered = |bits: &u32| {
            centre.cell(LATITUDE_MAX, *bits).iter().zip(&bounds).all(|(own, bounds)| {
                let Range { start, end } = own.degrees();
                2.0 * start - end <= bounds.start && bounds.end <= 2.0 * end - start
            })
        };
        let coarser =
            1 + [66.0, 80.0].iter().filter(|latitude| centre.latitude.abs() > **latitude).count() as u32;
        let finest = ((HALF_EQUATOR_M / reach_m).log2().ceil() as u32).saturating_sub(coarser).min(BITS);
        let bits = (1..=finest).rfind(is_covered).unwrap_or(1);
        let (own, shift, mut cells) = (centre.cell(LATITUDE_MAX, bits), 2 * (BITS - bits), Vec::new());
        for steps in AROUND {
            let is_reached = |axis: usize| match steps[axis] {
                1 => own[axis].degrees().end <= bounds[axis].end,
                -1 => own[axis].degrees().start >= bounds[axis].start,
                _ => true,
            };
            let number = interleave([0, 1].map(|axis| own[axis].moved(steps[axis])));
            let scores = (number << shift)..((number + 1) << shift);
            if (bits == 1 || (0..2).all(is_reached)) && !cells.contains(&scores) {
                cells.push(scores);
            }
        }
        cells
    }
}
