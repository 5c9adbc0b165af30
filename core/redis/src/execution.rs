//! Chooses the way in which commands on keys run.

use types::{Contract, ErrorCode, Problem, contract::Replication};

use crate::ParsedCommand;

/// A way to run commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Execution {
    /// As programs, on the rows of a Raft shard.
    Program,
    /// As a conditional transaction: on Paxos, or to grant a lease.
    Conditional,
    /// As separate operations of a leaderless keyspace.
    Leaderless,
    /// In no way. The node refuses such a program with the reason.
    Unsupported,
}

/// The relation of commands that arrive together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// They run in order, possibly in different ways.
    Pipeline,
    /// They run at one moment, or not at all.
    Transaction,
}

/// A node's knowledge of a keyspace, and its settings.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceSetup {
    /// The keyspace's contract.
    pub contract: Contract,
    /// Whether commands give keys a lease instead of a deadline. A program grants no lease.
    pub expires_by_leases: bool,
}

impl KeyspaceSetup {
    /// Whether the keyspace runs programs, so that its keys may have deadlines and pages.
    pub fn has_programs(&self) -> bool {
        self.contract.replication == Replication::Raft
    }

    /// Whether a conditional transaction gives keys deadlines, rather than granted leases.
    pub fn commits_deadlines(&self) -> bool {
        self.has_programs() && !self.expires_by_leases
    }

    /// The way of the leading commands, and their number: all of a transaction, and at least one of a pipeline.
    pub fn choose(&self, grouping: Grouping, commands: &[ParsedCommand]) -> (Execution, usize) {
        let grants_leases = self.expires_by_leases && !commands.iter().any(ParsedCommand::has_large_value);
        let needs_lease = |one: &ParsedCommand| grants_leases && one.command.sets_expiry && one.decides();
        let prefers_program = |part: &[ParsedCommand]| self.has_programs() && !part.iter().any(needs_lease);
        if self.contract.replication == Replication::Leaderless {
            return (Execution::Leaderless, commands.len());
        }
        if prefers_program(commands) {
            return (Execution::Program, commands.len());
        }
        let stay_together = |one: &ParsedCommand, next: &ParsedCommand| {
            grouping == Grouping::Transaction
                || !one.needs_program() && !next.needs_program()
                || self.has_programs() && one.needs_program() && next.needs_program()
        };
        let part = commands.chunk_by(stay_together).next().unwrap_or(commands);
        let execution = if !prefers_program(part) && !part.iter().any(ParsedCommand::needs_program) {
            Execution::Conditional
        } else if self.has_programs() {
            Execution::Program
        } else {
            Execution::Unsupported
        };
        (execution, part.len())
    }
}

/// The reason to run refused commands in another way. Between nodes it is an error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// The commands exceed a limit. A conditional transaction has other limits than a program.
    BeyondLimit,
    /// Only a program can read a key: it has pages, or the sender takes its keyspace for one without programs.
    NeedsProgram,
    /// The program would delete all keys, and must come again with [`crate::Database::may_flush`].
    Flushes,
}

impl Fallback {
    /// A refusal with this reason.
    pub fn refusal(self, message: impl Into<String>, next_step: impl Into<String>) -> Problem {
        Problem::not_applied(self.code(), message, next_step)
    }

    /// The reason of a refusal. Commands that may have had an effect never run again.
    pub fn of(problem: &Problem) -> Option<Fallback> {
        let mut reasons = [Fallback::BeyondLimit, Fallback::NeedsProgram, Fallback::Flushes].into_iter();
        reasons.find(|reason| reason.code() == problem.code && problem.retry_safe())
    }

    fn code(self) -> ErrorCode {
        match self {
            Fallback::BeyondLimit => ErrorCode::InvalidArgument,
            Fallback::NeedsProgram => ErrorCode::UnsupportedVersion,
            Fallback::Flushes => ErrorCode::Protected,
        }
    }
}
