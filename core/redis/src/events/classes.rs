//! The setting `notify-keyspace-events`.

use std::fmt::{self, Write};

use crate::Failure;

/// The letters in the order of their bits, in which Redis also prints them.
const LETTERS: &[u8] = b"g$lshzxetdnKE";
/// The bits for which `A` stands.
const ALL: u16 = (1 << 10) - 1;
/// The bits of `K` and `E`.
const CHANNELS: u16 = 0b11 << 11;

const INVALID: Failure = Failure::known(
    "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. \
     Use 'Ag$lshzxeKEtmdn'.",
);
const NO_MISSES: Failure = Failure::known(
    "ERR quorate: not carried out: notifications report only committed changes, so a missed key has no event; omit \
     the class m",
);

/// The selected classes of events, and kinds of channels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventClasses(u16);

fn bit(letter: u8) -> Option<u16> {
    LETTERS.iter().position(|known| *known == letter).map(|at| 1 << at)
}

impl EventClasses {
    /// Reads Redis' letters.
    ///
    /// # Errors
    /// If a letter is unknown, or `m`.
    pub fn parse(text: &[u8]) -> Result<EventClasses, Failure> {
        let add = |bits: u16, letter: &u8| match letter {
            b'A' => Ok(bits | ALL),
            b'm' => Err(NO_MISSES),
            _ => bit(*letter).map(|bit| bits | bit).ok_or(INVALID),
        };
        text.iter().try_fold(0, add).map(EventClasses)
    }

    /// Whether any event is published.
    #[inline]
    pub fn is_on(self) -> bool {
        self.0 & CHANNELS != 0 && self.0 & !CHANNELS != 0
    }

    /// Whether notifications are on, and have this letter.
    pub fn selects(self, letter: u8) -> bool {
        self.is_on() && bit(letter).is_some_and(|bit| self.0 & bit != 0)
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bits = self.0;
        if bits & ALL == ALL {
            f.write_char('A')?;
            bits &= !ALL;
        }
        let mut letters = LETTERS.iter().enumerate().filter(|(at, _)| bits & (1 << at) != 0);
        letters.try_for_each(|(_, letter)| f.write_char(char::from(*letter)))
    }
}
