//! The due times of schedules.
//!
//! The zones' rules differ between releases, so the state machine never evaluates an expression. The leader does, and
//! logs the result.

use croner::{Cron, parser::CronParser};
use jiff::{
    Timestamp, ZonedDateTime,
    tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase},
};
use serde::{Deserialize, Serialize};

/// The fields of an expression, each with its values and their number.
const FIELDS: [(&str, &str, u64); 5] = [
    ("minute", "0 to 59", 60),
    ("hour", "0 to 23", 24),
    ("day of the month", "1 to 31", 31),
    ("month", "1 to 12, or jan to dec", 12),
    ("day of the week", "0 to 7, or sun to sat", 7),
];

/// The library knows these names by their first three letters.
const FULL_NAMES: &str = "january february march april june july august september october november december \
    sunday monday tuesday wednesday thursday friday saturday";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// The multiples of an interval since 1970, in milliseconds.
    Every(u64),
    Cron {
        expression: String,
        zone: String,
    },
}

/// The field of a request that is wrong, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidTiming {
    pub field: &'static str,
    pub reason: String,
}

fn parse(expression: &str) -> Option<Cron> {
    let parser = CronParser::builder().sloppy_ranges(true).build();
    let shorten =
        |text: String, name: &str| if text.contains(name) { text.replace(name, &name[..3]) } else { text };
    let fields = Vec::from_iter(expression.split_whitespace().enumerate().map(|(at, field)| match at {
        2 | 4 if is_each_day(field) => "*",
        _ => field,
    }));
    parser.parse(&FULL_NAMES.split(' ').fold(fields.join(" ").to_ascii_lowercase(), shorten)).ok()
}

/// Whether a field of days is a star with a step of 1. Vixie cron and Kubernetes then go by the other kind of day alone,
/// while the library would let either suffice.
fn is_each_day(field: &str) -> bool {
    let first = field.split(',').next().unwrap_or(field);
    matches!(first.split_once('/'), Some(("*" | "?", step)) if step.parse() == Ok(1_u8))
}

/// The first moment after `after` at which the zone's clock reaches or passes a fixed time for the first time. So a change
/// of the clocks neither skips nor repeats it, as in Vixie cron. The library would lose a time that moves to another day.
fn next_fixed(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let mut shown = zone.to_datetime(after);
    loop {
        shown = cron.find_next_occurrence(&shown, false).ok()?;
        let moments = zone.to_ambiguous_timestamp(shown);
        let is_skipped = matches!(moments.offset(), AmbiguousOffset::Gap { .. });
        let first = moments.earlier().ok()?;
        let due = if is_skipped { zone.following(first).next()?.timestamp() } else { first };
        if due > after {
            return Some(due);
        }
    }
}

fn zone_of(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown())
}

/// The reason why an expression is invalid.
fn flaw_of(expression: &str) -> Option<String> {
    let fields = Vec::from_iter(expression.split_whitespace());
    if let [word] = fields[..]
        && word.starts_with('@')
    {
        let known = "the words are @hourly, @daily, @weekly, @monthly and @yearly; every_ms sets an interval";
        return parse(word).is_none().then(|| format!("{word:?} is unknown: {known}"));
    }
    if fields.len() != FIELDS.len() {
        let (count, names) = (fields.len(), FIELDS.map(|(name, ..)| name).join(", "));
        return Some(format!(
            "it needs 5 fields ({names}), and has {count}; seconds need every_ms, and the zone has its own field"
        ));
    }
    // `*/90` would be due each hour, which nobody means.
    for (text, (name, _, count)) in fields.iter().zip(FIELDS) {
        let mut steps = text.split(',').filter_map(|part| part.split_once('/')?.1.parse::<u64>().ok());
        if steps.any(|step| step > count) {
            return Some(format!(
                "the {name}, {text:?}, has a step above {count}; every_ms sets a longer interval"
            ));
        }
    }
    let is_wrong = |at: &usize| {
        let mut alone = ["*"; FIELDS.len()];
        alone[*at] = fields[*at];
        parse(&alone.join(" ")).is_none()
    };
    let at = (0..FIELDS.len()).find(is_wrong)?;
    let ((name, values, _), text) = (FIELDS[at], fields[at]);
    Some(format!(
        "the {name}, {text:?}, is invalid: it takes {values}, also in lists, rising ranges and steps"
    ))
}

impl Timing {
    /// The timing of an expression that has a due time after `now_ms`.
    pub fn of_cron(expression: &str, zone: &str, now_ms: u64) -> Result<Timing, InvalidTiming> {
        let invalid = |field, reason| InvalidTiming { field, reason };
        if expression.len() > crate::limits::CRON_BYTES_MAX {
            return Err(invalid("cron", format!("it has more than {} bytes", crate::limits::CRON_BYTES_MAX)));
        }
        if let Some(reason) = flaw_of(expression) {
            return Err(invalid("cron", reason));
        }
        let unknown = || invalid("zone", "it is no IANA time zone, such as Europe/Berlin or UTC".to_owned());
        let zone = zone_of(zone).ok_or_else(unknown)?;
        let timing = Timing::Cron {
            expression: Vec::from_iter(expression.split_whitespace()).join(" "),
            zone: zone.iana_name().ok_or_else(unknown)?.to_owned(),
        };
        let never = || invalid("cron", "no day of any year matches it".to_owned());
        timing.next_after(now_ms).ok_or_else(never)?;
        Ok(timing)
    }

    /// The interval of a timing that repeats through the day: the unit of its first field with `*` or `/`. Fixed times have
    /// none. It depends only on the text, so the state machine can use it.
    pub(crate) fn interval_ms(&self) -> Option<u64> {
        const UNITS_MS: [u64; 2] = [60 * 1_000, 60 * 60 * 1_000];
        match self {
            Timing::Every(every_ms) => Some(*every_ms),
            Timing::Cron { expression, .. } if expression.eq_ignore_ascii_case("@hourly") => {
                Some(UNITS_MS[1])
            }
            Timing::Cron { expression, .. } => {
                let mut fields = expression.split_whitespace().zip(UNITS_MS);
                fields.find(|(field, _)| field.contains(['*', '/'])).map(|(_, unit_ms)| unit_ms)
            }
        }
    }

    /// The first due time after a wall time; `None` if there is none, or this release cannot evaluate the timing.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        match self {
            Timing::Every(every_ms) => after_ms.checked_add(1)?.checked_next_multiple_of(*every_ms),
            Timing::Cron { expression, zone } => {
                let after = Timestamp::from_second((after_ms / 1_000) as i64).ok()?;
                let (cron, zone) = (parse(expression)?, zone_of(zone)?);
                let next = match self.interval_ms() {
                    Some(_) => {
                        cron.find_next_occurrence(&ZonedDateTime::new(after, zone), false).ok()?.timestamp()
                    }
                    None => next_fixed(&cron, &zone, after)?,
                };
                u64::try_from(next.as_millisecond()).ok().filter(|next_ms| *next_ms > after_ms)
            }
        }
    }
}
