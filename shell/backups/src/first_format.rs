//! The limits of format 1. A shard is sent in that format only if the format can hold all of its data.

use std::collections::BTreeSet;

use backup::{Kind, Section};
use node::backup::ShardView;
use types::{ErrorCode, Problem, contract::Replication};

use crate::{
    export::ExportError,
    state::{leaderless, paxos, provisional, redis, streams},
};

/// Rejects a backup in format 1 that would lack data of the shard.
///
/// # Errors
/// `INVALID_ARGUMENT`, which names the first such data.
pub fn check_first_format(view: &ShardView) -> Result<(), ExportError> {
    let refuse = &mut |section: Section| match section.kind() {
        Kind::Streams | Kind::Groups => Err(beyond_first_format("streams or consumer groups")),
        Kind::Decisions | Kind::Reservations | Kind::Pending => {
            Err(beyond_first_format("provisional writes or reservations"))
        }
        Kind::Superseded => Err(beyond_first_format("a list of superseded writes")),
        Kind::Once => Err(beyond_first_format("idempotency keys of Paxos keys")),
        // The other sections have counters, or describe the data above.
        _ => Ok(()),
    };
    match view.contract.replication {
        Replication::Raft => {
            redis::check_first_format(view)?;
            streams::export(view, &BTreeSet::new(), refuse)?;
            provisional::export(view, refuse)
        }
        Replication::Leaderless => leaderless::export_superseded(view, refuse),
        Replication::Paxos => paxos::export_idempotency(view, refuse),
    }
}

pub(crate) fn beyond_first_format(data: &str) -> ExportError {
    ExportError::Failed(Problem::not_applied(
        ErrorCode::InvalidArgument,
        format!("the shard has {data}, which a backup of format 1 cannot hold"),
        "request format=2, or use `quorate backup` of release 0.3.0 or later",
    ))
}
