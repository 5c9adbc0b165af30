//! A stream's records as lines: `quorate stream put` and `quorate stream read`.

pub mod args;
mod json_lines;
mod lines;
mod pipe;
mod print;
pub mod put;
pub mod read;
