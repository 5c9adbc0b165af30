//! Names of backups and pieces.
//!
//! Guarantee: a name has a fixed shape without separators, so no manifest can name a path outside its repository.

use std::{fmt, str::FromStr};

use ring::rand::{SecureRandom, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::{Error, ErrorKind};

/// Shape of an ID, in which `0` is a decimal digit and `x` a hexadecimal digit.
const ID_SHAPE: &str = "00000000T000000.000Z-xxxxxxxx";
/// Length of the time at the start of an ID.
const TIME_BYTES: usize = 20;
/// The last millisecond of the year 9999.
const WALL_MS_MAX: u64 = 253_402_300_799_999;

/// Name of a backup: its start in UTC, and a random part. IDs sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct BackupId(String);

impl BackupId {
    pub(crate) fn new(wall_ms: u64) -> BackupId {
        let mut random = [0; 4];
        SystemRandom::new().fill(&mut random).expect("the system has random numbers");
        BackupId(format!("{}-{}", compact_time(wall_ms), hex(&random)))
    }

    /// The backup that wrote a piece or a temporary file, whose names begin with its ID.
    pub(crate) fn owning(name: &str) -> Option<BackupId> {
        name.get(..ID_SHAPE.len())?.parse().ok()
    }

    pub(crate) fn is_at_or_before(&self, wall_ms: u64) -> bool {
        self.0[..TIME_BYTES] <= *compact_time(wall_ms).as_str()
    }

    /// The start of the backup, as in RFC 3339.
    pub fn time(&self) -> String {
        let id = &self.0;
        format!("{}-{}-{}:{}:{}", &id[..4], &id[4..6], &id[6..11], &id[11..13], &id[13..TIME_BYTES])
    }
}

impl FromStr for BackupId {
    type Err = Error;

    fn from_str(text: &str) -> Result<BackupId, Error> {
        let fits = |(byte, shape): (u8, u8)| match shape {
            b'0' => byte.is_ascii_digit(),
            b'x' => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
            _ => byte == shape,
        };
        if text.len() == ID_SHAPE.len() && text.bytes().zip(ID_SHAPE.bytes()).all(fits) {
            return Ok(BackupId(text.to_owned()));
        }
        let message = "the ID of a backup looks like 20260131T120000.000Z-0a1b2c3d";
        Err(Error::new(ErrorKind::Usage, message, "`quorate repository list` shows the IDs"))
    }
}

impl TryFrom<String> for BackupId {
    type Error = Error;

    fn try_from(text: String) -> Result<BackupId, Error> {
        text.parse()
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

/// Name of a piece: the ID of the backup that wrote it, and a number. A name is never used twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct PieceName(String);

impl PieceName {
    pub fn new(owner: &BackupId, number: usize) -> PieceName {
        PieceName(format!("{owner}-{number}"))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for PieceName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<PieceName, &'static str> {
        let number = BackupId::owning(&text).and_then(|_| text[ID_SHAPE.len()..].strip_prefix('-'));
        let is_number =
            |text: &str| (1..=20).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
        if number.is_some_and(is_number) { Ok(PieceName(text)) } else { Err("a piece has an invalid name") }
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
}

/// A time in the basic format of ISO 8601.
fn compact_time(wall_ms: u64) -> String {
    let wall_ms = wall_ms.min(WALL_MS_MAX);
    let (mut days, ms) = (wall_ms / 86_400_000, wall_ms % 86_400_000);
    let (mut year, mut month) = (1970_u64, 1);
    loop {
        let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let month_days = match month {
            2 => 28 + u64::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if days < month_days {
            break;
        }
        days -= month_days;
        (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
    }
    let (day, hour, minute, second) = (days + 1, ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
    format!("{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}.{:03}Z", ms % 1_000)
}
