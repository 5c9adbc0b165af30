//! Lua 5.1 scripts of the Redis API.
//!
//! A script reaches nothing but its arguments and the commands that its caller provides, and leaves nothing behind for
//! the next script. A script that exceeds one of its [`Limits`] is stopped, and cannot catch that error.

mod arguments;
mod budget;
mod commands;
mod engine;
mod errors;
mod functions;
mod libraries;
mod number;
mod replies;
mod sandbox;
mod source;

pub use budget::Limits;
pub use engine::Engine;
pub use functions::load_library;
pub use source::{check, sha1};

/// Maximum nesting of tables in replies, JSON and MessagePack, and of the choices in a pattern. It bounds the use of
/// the thread's stack.
const DEPTH_MAX: usize = 200;
