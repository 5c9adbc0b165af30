//! The peer protocol as values: messages ([`message`]), the handshake that opens a connection ([`hello`]), and the
//! frames that carry messages after it ([`frame`]). Nothing here uses a socket.
//!
//! Guarantees: invalid bytes from a peer cause errors, never panics. Nothing is allocated from a length field
//! before that length was checked against a stated limit. A frame that was damaged on the way is rejected by its
//! checksum before any of it is interpreted.
//!
//! Layouts and the rules for new versions: `core/wire/FORMAT.md`.

pub mod decoder;
pub mod features;
pub mod frame;
pub mod hello;
pub mod joining;
pub mod leaders;
pub mod message;
mod paxos;
pub mod phases;
pub mod reports;
mod scan;

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

pub use decoder::{Decoder, FrameError};
pub use features::Features;
pub use frame::{EncodedFrame, FrameBuilder, MessageTooLarge, Push, encode_frame};
pub use hello::{Hello, HelloError, Introduction, Session, negotiate};
pub use message::{PeerBody, PeerMessage};
