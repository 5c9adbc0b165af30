//! The enums of commands and queries, and one `match` for each thing that is done with them. The arms call `keys` or a
//! feature, and no file here has a helper that a feature needs.
//!
//! A new command needs its folder in `features`, a number in `rows/kind.rs`, its variant in `command`, and an arm in
//! `codec`, `validate`, `placement`, `footprint` and `run`. The compiler asks for each arm but that of the decoder.

pub(crate) mod answer;
pub mod codec;
pub(crate) mod command;
pub mod entry;
mod entry_messages;
pub(crate) mod fingerprint;
mod footprint;
pub(crate) mod limits;
pub(crate) mod merged;
mod placement;
pub(crate) mod query;
pub(crate) mod run;
mod validate;
