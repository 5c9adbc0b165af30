//! `GEOSEARCH`, `GEOSEARCHSTORE`, and the older `GEORADIUS` commands.

use std::slice;

use bytes::Bytes;

use super::{
    distance_reply,
    grid::{Point, Shape},
    metres_per, point, point_reply,
};
use crate::{
    Answer, Failure, Reply, View,
    arguments::is,
    collection::{Members, Step},
    number::{fraction, whole},
    sorted_sets::{open, store},
};

/// Members that a search reads at a time, so that `ANY` ends early.
const BATCH: u64 = 256;

#[derive(Default)]
struct Search<'a> {
    centre: Option<Point>,
    /// The area, and the metres of its unit.
    shape: Option<(Shape, f64)>,
    is_descending: Option<bool>,
    count: Option<usize>,
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_point: bool,
    store: Option<&'a Bytes>,
    stores_distance: bool,
}

struct Match {
    name: Bytes,
    score: f64,
    distance_m: f64,
}

/// The key of the last `STORE` or `STOREDIST` of `GEORADIUS` or `GEORADIUSBYMEMBER`.
pub(crate) fn destination(arguments: &[Bytes]) -> &[Bytes] {
    let (mut words, mut found) = (arguments.iter().skip(5), None);
    while words.any(|word| is(word, "store") || is(word, "storedist")) {
        found = words.next();
    }
    found.map_or(&[], slice::from_ref)
}

/// Parses `radius unit` or `width height unit`.
fn shape(words: &[Bytes]) -> Result<(Shape, f64), Failure> {
    let length = |at: usize, name: &str| {
        fraction(&words[at]).ok_or_else(|| Failure::new(format!("ERR need numeric {name}")))
    };
    if let [_, unit] = words {
        let radius = length(0, "radius")?;
        if radius < 0.0 {
            return Err(Failure::known("ERR radius cannot be negative"));
        }
        return metres_per(unit).map(|unit_m| (Shape::Circle { radius: radius.abs() * unit_m }, unit_m));
    }
    let (width, height) = (length(0, "width")?, length(1, "height")?);
    if width < 0.0 || height < 0.0 {
        return Err(Failure::known("ERR height or width cannot be negative"));
    }
    metres_per(&words[2])
        .map(|unit_m| (Shape::Box { width: width * unit_m, height: height * unit_m }, unit_m))
}

/// The place of a member. In a missing index, any place gives the same result.
fn place_of(view: &mut View<'_>, index: &Members<'_>, member: &[u8]) -> Result<Point, Failure> {
    let place = index.score(view, member)?.map(Point::of_score).or((index.len() == 0).then(Point::default));
    place.ok_or(Failure::known("ERR could not decode requested zset member"))
}

