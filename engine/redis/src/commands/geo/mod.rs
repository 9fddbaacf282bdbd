//! GEOADD and its like: places as members of a sorted set, whose scores are geohashes.

mod search;
mod sphere;

use net::resp::reply;

use crate::SYNTAX;
use crate::base::answer;
use crate::base::answer::{count, value};
use crate::base::args::{NOT_A_FLOAT, Options, element, float};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::data::types::{Collection, SortedSet};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{Light, Shows, Stores, Unknown};
use crate::spec::Keys;
use search::{STORE_BEHIND_MEMBER, STORE_BEHIND_POINT, search};
use sphere::Point;

const fn row(name: &'static str, arity: i8, since: &'static str, summary: &'static str) -> Row {
    super::on_key(name, arity, "readonly", "RO access").hints("@geo", "").about("geo", since, summary)
}

const MAY_STORE: &str = "RO access; OW update; OW update";

pub(super) const ROWS: &[Row] = &[
    row("geoadd", -5, "3.2.0", "Adds or moves places")
        .flags("write denyoom")
        .keys(Keys::ONE, "RW update")
        .short()
        .brief_up_to(usize::MAX)
        .on_field_at(2)
        .work(212, Light, add),
    row("geodist", -4, "3.2.0", "The distance between two places")
        .brief_up_to(usize::MAX)
        .on_field()
        .short()
        .work(213, Light, distance),
    row("geohash", -2, "3.2.0", "The standard geohashes of places").brief_up_to(usize::MAX).on_field().work(
        214,
        Light,
        |job| {
            each_place(job, |out, point, _| value(point.map(Point::text).as_ref().map(|text| &text[..]), out))
        },
    ),
    row("geopos", -2, "3.2.0", "The coordinates of places").brief_up_to(usize::MAX).on_field().work(
        215,
        Light,
        |job| each_place(job, write_point),
    ),
    row("georadius", -6, "3.2.0", "Finds or stores the places around a point")
        .flags("write denyoom movablekeys")
        .keys(STORE_BEHIND_POINT, MAY_STORE)
        .reading_twin(217)
        .work(216, Unknown, search),
    row("georadius_ro", -6, "3.2.10", "Finds the places around a point").work(217, Shows, search),
    row("georadiusbymember", -5, "3.2.0", "Finds or stores the places around a place")
        .flags("write denyoom movablekeys")
        .keys(STORE_BEHIND_MEMBER, MAY_STORE)
        .reading_twin(219)
        .work(218, Unknown, search),
    row("georadiusbymember_ro", -5, "3.2.10", "Finds the places around a place")
        .on_field()
        .work(219, Shows, search),
    row("geosearch", -7, "6.2.0", "Finds the places in a circle or a box")
        .on_field_at(1)
        .work(220, Shows, search),
    row("geosearchstore", -8, "6.2.0", "Stores the places in a circle or a box")
        .flags("write denyoom")
        .keys(Keys::TWO, "OW update; RO access")
        .work(221, Stores(0), search),
];

fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Stop> {
    let (longitude, latitude) = float(longitude).zip(float(latitude)).ok_or(NOT_A_FLOAT)?;
    let invalid = || format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into();
    Some(Point { longitude, latitude }).filter(|point| point.is_valid()).ok_or_else(invalid)
}

/// The metres of a unit.
fn unit(name: &[u8]) -> Result<f64, Stop> {
    match &name.to_ascii_lowercase()[..] {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err("ERR unsupported unit provided. please use M, KM, FT, MI".into()),
    }
}

fn write_point(out: &mut Vec<u8>, point: Option<Point>, dialect: Dialect) {
    let Some(Point { longitude, latitude }) = point else { return answer::no_array(out) };
    let dialect = dialect.probed("point");
    reply::array_header(out, 2);
    for degrees in [longitude, latitude] {
        if dialect.is_8() {
            answer::score(out, Some(degrees), dialect);
            continue;
        }
        out.extend_from_slice(
            format!(",{degrees:.17}").trim_end_matches('0').trim_end_matches('.').as_bytes(),
        );
        out.extend_from_slice(b"\r\n");
    }
}

fn write_distance(out: &mut Vec<u8>, distance: Option<f64>) {
    value(distance.map(|distance| format!("{distance:.4}").into_bytes()).as_deref(), out);
}

fn add(job: &mut Job<'_>) -> Result<(), Stop> {
    let (mut words, mut flags) = (Options(&job.args[2..]), [false; 3]);
    while let Some(at) = ["nx", "xx", "ch"].iter().position(|name| words.flag(name)) {
        flags[at] = true;
    }
    let [only_new, only_old, counts_moved] = flags;
    if words.is_empty() || !words.0.len().is_multiple_of(3) || only_new && only_old {
        return Err(SYNTAX.into());
    }
    let mut places = Vec::new();
    for place in words.0.chunks(3) {
        element(&place[2..])?;
        places.push((place[2], point(place[0], place[1])?.score()));
    }
    let (mut set, at, keys, out) = job.edit::<SortedSet>()?;
    let (before, mut changed) = (set.len(), 0);
    for (member, score) in places {
        let old = set.score(keys, member);
        if old.map_or(!only_old, |old| !only_new && old != score) {
            set.set(keys, member, old, score);
            changed += 1;
        }
    }
    if changed > 0 {
        set.save(keys, at, "zadd");
    }
    count(out, if counts_moved { changed } else { set.len().saturating_sub(before) });
    Ok(())
}

fn distance(job: &mut Job<'_>) -> Result<(), Stop> {
    let (members, metres) = match job.args[2..] {
        [from, to] => ([from, to], 1.0),
        [from, to, name] => ([from, to], unit(name)?),
        _ => return Err(SYNTAX.into()),
    };
    let (set, keys, out) = job.view::<SortedSet>()?;
    let [from, to] = members.map(|member| set.score(keys, member).map(Point::of));
    write_distance(out, from.zip(to).map(|(from, to)| from.distance(to) / metres));
    Ok(())
}

fn each_place(job: &mut Job<'_>, write: fn(&mut Vec<u8>, Option<Point>, Dialect)) -> Result<(), Stop> {
    let (members, room) = (&job.args[2..], job.room);
    let (set, keys, out) = job.view::<SortedSet>()?;
    reply::array_header(out, members.len());
    room.each(out, members.iter().map(|member| set.score(keys, member).map(Point::of)), |out, point| {
        write(out, point, room.dialect)
    })
}
