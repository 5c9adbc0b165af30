//! Commands in programs that concern the client's database as a whole.
//!
//! A flush must pass the keyspace's protection, and enter the audit log first. The gateway cannot foresee a script's
//! calls, so the leader refuses a program at its first flush, and the sender repeats it with [`Database::may_flush`].

use bytes::Bytes;
use types::{ErrorCode, Problem, shard::slot_of};

use super::Program;
use crate::{
    Answer, Command, Failure, Fallback, Kind, Reply, ServerCommand, View, arguments::is, describe,
    number::whole,
};

/// The database of a program, as the sender knows it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Database {
    /// The number that selects the database.
    #[prost(uint32, tag = "1")]
    pub number: u32,
    /// Whether the client uses the cluster port.
    #[prost(bool, tag = "2")]
    pub is_of_cluster: bool,
    /// Whether the gateway treats the program as a deletion of all keys.
    #[prost(bool, tag = "3")]
    pub may_flush: bool,
    /// Whether the sender has found the other databases empty, so that `FLUSHALL` equals `FLUSHDB`.
    #[prost(bool, tag = "4")]
    pub has_all_keys: bool,
}

impl Database {
    /// The reply to a script's command that needs no keys; `None` for other commands.
    pub(super) fn answer(self, command: &Command, arguments: &[Bytes]) -> Option<Answer> {
        let Kind::Server(server_command) = command.kind else { return None };
        let in_cluster = |reply: Reply| self.is_of_cluster.then_some(reply).ok_or(Failure::NO_CLUSTER);
        Some(match (server_command, &arguments[1..]) {
            (ServerCommand::Select, [number]) => self.select(number),
            (ServerCommand::Command, _) => describe(arguments),
            (ServerCommand::Cluster, [what, key]) if is(what, "keyslot") => {
                in_cluster(Reply::Int(slot_of(key).into()))
            }
            (ServerCommand::ClusterMode, _) => in_cluster(Reply::OK),
            _ => return None,
        })
    }

    fn select(self, number: &[u8]) -> Answer {
        (whole(number)? == i64::from(self.number)).then_some(Reply::OK).ok_or(Failure::known(
            "ERR quorate: a script can use only its client's database; SELECT the database before the script",
        ))
    }
}

impl Program {
    /// Whether the program may delete all keys of its keyspace.
    pub fn may_flush(&self) -> bool {
        self.database.is_some_and(|database| database.may_flush)
    }

    /// Refuses the whole script or transaction if the command is a flush that it must not make.
    pub(super) fn check_flush(&self, view: &mut View<'_>, command: &Command) -> Result<(), Failure> {
        let Kind::Server(flush @ (ServerCommand::FlushAll | ServerCommand::FlushDb)) = command.kind else {
            return Ok(());
        };
        let next_step = "send the flush as a command of its own";
        let spans = |parts: &str| {
            let message = format!("a script or transaction cannot empty several {parts}");
            Problem::not_applied(ErrorCode::InvalidArgument, message, next_step)
        };
        let problem = match self.database.unwrap_or_default() {
            _ if view.only_shard(b"").is_err() => spans("shards"),
            Database { may_flush: false, .. } => {
                Fallback::Flushes.refusal("the flush was not announced", next_step)
            }
            Database { has_all_keys: false, .. } if flush == ServerCommand::FlushAll => spans("databases"),
            _ => return Ok(()),
        };
        Err(view.refuse(problem))
    }
}
