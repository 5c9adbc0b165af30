//! Authentication with SASL: PLAIN (RFC 4616) and SCRAM (RFC 5802). Only SCRAM's verifiers are stored, and PLAIN is
//! checked against them. As in Kafka, names and passwords are not normalized.

mod login;
#[cfg(test)]
mod tests;
mod users;
mod verifier;

pub use login::{Login, MECHANISMS};
pub use users::{Password, USER_BYTES_MAX, Users};
pub use verifier::Scram;
