//! Text as users write it: files in the encodings that editors save, and durations and sizes with units.
//! The server and the command line share this crate, so both accept the same spellings.

mod printable;
mod quantity;
mod text;
mod unit;

pub use printable::printable;
pub use quantity::{QuantityError, duration, size};
pub use text::{TextError, decode, read_text, read_text_leniently};
pub use unit::{CountError, SettingError, Unit, with_numbers};
