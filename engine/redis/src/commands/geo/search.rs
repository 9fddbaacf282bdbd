//! GEOSEARCH, GEOSEARCHSTORE and the GEORADIUS commands.

use net::resp::reply;

use super::sphere::{Point, Polygon, Shape, hash_of};
use super::{point, unit, write_distance, write_point};
use crate::base::answer::{self, Room, count};
use crate::base::args::{Options, at_least, float, integer};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::limits::pulsing;
use crate::data::keyspace::Parts;
use crate::data::types::{Collection, End, SortedSet};
use crate::exec::work::Job;
use crate::spec::{Keys, Movable, Places};

pub(super) const STORE_BEHIND_POINT: Keys = Keys::ONE.found_by(places::<6>, &store_options(6));
pub(super) const STORE_BEHIND_MEMBER: Keys = Keys::ONE.found_by(places::<5>, &store_options(5));

const fn store_options(from: i8) -> [Movable; 2] {
    [
        Movable::Keyword { word: "STORE", from, last: 0, limit: 0 },
        Movable::Keyword { word: "STOREDIST", from, last: 0, limit: 0 },
    ]
}

/// The source, and the last destination among the options from `FROM` on.
fn places<const FROM: usize>(args: &[&[u8]]) -> Places {
    let (mut words, mut destination) = (Options(args.get(FROM..).unwrap_or_default()), None);
    while !words.is_empty() {
        match words.take::<1>("store").or_else(|| words.take("storedist")) {
            Some(_) => destination = Some(args.len() - words.0.len() - 1),
            None => words.0 = &words.0[1..],
        }
    }
    (1..args.len().min(2)).chain(destination).collect()
}

#[derive(Clone, Copy)]
enum Centre<'a> {
    Point(Point),
    Member(&'a [u8]),
}

/// A shape, and the metres of the unit that distances are given in.
type Area = (Shape, f64);

fn circle(radius: &[u8], unit_name: &[u8]) -> Result<Area, Stop> {
    let radius = float(radius).ok_or("ERR need numeric radius")?;
    if radius < 0.0 {
        return Err("ERR radius cannot be negative".into());
    }
    unit(unit_name).map(|metres| (Shape::Circle { radius: radius * metres }, metres))
}

fn rectangle([width, height, unit_name]: [&[u8]; 3]) -> Result<Area, Stop> {
    let (width, height) =
        (float(width).ok_or("ERR need numeric width")?, float(height).ok_or("ERR need numeric height")?);
    if width.min(height) < 0.0 {
        return Err("ERR height or width cannot be negative".into());
    }
    unit(unit_name).map(|metres| (Shape::Box { width: width * metres, height: height * metres }, metres))
}

fn polygon(count: &[u8], words: &mut Options<'_, '_>) -> Result<Polygon, Stop> {
    const TOO_FEW: &str = "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices";
    let corners = words.0.split_off(..at_least(count, 3, TOO_FEW)?.saturating_mul(2)).ok_or(TOO_FEW)?;
    corners.chunks(2).map(|corner| point(corner[0], corner[1])).collect::<Result<_, _>>().map(Polygon)
}

#[derive(Default)]
struct Query<'a> {
    centre: Option<Centre<'a>>,
    area: Option<Area>,
    polygon: Option<Polygon>,
    /// WITHDIST, WITHHASH and WITHCOORD.
    with: [bool; 3],
    is_descending: Option<bool>,
    count: Option<usize>,
    takes_any: bool,
    /// The destination's place among the arguments.
    destination: Option<usize>,
    stores_distances: bool,
}

struct Found<'s> {
    member: &'s [u8],
    score: f64,
    /// In the query's unit.
    distance: f64,
}

