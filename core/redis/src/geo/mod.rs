//! Geo commands. An index is a sorted set whose scores are [places](grid).

mod grid;
mod search;

use bytes::Bytes;

pub(crate) use search::{destination, search};

use crate::{
    Answer, Failure, Protocol, Reply, View,
    arguments::is,
    sorted_sets::{open, score, zadd},
};
use grid::Point;

/// `GEOADD key [NX | XX] [CH] longitude latitude member ...`
pub(crate) fn geoadd(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let is_option = |word: &&Bytes| ["nx", "xx", "ch"].iter().any(|option| is(word, option));
    let (start, places) = arguments.split_at(2 + arguments[2..].iter().take_while(is_option).count());
    let has = |option| start[2..].iter().any(|word| is(word, option));
    if !places.len().is_multiple_of(3) || has("nx") && has("xx") {
        return Err(Failure::SYNTAX);
    }
    let mut scored = start.to_vec();
    for place in places.as_chunks::<3>().0 {
        scored.extend([point(&place[0], &place[1])?.score().to_string().into(), place[2].clone()]);
    }
    zadd(view, &scored)
}

/// `GEODIST key member other [M | KM | FT | MI]`
pub(crate) fn geodist(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let unit_m = match &arguments[4..] {
        [] => 1.0,
        [unit] => metres_per(unit)?,
        _ => return Err(Failure::SYNTAX),
    };
    let [Some(from), Some(to)] = places(view, &arguments[..4])?[..] else { return Ok(Reply::Null) };
    Ok(distance_reply(from.distance_m(to) / unit_m))
}

/// `GEOHASH key member ...`
pub(crate) fn geohash(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let hashes = places(view, arguments)?
        .into_iter()
        .map(|place| Reply::maybe(place.map(|place| place.geohash().into())));
    Ok(Reply::Array(hashes.collect()))
}

/// `GEOPOS key member ...`
pub(crate) fn geopos(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let places = places(view, arguments)?.into_iter();
    Ok(Reply::Array(
        places.map(|place| place.map_or(Reply::NullArray, |place| point_reply(view, place))).collect(),
    ))
}

/// The places of the members that follow a command's key.
fn places(view: &mut View<'_>, arguments: &[Bytes]) -> Result<Vec<Option<Point>>, Failure> {
    let index = open(view, &arguments[1])?;
    arguments[2..].iter().map(|member| Ok(index.score(view, member)?.map(Point::of_score))).collect()
}

fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point, Failure> {
    let (longitude, latitude) = (score(longitude)?, score(latitude)?);
    Some(Point { longitude, latitude }).filter(|point| point.is_valid()).ok_or_else(|| {
        Failure::new(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"))
    })
}

fn metres_per(unit: &[u8]) -> Result<f64, Failure> {
    let found = [("m", 1.0), ("km", 1_000.0), ("ft", 0.3048), ("mi", 1_609.34)]
        .into_iter()
        .find(|(name, _)| is(unit, name));
    Ok(found.ok_or(Failure::known("ERR unsupported unit provided. please use M, KM, FT, MI"))?.1)
}

fn distance_reply(distance: f64) -> Reply {
    Reply::text(format!("{distance:.4}"))
}

fn point_reply(view: &View<'_>, point: Point) -> Reply {
    let coordinate = |degrees: f64| match view.protocol() {
        Protocol::Two => Reply::text(format!("{degrees:.17}").trim_end_matches('0').trim_end_matches('.')),
        Protocol::Three => Reply::Double(format!("{degrees:.17}").parse().unwrap_or(degrees)),
    };
    Reply::Array(vec![coordinate(point.longitude), coordinate(point.latitude)])
}
