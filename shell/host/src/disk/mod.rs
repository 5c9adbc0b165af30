//! The real disk behind [`storage::Files`]: one data directory, locked by one process.

mod direct;
mod lock;
pub(crate) mod patience;
mod private;
mod real_files;
mod shortage;
#[cfg(test)]
mod tests;

pub use lock::{DataDir, DataDirError};
pub use real_files::RealFiles;

/// Name of the copy of the token with which the node joined.
pub const JOIN_TOKEN_FILE: &str = "join.token";
/// Name of the file with that token's authorities.
pub const PEER_AUTHORITY_FILE: &str = "peer-ca.pem";
/// Name of the file with that token's certificate.
pub const PEER_CERTIFICATE_FILE: &str = "peer.pem";
/// Name of the file with that token's key.
pub const PEER_KEY_FILE: &str = "peer.key";
