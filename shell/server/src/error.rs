//! Errors that prevent a server's start or end it.

use std::{io, net::SocketAddr};

use host::{
    disk::{DataDirError, RECOVERY_FILE},
    peer::PeerError,
    tls::TlsError,
};
use storage::{IdentityError, OwnDiskError, StoreError, identity::REPLACE_THE_DISK, wal::OpenError};

use crate::config::ConfigError;

/// Reasons why a server did not start, or stopped. Each names the affected part and the next step. None loses
/// acknowledged data.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data directory belongs to another node or version, or is damaged.
    #[error("{data_dir}: {source}")]
    Identity {
        /// The directory.
        data_dir: String,
        /// The reason.
        source: IdentityError,
    },
    /// The disk is not the one that the node ran on, or the members have changed.
    #[error("{data_dir}: {source}")]
    Disk {
        /// The directory.
        data_dir: String,
        /// The reason.
        source: OwnDiskError,
    },
    /// The write-ahead log cannot be opened.
    #[error("{data_dir}: {source}")]
    Log {
        /// The directory.
        data_dir: String,
        /// The reason.
        source: OpenError,
    },
    /// The state store cannot be opened.
    #[error("{data_dir}: {source}; nothing was changed; {}", store_next_step(source))]
    Store {
        /// The directory.
        data_dir: String,
        /// The reason.
        source: StoreError,
    },
    /// The store of an earlier release cannot be converted.
    #[error("{data_dir}: {source}; {}", conversion_next_step(source))]
    Convert {
        /// The directory.
        data_dir: String,
        /// The reason.
        source: StoreError,
    },
    /// The conversion of the store would end the way back that an operator holds open.
    #[error(
        "{data_dir}: the upgrade is held by `quorate upgrade hold` or QUORATE_HOLD_UPGRADE, but this release must \
         convert the store, and releases before 0.7.0 cannot start afterwards; nothing was changed; finalize the upgrade \
         to 0.7.0 with that release and `quorate upgrade finalize`, or give up the way back with \
         `quorate upgrade convert --data-dir {data_dir}`"
    )]
    Held {
        /// The directory.
        data_dir: String,
    },
    /// The log and the state store do not match.
    #[error("{data_dir}: {source}")]
    Recover {
        /// The directory.
        data_dir: String,
        /// The reason.
        source: node::Fatal,
    },
    /// The node was removed from its cluster, or cannot join it.
    #[error(transparent)]
    Rejected(#[from] node::Mismatch),
    /// The running node has left its cluster on request. This is no failure of the process.
    #[error(transparent)]
    Left(node::Mismatch),
    /// The node has closed or opened its groups for a recovery. This is no failure: the caller starts it again.
    #[error("the node must start again for the next step of a recovery")]
    Restart,
    /// The file that keeps the node closed for a recovery cannot be read or removed.
    #[error(
        "{data_dir}: the file {RECOVERY_FILE} cannot be used: {source}; repair the disk, or begin again with `quorate recover inspect`"
    )]
    Closure {
        /// The directory.
        data_dir: String,
        /// The reason.
        source: io::Error,
    },
    /// Certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Peers cannot be reached or served.
    #[error(transparent)]
    Peers(#[from] PeerError),
    /// An address is not `host:port`, or its host name cannot be resolved.
    #[error("address {address}: {source}; give host:port, as in 127.0.0.1:7400")]
    Address {
        /// The configured address.
        address: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The port is in use, or the process may not use it.
    #[error("cannot serve HTTP on {address}: {source}; {next_step}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// Error of the operating system.
        source: io::Error,
        /// The next step.
        next_step: &'static str,
    },
    /// The operating system provides no random numbers.
    #[error("the operating system returned no random numbers: {0}")]
    Entropy(getrandom::Error),
}

