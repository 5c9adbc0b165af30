//! Options of a client's request.

use keyspace::Fence;
use types::{
    ErrorCode, Hlc, LeaseId, Problem, SessionToken, SpanIds,
    contract::{Ack, Copies, Read, Reconcile},
};

use super::cuts::{CutOption, StepKind};

/// Options of a request. Unset options default to the keyspace's contract.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Level of acknowledgement of a write.
    pub ack: Option<Ack>,
    /// Consistency level of a read.
    pub read: Option<Read>,
    /// Number of copies that a read merges, in a leaderless keyspace.
    pub copies: Option<Copies>,
    /// The only shard that a range or a count reads, or to which a command, query or fetch of streams goes as it is.
    /// With it, a read of leases omits the keys in other shards.
    /// Other requests ignore it.
    pub shard: Option<u32>,
    /// Whether a query of streams may have an [answer](stream::Answer::Partial) without the partitions that
    /// stopped shards have or hold. A command with this option is refused instead of waiting for such a partition or key.
    pub allows_partial: bool,
    /// Token of the session: the state that its client has seen.
    pub session: SessionToken,
    /// Name of the client, for the list of lost writes; at most [`CLIENT_BYTES_MAX`] bytes.
    pub client: String,
    /// Name of the request, likewise.
    pub request_id: String,
    /// Fencing condition: the write is carried out only while this fence belongs to the lock's current holder.
    pub fence: Option<Fence>,
    /// Whether the request is a [`crate::leave`] or a [`crate::proclaim`], whose key has a client's name of a lock.
    pub key_names_lock: bool,
    /// Whether the client's API can deliver a degraded response. Without it, the request counts as naming the guarantee
    /// of the contract.
    pub may_degrade: bool,
    /// The rule for this write if it becomes provisional: `refuse` or `hold`.
    pub reconcile: Option<Reconcile>,
    /// Other leases of the shard that [share](crate::shared_keep_alives) this keep-alive. Other requests ignore them.
    pub also_renew: Vec<LeaseId>,
    /// Whether a query of [`redis::reading`] is refused with `UNSUPPORTED_VERSION` if one of its keys has a deadline or
    /// pages. Only a program reads such keys correctly.
    pub refuses_records: bool,
    /// The request's span at the client's node, if that node exports it.
    pub span: Option<Box<SpanIds>>,
    /// Whether the request may span shards. Its admission clears this unless it is a command that does so.
    pub may_cross: bool,
    /// Whether a step of an attempt gives way to older requests, since the attempt may hold keys in other shards.
    pub gives_way: bool,
    /// Whether a write gets the consumers' margins of the disk and its quota, although it consumes no record itself.
    /// Workers of durable functions set it, and the steps of a transaction inherit it from the whole.
    pub consumes: bool,
    /// The pause that a strong query begins or ends.
    pub pause: Option<Pause>,
    /// The role of a query in a cut.
    pub cut: Option<Box<CutOption>>,
}

/// A leader's pause of the writes that would change the answer to a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// The age and the name of the pause. Older writes pass it.
    pub age: Hlc,
    /// Its length in milliseconds. With 0, the query's answer ends the pause.
    pub ms: u32,
}

/// Longest name of a client or a request, in bytes. The names are stored in the entry of every write that is
/// acknowledged early.
pub const CLIENT_BYTES_MAX: usize = 64;

impl Options {
    /// The step of a cut that a query carries.
    pub(crate) fn cut_step(&self) -> Option<&StepKind> {
        match self.cut.as_deref()? {
            CutOption::Step(step) => Some(&step.0),
            CutOption::List(_) => None,
        }
    }

    /// Validates the options.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, for options that no keyspace supports.
    pub fn validate(&self) -> Result<(), Problem> {
        self.session.validate()?;
        self.read.map_or(Ok(()), Read::validate)?;
        if let Some(rule @ (Reconcile::Apply | Reconcile::Merge)) = self.reconcile {
            let message =
                format!("a request cannot name reconcile = {rule}: only the contract allows overwriting");
            return Err(Problem::not_applied(
                ErrorCode::InvalidArgument,
                message,
                "use refuse or hold, or omit reconcile",
            ));
        }
        if self.client.len().max(self.request_id.len()) <= CLIENT_BYTES_MAX {
            return Ok(());
        }
        Err(Problem::not_applied(
            ErrorCode::InvalidArgument,
            format!("the name of a client or request is longer than {CLIENT_BYTES_MAX} bytes"),
            "use a shorter name, such as a UUID",
        ))
    }
}
