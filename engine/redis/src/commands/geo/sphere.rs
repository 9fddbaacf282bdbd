//! Points on the earth, their geohashes, and the ranges of geohashes that cover an area.
//!
//! Trigonometry comes from the `libm` crate: a stored search must find the same points and distances on every replica.

use std::ops::Range;

/// The radius that Redis's distances assume, in metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;
const LONGITUDE_MAX: f64 = 180.0;
/// The edge of the Web Mercator map.
const LATITUDE_MAX: f64 = 85.051_128_78;
/// The bits of each coordinate in a score.
const BITS: u32 = 26;
const CELLS: f64 = (1 << BITS) as f64;

/// A point, in degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// The cell of a coordinate on an axis from `-max` to `max`. The coordinate `max` has a cell of its own, behind the others.
#[expect(clippy::cast_possible_truncation, reason = "the fraction is the place within the cell")]
fn cell(degrees: f64, max: f64) -> u64 {
    ((degrees.clamp(-max, max) + max) / (2.0 * max) * CELLS) as u64
}

fn centre(cell: u64, max: f64) -> f64 {
    let edge = |cell: u64| cell as f64 / CELLS * (2.0 * max) - max;
    ((edge(cell) + edge(cell + 1)) / 2.0).clamp(-max, max)
}

/// The lower halves of all groups of 2, 4, 8, 16, 32 and 64 bits.
const HALVES: [u64; 6] =
    [u64::MAX / 3, u64::MAX / 5, u64::MAX / 0x11, u64::MAX / 0x101, u64::MAX / 0x1_0001, u64::MAX >> 32];

fn interleave(column: u64, row: u64) -> u64 {
    let spread =
        |bits: u64| (0..5).rev().fold(bits, |bits, step| (bits | bits << (1 << step)) & HALVES[step]);
    spread(column) << 1 | spread(row)
}

fn even_bits(hash: u64) -> u64 {
    (0..5).fold(hash & HALVES[0], |bits, step| (bits | bits >> (1 << step)) & HALVES[step + 1])
}

/// The geohash that a score stands for.
#[expect(
    clippy::cast_possible_truncation,
    reason = "a score that is no geohash stands for the nearest one below"
)]
pub(super) fn hash_of(score: f64) -> u64 {
    score as u64
}

impl Point {
    /// Whether it is on the map.
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The centre of a score's cell.
    pub(super) fn of(score: f64) -> Point {
        let hash = hash_of(score);
        Point {
            longitude: centre(even_bits(hash >> 1), LONGITUDE_MAX),
            latitude: centre(even_bits(hash), LATITUDE_MAX),
        }
    }

    pub(super) fn score(self) -> f64 {
        interleave(cell(self.longitude, LONGITUDE_MAX), cell(self.latitude, LATITUDE_MAX)) as f64
    }

    /// The standard geohash, whose latitudes reach the poles. A score has no bits for the last letter.
    pub(super) fn text(self) -> [u8; 11] {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let hash = interleave(cell(self.longitude, LONGITUDE_MAX), cell(self.latitude, 90.0)) >> 2 << 5;
        std::array::from_fn(|at| LETTERS[(hash >> (50 - 5 * at) & 31) as usize])
    }

    /// The distance in metres, by the haversine formula.
    pub(super) fn distance(self, other: Point) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        if self.longitude == other.longitude {
            return EARTH_RADIUS * (to - from).abs();
        }
        let north = libm::sin((to - from) / 2.0);
        let east = libm::sin((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0);
        let haversine = north * north + libm::cos(from) * libm::cos(to) * east * east;
        2.0 * EARTH_RADIUS * libm::asin(haversine.sqrt().min(1.0))
    }
}

/// An area around a point, in metres.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle {
        radius: f64,
    },
    Box {
        width: f64,
        height: f64,
    },
    /// The bounds of a [`Polygon`], in degrees to either side.
    Bounds {
        east: f64,
        north: f64,
    },
}

impl Shape {
    /// The distance of a point from the centre, if it is inside.
    pub(super) fn distance(self, centre: Point, point: Point) -> Option<f64> {
        match self {
            Shape::Bounds { .. } => Some(centre.distance(point)),
            Shape::Circle { radius } => Some(centre.distance(point)).filter(|distance| *distance <= radius),
            Shape::Box { width, height } => {
                let corner = Point { longitude: centre.longitude, latitude: point.latitude };
                (corner.distance(centre) <= height / 2.0 && point.distance(corner) <= width / 2.0)
                    .then(|| centre.distance(point))
            }
        }
    }

    /// How many degrees of longitude and of latitude a point inside can be from the centre.
    fn reach(self, centre: Point) -> (f64, f64) {
        /// Covers rounding errors.
        const MARGIN: f64 = 1e-5;
        let (east, north) = match self {
            Shape::Bounds { east, north } => return (east + MARGIN, north + MARGIN),
            Shape::Circle { radius } => (radius / EARTH_RADIUS, radius / EARTH_RADIUS),
            Shape::Box { width, height } => (width / 2.0 / EARTH_RADIUS, height / 2.0 / EARTH_RADIUS),
        };
        // Meridians are closest at the latitude that is nearest to a pole.
        let latitude = (centre.latitude.abs() + north.to_degrees()).min(LATITUDE_MAX).to_radians();
        let sine = libm::sin(east.min(std::f64::consts::PI) / 2.0) / libm::cos(latitude);
        ((2.0 * libm::asin(sine.min(1.0))).to_degrees() + MARGIN, north.to_degrees() + MARGIN)
    }