impl<'a> Search<'a> {
    /// Parses the arguments before the options, and returns the options.
    fn begin(
        &mut self,
        view: &mut View<'_>,
        index: &Members<'_>,
        arguments: &'a [Bytes],
    ) -> Result<&'a [Bytes], Failure> {
        match arguments[0].to_ascii_lowercase().as_slice() {
            b"geosearch" => Ok(&arguments[2..]),
            b"geosearchstore" => {
                self.store = Some(&arguments[1]);
                Ok(&arguments[3..])
            }
            b"georadius" | b"georadius_ro" => {
                self.centre = Some(point(&arguments[2], &arguments[3])?);
                self.shape = Some(shape(&arguments[4..6])?);
                Ok(&arguments[6..])
            }
            _ => {
                self.centre = Some(place_of(view, index, &arguments[2])?);
                // Redis does not check the radius for a missing index.
                self.shape = Some(if index.len() == 0 {
                    (Shape::Circle { radius: 0.0 }, 1.0)
                } else {
                    shape(&arguments[3..5])?
                });
                Ok(&arguments[5..])
            }
        }
    }

    fn parse(
        view: &mut View<'_>,
        index: &Members<'_>,
        arguments: &'a [Bytes],
    ) -> Result<Search<'a>, Failure> {
        let mut search = Search::default();
        let mut rest = search.begin(view, index, arguments)?;
        let is_modern = search.centre.is_none();
        let has_store_option = is(&arguments[0], "georadius") || is(&arguments[0], "georadiusbymember");
        // An option can be repeated, but excludes its alternative.
        let (mut is_from_member, mut is_by_box) = (None, None);
        while let Some(word) = rest.split_off_first() {
            let mut operands = |count: usize| rest.split_off(..count).ok_or(Failure::SYNTAX);
            match word.to_ascii_lowercase().as_slice() {
                b"withdist" => search.with_distance = true,
                b"withhash" => search.with_hash = true,
                b"withcoord" => search.with_point = true,
                b"any" => search.takes_any = true,
                b"asc" => search.is_descending = Some(false),
                b"desc" => search.is_descending = Some(true),
                b"count" => {
                    let count @ 1.. = whole(&operands(1)?[0])? else {
                        return Err(Failure::known("ERR COUNT must be > 0"));
                    };
                    search.count = Some(count as usize);
                }
                b"store" | b"storedist" if has_store_option => {
                    (search.store, search.stores_distance) = (operands(1)?.first(), is(word, "storedist"))
                }
                _ if !is_modern => return Err(Failure::SYNTAX),
                b"storedist" if search.store.is_some() => search.stores_distance = true,
                b"frommember" if *is_from_member.get_or_insert(true) => {
                    search.centre = Some(place_of(view, index, &operands(1)?[0])?)
                }
                b"fromlonlat" if !*is_from_member.get_or_insert(false) => {
                    search.centre = Some(operands(2).and_then(|pair| point(&pair[0], &pair[1]))?)
                }
                b"byradius" if !*is_by_box.get_or_insert(false) => search.shape = Some(shape(operands(2)?)?),
                b"bybox" if *is_by_box.get_or_insert(true) => search.shape = Some(shape(operands(3)?)?),
                _ => return Err(Failure::SYNTAX),
            }
        }
        if search.store.is_some() && search.has_details() {
            let subject = if is_modern { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return Err(Failure::new(format!(
                "ERR {subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        Ok(search)
    }

    fn has_details(&self) -> bool {
        self.with_distance || self.with_hash || self.with_point
    }

    fn reply(&self, view: &View<'_>, Match { name, score, distance_m }: Match, unit_m: f64) -> Reply {
        if !self.has_details() {
            return Reply::Bulk(name);
        }
        let parts = [
            Some(Reply::Bulk(name)),
            self.with_distance.then(|| distance_reply(distance_m / unit_m)),
            self.with_hash.then_some(Reply::Int(score as i64)),
            self.with_point.then(|| point_reply(view, Point::of_score(score))),
        ];
        Reply::Array(parts.into_iter().flatten().collect())
    }
}

/// Runs any of the commands.
pub(crate) fn search(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let index = open(view, &arguments[if is(&arguments[0], "geosearchstore") { 2 } else { 1 }])?;
    let search = Search::parse(view, &index, arguments)?;
    let lacks = |options: &str| {
        Failure::new(format!(
            "ERR exactly one of {options} can be specified for {}",
            arguments[0].escape_ascii()
        ))
    };
    let centre = search.centre.ok_or_else(|| lacks("FROMMEMBER or FROMLONLAT"))?;
    let (shape, unit_m) = search.shape.ok_or_else(|| lacks("BYRADIUS and BYBOX"))?;
    let enough = match search.takes_any {
        true => search.count.ok_or(Failure::known("ERR the ANY argument requires COUNT argument"))?,
        false => usize::MAX,
    };
    let mut found = find(view, &index, centre, shape, enough)?;
    if search.is_descending.is_some() || search.count.is_some() && !search.takes_any {
        Step::SortMember.charge(view, found.len() as u64)?;
        let sign = if search.is_descending == Some(true) { -1.0 } else { 1.0 };
        found.sort_by(|one, other| f64::total_cmp(&(sign * one.distance_m), &(sign * other.distance_m)));
    }
    let found = found.into_iter().take(search.count.unwrap_or(usize::MAX));
    let Some(key) = search.store else {
        return Ok(Reply::Array(found.map(|one| search.reply(view, one, unit_m)).collect()));
    };
    let scored =
        |one: Match| (one.name, if search.stores_distance { one.distance_m / unit_m } else { one.score });
    store(view, key, found.map(scored).collect())
}

/// The members in an area, until there are enough.
fn find(
    view: &mut View<'_>,
    index: &Members<'_>,
    centre: Point,
    shape: Shape,
    enough: usize,
) -> Result<Vec<Match>, Failure> {
    let mut found = Vec::new();
    for scores in shape.cover(centre) {
        let (start, end) =
            (index.rank(view, scores.start as f64, b"")?, index.rank(view, scores.end as f64, b"")?);
        for first in (start..end).step_by(BATCH as usize) {
            for (name, score) in index.by_rank(view, first..end.min(first + BATCH), false)? {
                Step::TakeMember.charge(view, 2)?;
                found.extend(shape.distance_within(centre, Point::of_score(score)).map(|distance_m| Match {
                    name,
                    score,
                    distance_m,
                }));
                if found.len() == enough {
                    return Ok(found);
                }
            }
        }
    }
    Ok(found)
}
