//! Refusals that no permission lifts: the cluster's own records, the system keyspace, and protections.

use access::{Action, Need, Protected, Record};
use keyspace::{Command, KeyRange, Keys, Query, Txn, TxnOp};
use node::{CatalogOp, Op, Request, catalog::ReshardOp};
use stream::{Change, Cleanup, Contract};
use types::{AUDIT_STREAM, ErrorCode, Problem, SYSTEM_KEYSPACE};

use super::{
    calls::{command_of, stream_change_of},
    needs::RESTORE_FACT,
};

/// The permission for a request to the system keyspace, which nothing replaces; `None` for other requests.
///
/// # Errors
/// If no client may make the request.
pub(super) fn screen(request: &Request) -> Result<Option<Need<'static>>, Problem> {
    let is_audit = |stream: &str| stream == AUDIT_STREAM;
    let reads_audit = match &request.op {
        Op::Catalog(CatalogOp::Fact(_)) => {
            return match request.keyspace.strip_prefix(RESTORE_FACT) {
                Some(keyspace) if keyspace != SYSTEM_KEYSPACE => Ok(None),
                _ => Err(Problem::not_applied(
                    ErrorCode::PermissionDenied,
                    format!(
                        "the record {:?} is the cluster's own, and no client may use it",
                        request.keyspace
                    ),
                    "use `quorate user` and `quorate role` for users and roles",
                )),
            };
        }
        op if op.step().is_some() => {
            let message = "only nodes send the steps of a transaction";
            return Err(Problem::not_applied(
                ErrorCode::PermissionDenied,
                message,
                "send the whole transaction",
            ));
        }
        _ if request.keyspace != SYSTEM_KEYSPACE => return Ok(None),
        Op::Catalog(CatalogOp::Show) | Op::Query(Query::Stream(stream::Query::Version)) => true,
        Op::Query(Query::Stream(stream::Query::Stream { stream })) => is_audit(stream),
        Op::Query(Query::Stream(stream::Query::Seek { at, .. } | stream::Query::EpochEnd { at, .. })) => {
            is_audit(&at.stream)
        }
        Op::Fetch(fetch) => fetch.parts.iter().all(|part| is_audit(&part.at.stream)),
        op => match stream_change_of(op) {
            Some(Change::Alter { stream, .. }) if is_audit(stream) => return Ok(Some(Need::Root)),
            _ => false,
        },
    };
    if reads_audit { Ok(Some(Need::Cluster(Action::Audit))) } else { Err(system_keyspace()) }
}

/// Error for a use of the system keyspace.
pub(super) fn system_keyspace() -> Problem {
    Problem::not_applied(
        ErrorCode::PermissionDenied,
        format!(
            "the keyspace {SYSTEM_KEYSPACE:?} is the cluster's own: clients can only read its stream \
             {AUDIT_STREAM:?}, and root can change that stream's retention"
        ),
        "read the audit log with `quorate audit`, and use another keyspace for data",
    )
}

/// Whether two contracts differ at most in their retention.
pub(super) fn differ_only_in_retention(before: &Contract, after: &Contract) -> bool {
    let (retention_s, retention_bytes) = (after.retention_s, after.retention_bytes);
    Contract { retention_s, retention_bytes, ..before.clone() } == *after
}

/// Whether a stream's new contract may remove a record that its old contract keeps.
pub(super) fn removes_sooner(before: &Contract, after: &Contract) -> bool {
    let is_lower =
        |before: Option<u64>, after: Option<u64>| after.unwrap_or(u64::MAX) < before.unwrap_or(u64::MAX);
    let drops_group = before.groups.iter().any(|group| !after.names_group(group));
    after.cleanup.iter().any(|cleanup| {
        !before.cleanup.contains(cleanup)
            || match cleanup {
                Cleanup::Delete => {
                    is_lower(before.retention_s, after.retention_s)
                        || is_lower(before.retention_bytes, after.retention_bytes)
                        || drops_group && before.keeps_unfinished()
                }
                Cleanup::Compact => after.tombstone_retention_s < before.tombstone_retention_s,
                Cleanup::Consumed => drops_group,
            }
    })
}

/// The data that a request removes as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal<'a> {
    /// The keyspace with its streams.
    Keyspace,
    /// All keys.
    Keys,
    /// A stream, or some of its records.
    Stream(&'a str),
}

/// The removal by an operation. A changed retention does not count, since it depends on the current contract.
pub(super) fn removal(op: &Op) -> Option<Removal<'_>> {
    // A switch erases the old shards, and the client decides what the new shards have.
    if let Op::Catalog(
        CatalogOp::Delete { .. }
        | CatalogOp::Reshard(ReshardOp::Start(_) | ReshardOp::Begin(_) | ReshardOp::Switch { .. }),
    ) = op
    {
        return Some(Removal::Keyspace);
    }
    if matches!(op, Op::Redis(op) if op.may_flush()) {
        return Some(Removal::Keys);
    }
    match command_of(op)? {
        Command::Txn(txn) | Command::StreamTxn { txn, .. } => deletes_all_keys(txn).then_some(Removal::Keys),
        Command::Stream(command) => match &command.change {
            Change::Delete { stream, .. } => Some(Removal::Stream(stream)),
            Change::Trim { at, .. } => Some(Removal::Stream(&at.stream)),
            Change::Restore { step: stream::RestoreStep::Stream { stream, replaces: true }, .. } => {
                Some(Removal::Stream(&stream.name))
            }
            _ => None,
        },
        _ => None,
    }
}

pub(super) fn deletes_all_keys(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.otherwise).any(|op| match op {
        TxnOp::Delete { keys: Keys::Range(range), .. } => is_everything(range),
        TxnOp::Txn(txn) => deletes_all_keys(txn),
        _ => false,
    })
}

/// Clients write "all keys" with an empty start or a zero byte, and with no end or the byte `0xff`.
fn is_everything(range: &KeyRange) -> bool {
    matches!(range.start[..], [] | [0]) && range.end.as_ref().is_none_or(|end| end.starts_with(&[0xff]))
}

/// The protection that forbids a removal in a keyspace.
pub(super) fn protection<'a>(
    record: &'a Record,
    keyspace: &str,
    removal: Removal<'_>,
) -> Option<&'a Protected> {
    record.protected.iter().filter(|protected| protected.keyspace == keyspace).find(|protected| {
        match (protected.stream.as_deref(), removal) {
            (None, _) | (Some(_), Removal::Keyspace) => true,
            (Some(_), Removal::Keys) => false,
            (Some(protected), Removal::Stream(stream)) => protected == stream,
        }
    })
}

/// Error for a removal that this protection forbids.
pub(super) fn protected(protection: &Protected) -> Problem {
    let keyspace = &protection.keyspace;
    let (subject, command) = match &protection.stream {
        None => (format!("the keyspace {keyspace:?}"), format!("quorate keyspace unprotect {keyspace}")),
        Some(stream) => (
            format!("the stream {stream:?} in the keyspace {keyspace:?}"),
            format!("quorate stream unprotect {stream} --keyspace {keyspace}"),
        ),
    };
    Problem::not_applied(
        ErrorCode::Protected,
        format!("{subject} is protected, so it cannot be deleted, emptied, trimmed or replaced"),
        format!("if the data should be removed, lift the protection first: {command}"),
    )
}