impl<'a> Query<'a> {
    fn parse(name: &str, args: &[&'a [u8]]) -> Result<Query<'a>, Stop> {
        let mut query = Query { destination: (name == "geosearchstore").then_some(1), ..Query::default() };
        let first;
        (first, query.centre, query.area) = match name.trim_end_matches("_ro") {
            "georadius" => {
                (6, Some(Centre::Point(point(args[2], args[3])?)), Some(circle(args[4], args[5])?))
            }
            "georadiusbymember" => (5, Some(Centre::Member(args[2])), Some(circle(args[3], args[4])?)),
            "geosearch" => (2, None, None),
            _ => (3, None, None),
        };
        let mut words = Options(&args[first..]);
        while query.result_option(&mut words)?
            || match name {
                "geosearch" | "geosearchstore" => query.search_option(&mut words)?,
                "georadius" | "georadiusbymember" => query.store_option(&mut words, args.len()),
                _ => false,
            }
        {}
        words.end().map(|()| query)
    }

    /// Takes an option that all these commands have, if one is next.
    fn result_option(&mut self, words: &mut Options<'_, 'a>) -> Result<bool, Stop> {
        if let Some(at) = ["withdist", "withhash", "withcoord"].iter().position(|name| words.flag(name)) {
            self.with[at] = true;
        } else if let Some(order) = ["asc", "desc"].into_iter().find(|name| words.flag(name)) {
            self.is_descending = Some(order == "desc");
        } else if let Some([count]) = words.take("count") {
            self.count = Some(integer(count).and(at_least(count, 1, "ERR COUNT must be > 0"))?);
        } else if words.flag("any") {
            self.takes_any = true;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn search_option(&mut self, words: &mut Options<'_, 'a>) -> Result<bool, Stop> {
        if !matches!(self.centre, Some(Centre::Point(_)))
            && let Some([member]) = words.take("frommember")
        {
            self.centre = Some(Centre::Member(member));
        } else if !matches!(self.centre, Some(Centre::Member(_)))
            && let Some([longitude, latitude]) = words.take("fromlonlat")
        {
            self.centre = Some(Centre::Point(point(longitude, latitude)?));
        } else if !matches!(self.area, Some((Shape::Box { .. }, _)))
            && let Some([radius, unit]) = words.take("byradius")
        {
            self.area = Some(circle(radius, unit)?);
        } else if !matches!(self.area, Some((Shape::Circle { .. }, _)))
            && let Some(sizes) = words.take("bybox")
        {
            self.area = Some(rectangle(sizes)?);
        } else if let Some([count]) = words.take("bypolygon") {
            self.polygon = Some(polygon(count, words)?);
        } else if self.destination.is_some() && words.flag("storedist") {
            self.stores_distances = true;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn store_option(&mut self, words: &mut Options<'_, 'a>, args_len: usize) -> bool {
        let Some(name) = ["store", "storedist"].into_iter().find(|name| words.take::<1>(name).is_some())
        else {
            return false;
        };
        (self.destination, self.stores_distances) = (Some(args_len - words.0.len() - 1), name == "storedist");
        true
    }

    /// Where to search, if the options fit together.
    fn region(&self, job: &Job<'_>) -> Result<(Centre<'a>, Area), Stop> {
        if self.destination.is_some() && self.with.contains(&true) {
            let what =
                if job.name == "geosearchstore" { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )
            .into());
        }
        let missing = |options: &str| {
            format!("ERR exactly one of {options} can be specified for {}", job.args[0].escape_ascii())
        };
        let (centre, area) = match self.polygon.as_ref().map(Polygon::bounds) {
            Some(_) if self.centre.is_some() || self.area.is_some() => return Err(crate::SYNTAX.into()),
            Some((centre, bounds)) => job.needs(3).map(|()| (Centre::Point(centre), (bounds, 1.0)))?,
            None => (
                self.centre.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?,
                self.area.ok_or_else(|| missing("BYRADIUS and BYBOX"))?,
            ),
        };
        if self.takes_any && self.count.is_none() {
            return Err("ERR the ANY argument requires COUNT argument".into());
        }
        Ok((centre, area))
    }

    fn find<'s>(
        &self,
        set: &'s SortedSet,
        (parts, room): (&'s dyn Parts, Room),
        (centre, (shape, metres)): (Centre<'_>, Area),
    ) -> Result<Vec<Found<'s>>, Stop> {
        let centre = match centre {
            _ if set.is_empty() => return Ok(Vec::new()),
            Centre::Point(point) => point,
            Centre::Member(member) => {
                Point::of(set.score(parts, member).ok_or("ERR could not decode requested zset member")?)
            }
        };
        let ranks = shape
            .cover(centre)
            .into_iter()
            .map(|scores| set.rank(parts, scores.start, b"")..set.rank(parts, scores.end, b""));
        let is_near = shape.sieve(centre);
        let inside = ranks
            .filter(|ranks| !ranks.is_empty())
            .flat_map(|ranks| set.range(parts, ranks, End::Front))
            .filter_map(|(member, score)| {
                runtime::pulse::work(2);
                let point = Some(Point::of(score)).filter(|point| {
                    is_near(point) && self.polygon.as_ref().is_none_or(|polygon| polygon.contains(*point))
                })?;
                Some(Found { member, score, distance: shape.distance(centre, point)? / metres })
            });
        let most = self.count.unwrap_or(usize::MAX);
        let inside = inside.take(if self.takes_any { most } else { usize::MAX });
        let mut found = room.collect(inside, |found| 2 * size_of_val(found))?;
        // COUNT without ANY asks for the nearest places.
        match self.is_descending.or((self.count.is_some() && !self.takes_any).then_some(false)) {
            Some(false) => found.sort_by(pulsing::<Found<'_>>(|a, b| a.distance.total_cmp(&b.distance))),
            Some(true) => found.sort_by(pulsing::<Found<'_>>(|a, b| b.distance.total_cmp(&a.distance))),
            None => {}
        }
        found.truncate(most);
        Ok(found)
    }

    fn write(&self, out: &mut Vec<u8>, found: &Found<'_>, dialect: Dialect) {
        let [with_distance, with_hash, with_point] = self.with;
        if self.with.contains(&true) {
            reply::array_header(out, 1 + self.with.into_iter().map(usize::from).sum::<usize>());
        }
        reply::bulk(out, found.member);
        if with_distance {
            write_distance(out, Some(found.distance));
        }
        if with_hash {
            answer::number(out, Some(hash_of(found.score)));
        }
        if with_point {
            write_point(out, Some(Point::of(found.score)), dialect);
        }
    }
}

pub(super) fn search(job: &mut Job<'_>) -> Result<(), Stop> {
    let query = Query::parse(job.name, job.args)?;
    let (region, room) = (query.region(job)?, job.room);
    let Some(destination) = query.destination else {
        let (set, keys, out) = job.view::<SortedSet>()?;
        let found = query.find(&set, (keys, room), region)?;
        reply::array_header(out, found.len());
        return room.each(out, &found, |out, found| query.write(out, found, room.dialect));
    };
    let (source, event) = if job.name == "geosearchstore" { (2, job.name) } else { (1, "georadiusstore") };
    let (source, destination) = (job.key_in(source)?, job.key_in(destination)?);
    let (keys, out) = job.write()?;
    let set = SortedSet::open(keys, source)?;
    let found = query.find(&set, (keys, room), region)?.into_iter();
    let scored =
        found.map(|found| (found.member, if query.stores_distances { found.distance } else { found.score }));
    let members = crate::commands::sorted_sets::gather(scored, room)?;
    count(out, members.len());
    SortedSet::build(keys, members).store(keys, destination, event);
    Ok(())
}
