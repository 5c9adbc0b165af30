//! The parts of TLS that Quorate's nodes, commands and client share, so that all accept the same certificates and keys,
//! and explain a refusal in the same words.

mod advice;
mod pem;
mod trust;

pub use advice::{cause, describe, explain};
pub use pem::{Unusable, certificates, pair, signing_key};
pub use trust::{Trust, provider};
