//! Requests and responses, except those of consumer groups. Tagged fields that only brokers use are left out.

mod cluster;
mod configs;
mod inspection;
mod quorum;
mod quotas;
mod records;
mod security;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;

pub use cluster::*;
pub use configs::*;
pub use inspection::*;
pub use quorum::*;
pub use quotas::*;
pub use records::*;
pub use security::*;
pub use topics::*;
pub use transactions::*;
