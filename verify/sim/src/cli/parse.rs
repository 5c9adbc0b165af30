//! Parses values of the command line.

use std::ops::Range;

use scenario::Kind;

use crate::world::StopPoint;

pub fn seeds(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or("write FROM..TO")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text:?}: {error}"));
    let seeds = number(from)?..number(to)?;
    if seeds.is_empty() { Err("there are no seeds in this range".into()) } else { Ok(seeds) }
}

pub fn until(text: &str) -> Result<StopPoint, String> {
    if text.is_empty() {
        return Err("write a step, a time as 2.5s, or a part of a line".into());
    }
    if let Ok(step) = text.parse() {
        return Ok(StopPoint::Step(step));
    }
    let seconds = text.strip_suffix('s').and_then(|seconds| seconds.parse::<f64>().ok());
    Ok(match seconds {
        Some(seconds) => StopPoint::TimeUs((seconds * 1e6) as u64),
        None => StopPoint::Line(text.to_string()),
    })
}

pub fn kind(text: &str) -> Result<Kind, String> {
    Kind::ALL.into_iter().find(|kind| kind.name() == text).ok_or_else(|| {
        let all: Vec<_> = Kind::ALL.iter().map(|kind| kind.name()).collect();
        format!("there are {}", all.join(", "))
    })
}

/// Parses a list of marks in the core's code, one a line. Text after a `#` is a comment.
pub fn marks(text: &str) -> Result<Vec<&'static str>, String> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let known =
        |name: &str| types::marks::MARKS.iter().find(|(mark, _)| *mark == name).map(|(mark, _)| *mark);
    let named = lines.filter(|name| !name.is_empty());
    named.map(|name| known(name).ok_or_else(|| format!("there is no mark {name:?}"))).collect()
}

#[cfg(feature = "planted")]
pub fn planted(text: &str) -> Result<types::Planted, String> {
    types::Planted::named(text).ok_or_else(|| {
        let known: Vec<String> = types::Planted::ALL.iter().map(|bug| bug.name()).collect();
        format!("there is no such bug; there are {}", known.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::{StopPoint, kind, marks, seeds, until};

    #[test]
    fn a_moment_is_a_step_a_time_or_a_part_of_a_line() {
        assert_eq!(until("12345"), Ok(StopPoint::Step(12_345)));
        assert_eq!(until("2.5s"), Ok(StopPoint::TimeUs(2_500_000)));
        assert_eq!(
            until("node 2 <- 1: group 3 RequestVote"),
            Ok(StopPoint::Line("node 2 <- 1: group 3 RequestVote".into()))
        );
        assert_eq!(until("fault kills"), Ok(StopPoint::Line("fault kills".into())));
        assert!(until("").is_err());
    }

    #[test]
    fn marks_are_those_of_the_code() {
        assert_eq!(
            marks("# of logs\ntorn_tail # a crash\n\n dedup_hit\n"),
            Ok(vec!["torn_tail", "dedup_hit"])
        );
        assert!(marks("torn_tail\ntorn_trousers").is_err_and(|message| message.contains("torn_trousers")));
    }

    #[test]
    fn seeds_and_kinds_say_what_can_be_written() {
        assert_eq!(seeds("3..5"), Ok(3..5));
        assert!(seeds("5..5").is_err() && seeds("5").is_err() && seeds("a..b").is_err());
        assert!(kind("lock").is_err_and(|message| message.contains("locks")));
    }
}
