//! The real disk behind [`storage::Files`]: one data directory, locked by one process.

mod direct;
mod lock;
pub(crate) mod patience;
mod private;
#[cfg(target_os = "linux")]
mod read_ahead;
mod read_only;
mod real_files;
pub mod requests;
mod shortage;
mod space;
#[cfg(test)]
mod tests;
pub(crate) mod writeback;

pub use lock::{DataDir, DataDirError};
pub use read_only::ReadOnlyDir;
pub use real_files::RealFiles;

/// Name of the copy of the token with which the node joined.
pub const JOIN_TOKEN_FILE: &str = "join.token";
/// Name of the file with that token's authorities.
pub const PEER_AUTHORITY_FILE: &str = "peer-ca.pem";
/// Name of the file with that token's certificate.
pub const PEER_CERTIFICATE_FILE: &str = "peer.pem";
/// Name of the file with that token's key.
pub const PEER_KEY_FILE: &str = "peer.key";
/// Name of the file with the last proof that the node's users were current.
pub const ACCESS_PROOF_FILE: &str = "access.proof";
/// Name of the file with the node's timeline.
pub const EVENTS_FILE: &str = "EVENTS";
/// Name of the file with which `quorate access recover` requests a token.
pub const ROOT_REQUEST_FILE: &str = "root-request";
/// Name of the file with the node's answer to that request.
pub const ROOT_ANSWER_FILE: &str = "root-answer";
/// Name of the file with which `quorate recover run` gives an order.
pub const RECOVER_REQUEST_FILE: &str = "recover-request";
/// Name of the file with the node's answer to that order.
pub const RECOVER_ANSWER_FILE: &str = "recover-answer";
/// Name of the file that keeps the node's groups closed during a recovery.
pub const RECOVERY_FILE: &str = "RECOVERY";
/// Name of the file that exists while the node may have audit records that are not appended.
pub const AUDIT_MARKER_FILE: &str = "audit.open";