impl ServerError {
    /// Whether every further start fails too, until an operator changes the configuration, the data or the binary.
    /// Addresses, mounts, disk space, certificates and the right time may all arrive later.
    pub fn is_permanent(&self) -> bool {
        match self {
            ServerError::Config(error) => error.is_permanent(),
            ServerError::Identity { source, .. } => !matches!(source, IdentityError::Disk(_)),
            ServerError::Disk { source, .. } => {
                !matches!(source, OwnDiskError::Record(storage::RecordError::Disk(_)))
            }
            ServerError::Log { source, .. } => !matches!(source, OpenError::Disk(_)),
            ServerError::Store { source, .. }
            | ServerError::Convert { source, .. }
            | ServerError::Recover { source: node::Fatal::Store(source), .. } => {
                !matches!(source, StoreError::Disk(_) | StoreError::NoRoomToConvert { .. })
            }
            ServerError::Address { source, .. } => source.kind() == io::ErrorKind::InvalidInput,
            // The peer may be the next one that is upgraded.
            ServerError::Rejected(node::Mismatch::BelowFloor { .. }) => false,
            ServerError::Held { .. }
            | ServerError::Recover { .. }
            | ServerError::Rejected(_)
            | ServerError::Left(_) => true,
            ServerError::Closure { source, .. } => source.kind() == io::ErrorKind::InvalidData,
            ServerError::DataDir(_)
            | ServerError::Restart
            | ServerError::Tls(_)
            | ServerError::Peers(_)
            | ServerError::Bind { .. }
            | ServerError::Entropy(_) => false,
        }
    }

    /// Error for a listener that could not be bound.
    pub(crate) fn bind(address: SocketAddr, source: io::Error) -> ServerError {
        let next_step = match source.kind() {
            io::ErrorKind::AddrInUse => {
                "another process listens there (ss -ltnp shows which), or another API of this node: choose another port"
            }
            io::ErrorKind::PermissionDenied => "ports below 1024 need a privilege: choose a higher one",
            io::ErrorKind::AddrNotAvailable => {
                "this machine does not have that address: choose one that it has"
            }
            _ => "check the address",
        };
        ServerError::Bind { address, source, next_step }
    }
}

fn store_next_step(error: &StoreError) -> String {
    match error {
        StoreError::UnsupportedFormat { .. } => {
            "a later release wrote the file: start that release again".into()
        }
        _ => format!("restore the file, or {REPLACE_THE_DISK}"),
    }
}

fn conversion_next_step(error: &StoreError) -> String {
    match error {
        StoreError::NoRoomToConvert { .. } => {
            "nothing was changed; free that space, or start the earlier release again".into()
        }
        StoreError::Disk(_) => {
            "no data is lost; check the disk and its free space, and start the node again".into()
        }
        _ => format!(
            "the store is not converted, so the earlier release can still read its intact data; restore the file, or \
             {REPLACE_THE_DISK}"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_a_later_release_is_not_reported_as_damaged() {
        let source = StoreError::UnsupportedFormat { file: "state.redb".into(), found: 9, supported: 2 };
        let text = ServerError::Store { data_dir: "data".into(), source }.to_string();
        assert!(text.ends_with("start that release again") && !text.contains(REPLACE_THE_DISK), "{text}");
    }

    #[test]
    fn only_damage_in_a_conversion_needs_another_disk() {
        let damage = StoreError::Corrupt { file: "state.redb".into(), reason: "a row".into() };
        let shortage = StoreError::NoRoomToConvert { required_bytes: 9, free_bytes: 2 };
        let failure = StoreError::Disk(storage::DiskError::Io("a file cannot be synced".into()));
        for (source, is_damage) in [(damage, true), (shortage, false), (failure, false)] {
            let error = ServerError::Convert { data_dir: "data".into(), source };
            let names_replacement = error.to_string().contains(REPLACE_THE_DISK);
            assert_eq!((error.is_permanent(), names_replacement), (is_damage, is_damage), "{error}");
        }
    }
}