    /// A test without trigonometry that all points inside pass, and few others.
    pub(super) fn sieve(self, centre: Point) -> impl Fn(&Point) -> bool {
        let (east, north) = self.reach(centre);
        move |point| {
            let apart = (point.longitude - centre.longitude).abs();
            (point.latitude - centre.latitude).abs() <= north
                && apart.min(2.0 * LONGITUDE_MAX - apart) <= east
        }
    }

    /// Disjoint ranges of scores that hold all points inside: the tile of the centre, then the tiles around it.
    pub(super) fn cover(self, centre: Point) -> Vec<Range<f64>> {
        let (east, north) = self.reach(centre);
        // The smallest tiles that are as large as the reach, so that about three of them span each axis.
        let reach = (east / LONGITUDE_MAX).max(north / LATITUDE_MAX) / 2.0 * CELLS;
        let shift = (1..BITS).find(|shift| f64::from(1 << shift) >= reach).unwrap_or(BITS - 1);
        let tiles = |middle: f64, reach: f64, max: f64| {
            cell(middle - reach, max) >> shift..=cell(middle + reach, max) >> shift
        };
        // An area may continue beyond the date line.
        let middles = [0.0, -360.0, 360.0].map(|turn| centre.longitude + turn);
        let on_map = middles.into_iter().filter(|middle| middle.abs() - east <= LONGITUDE_MAX);
        let columns = on_map.flat_map(|middle| tiles(middle, east, LONGITUDE_MAX));
        let mut all: Vec<(u64, u64)> = columns
            .flat_map(|column| tiles(centre.latitude, north, LATITUDE_MAX).map(move |row| (column, row)))
            .collect();
        let own =
            (cell(centre.longitude, LONGITUDE_MAX) >> shift, cell(centre.latitude, LATITUDE_MAX) >> shift);
        all.sort_unstable_by_key(|&(column, row)| {
            (column != own.0, row != own.1, std::cmp::Reverse((row, column)))
        });
        all.dedup();
        let scores = |tile: u64| (tile << (2 * shift)) as f64..((tile + 1) << (2 * shift)) as f64;
        all.into_iter().map(|(column, row)| scores(interleave(column, row))).collect()
    }
}

/// The corners of an area whose edges are straight in longitude and latitude. No edge crosses the date line.
pub(super) struct Polygon(pub(super) Vec<Point>);

impl Polygon {
    /// The mean of its corners on the sphere, and its bounds around that point.
    pub(super) fn bounds(&self) -> (Point, Shape) {
        let [x, y, z] = self.0.iter().fold([0.0; 3], |[x, y, z], corner| {
            let (east, north) = (corner.longitude.to_radians(), corner.latitude.to_radians());
            [
                x + libm::cos(north) * libm::cos(east),
                y + libm::cos(north) * libm::sin(east),
                z + libm::sin(north),
            ]
        });
        let centre = Point {
            longitude: libm::atan2(y, x).to_degrees(),
            latitude: libm::atan2(z, libm::hypot(x, y)).to_degrees(),
        };
        let reach = |of: fn(&Point) -> f64| {
            self.0.iter().map(|corner| (of(corner) - of(&centre)).abs()).fold(0.0, f64::max)
        };
        (centre, Shape::Bounds { east: reach(|point| point.longitude), north: reach(|point| point.latitude) })
    }

    /// Whether an odd number of edges lies east of a point.
    pub(super) fn contains(&self, point: Point) -> bool {
        runtime::pulse::work(self.0.len() as u64 / 16);
        let lies_east = |(a, b): &(&Point, &Point)| {
            let share = (point.latitude - a.latitude) / (b.latitude - a.latitude);
            (a.latitude > point.latitude) != (b.latitude > point.latitude)
                && point.longitude < a.longitude + share * (b.longitude - a.longitude)
        };
        self.0.iter().zip(self.0.iter().cycle().skip(1)).filter(lies_east).count() % 2 == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_and_distances_are_those_of_redis() {
        let palermo = Point { longitude: 13.361_389, latitude: 38.115_556 }.score();
        let catania = Point { longitude: 15.087_269, latitude: 37.502_669 }.score();
        assert_eq!(palermo, 3_479_099_956_230_698.0);
        assert_eq!(&Point::of(palermo).text(), b"sqc8b49rny0");
        assert_eq!(format!("{:.4}", Point::of(palermo).distance(Point::of(catania))), "166274.1516");
    }

    #[test]
    fn each_point_inside_is_covered_once() {
        let mut rng = fastrand::Rng::with_seed(3);
        let mut inside = 0;
        for _ in 0..2000 {
            let metres = 10_f64.powf(rng.f64() * 8.0);
            let shape = if rng.bool() {
                Shape::Circle { radius: metres }
            } else {
                Shape::Box { width: metres * 4.0 * rng.f64(), height: metres }
            };
            let mut near = |point: Point, degrees: f64| Point {
                longitude: (point.longitude + (rng.f64() - 0.5) * 4.0 * degrees + 180.0).rem_euclid(360.0)
                    - 180.0,
                latitude: (point.latitude + (rng.f64() - 0.5) * degrees).clamp(-LATITUDE_MAX, LATITUDE_MAX),
            };
            let centre = near(Point { longitude: 0.0, latitude: 0.0 }, 180.0);
            let cover = shape.cover(centre);
            assert!(cover.len() <= 16, "{shape:?} {centre:?}");
            for score in (0..30).map(|_| near(centre, metres / 50_000.0).score()) {
                if shape.distance(centre, Point::of(score)).is_some() {
                    inside += 1;
                    assert!(shape.sieve(centre)(&Point::of(score)), "{shape:?} {centre:?} {score}");
                    assert_eq!(
                        cover.iter().filter(|range| range.contains(&score)).count(),
                        1,
                        "{shape:?} {centre:?} {score}"
                    );
                }
            }
        }
        assert!(inside > 10_000, "{inside}");
    }
}
