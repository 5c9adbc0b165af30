//! Numbered faults: each has a number and a random generator of its own, so that leaving one out does not affect
//! the others. They come at the same time, of the same kind and with the same random choices as before. So a
//! failing run can be repeated with fewer of its faults ([`crate::Options::skip_faults`]).

use std::{fmt, ops::RangeInclusive, str::FromStr};

use scenario::Fault;
use serde::Serialize;

/// A fault that happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct InjectedFault {
    /// Number of the fault among all drawn faults, including those that were impossible.
    pub number: u64,
    /// Virtual time in microseconds.
    pub at_us: u64,
    /// Kind of the fault.
    pub kind: Fault,
}

/// A set of fault numbers, written as `3,7-20,31-`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultNumbers(Vec<RangeInclusive<u64>>);

impl FaultNumbers {
    /// Whether the set contains a number.
    pub fn contains(&self, number: u64) -> bool {
        self.0.iter().any(|range| range.contains(&number))
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the set of all numbers except these, which must be in ascending order.
    pub fn all_but(kept: &[u64]) -> FaultNumbers {
        let mut ranges = Vec::new();
        let mut next = 0;
        for number in kept {
            if next < *number {
                ranges.push(next..=number - 1);
            }
            next = number + 1;
        }
        ranges.push(next..=u64::MAX);
        FaultNumbers(ranges)
    }
}

impl fmt::Display for FaultNumbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, range) in self.0.iter().enumerate() {
            let comma = if number > 0 { "," } else { "" };
            match (*range.start(), *range.end()) {
                (from, to) if from == to => write!(f, "{comma}{from}")?,
                (from, u64::MAX) => write!(f, "{comma}{from}-")?,
                (from, to) => write!(f, "{comma}{from}-{to}")?,
            }
        }
        Ok(())
    }
}

impl FromStr for FaultNumbers {
    type Err = String;

    fn from_str(text: &str) -> Result<FaultNumbers, String> {
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text:?}: {error}"));
        let range = |part: &str| {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            let range = number(from)?..=if to.is_empty() { u64::MAX } else { number(to)? };
            if range.is_empty() {
                Err(format!("{part:?} goes down: write the smaller number first"))
            } else {
                Ok(range)
            }
        };
        text.split(',').map(range).collect::<Result<_, _>>().map(FaultNumbers)
    }
}

#[cfg(test)]
mod tests {
    use super::FaultNumbers;

    #[test]
    fn numbers_are_written_as_they_are_read() {
        for text in ["3", "3,7-20", "0-4,6-8,10-"] {
            assert_eq!(text.parse::<FaultNumbers>().expect("it is a list").to_string(), text);
        }
        for text in ["", "3,", "7-3", "x", "-"] {
            assert!(text.parse::<FaultNumbers>().is_err(), "{text:?}");
        }
        let others = FaultNumbers::all_but(&[0, 5, 6, 9]);
        assert_eq!(others.to_string(), "1-4,7-8,10-");
        assert!(others.contains(8) && !others.contains(9) && others.contains(1_000));
        assert_eq!(FaultNumbers::all_but(&[]).to_string(), "0-");
    }
}
