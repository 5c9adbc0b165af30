//! The commands that may run under `QUORATE_FENCE`.
//!
//! Guarantee: no command changes a cluster in spite of a stale fence. Its [connection](super::Connection::keyspace)
//! adds the fence to each write, or the command is refused here. A new command does not compile until it is listed.

use super::{
    AccessCommand, Command, ElectionCommand, FENCE_VARIABLE, IssuerCommand, KafkaCommand, KafkaUserCommand,
    KeyspaceCommand, NodeCommand, PlacerCommand, RecoverCommand, RoleCommand, TokenCommand, UpgradeCommand,
    UserCommand, inherited_fence, runs::RunsCommand, stream::StreamCommand,
};
use crate::failure::Failure;

/// Checks a command against the fence in the environment.
///
/// # Errors
/// If there is a fence, and the command makes a change that cannot carry it.
pub fn check_fence(command: &Command) -> Result<(), Failure> {
    if inherited_fence().is_none() || !escapes_fence(command) {
        return Ok(());
    }
    let message =
        format!("{FENCE_VARIABLE} is set, and this command cannot fence its writes; nothing was changed");
    Err(Failure::usage(message)
        .next(format!("to write without the fence, begin the command with `env -u {FENCE_VARIABLE}`")))
}

fn escapes_fence(command: &Command) -> bool {
    match command {
        // A write has one fence, so the writes under an inner lock would outlive the outer lock.
        Command::Lock(_) => true,
        Command::Election(args) => matches!(args.command, ElectionCommand::Campaign(_)),
        // A job's only fence is its own token. Protections are stored with the users.
        Command::Stream(args) => {
            matches!(
                args.command,
                StreamCommand::Work(_) | StreamCommand::Protect(_) | StreamCommand::Unprotect(_)
            )
        }
        Command::Restore(args) => !args.dry_run,
        Command::Apply(args) => !args.dry_run,
        Command::LostWrites(args) => args.acknowledge.is_some(),
        Command::Mcp(args) => !args.read_only,
        Command::Migrate(_)
        | Command::Rewind(_)
        | Command::Reapply(_)
        | Command::Standby(_)
        | Command::Shard(_)
        | Command::Bench(_)
        | Command::Verify(_) => true,
        Command::Keyspace(args) => {
            !matches!(args.command, KeyspaceCommand::Show(_) | KeyspaceCommand::List(_))
        }
        Command::Node(args) => !matches!(args.command, NodeCommand::List(_) | NodeCommand::Certificate(_)),
        Command::Placer(command) => !matches!(command, PlacerCommand::Show(_)),
        Command::Recover(args) => {
            !matches!(args.command, RecoverCommand::Inspect { .. } | RecoverCommand::Plan { .. })
        }
        Command::Runs(args) => {
            !matches!(args.command, RunsCommand::List(_) | RunsCommand::Show(_) | RunsCommand::Result(_))
        }
        Command::Upgrade(args) => !matches!(args.command, UpgradeCommand::Status(_)),
        Command::User(command) => !matches!(command, UserCommand::List(_) | UserCommand::Show(_)),
        Command::Role(command) => !matches!(command, RoleCommand::List(_) | RoleCommand::Show(_)),
        Command::Token(command) => !matches!(command, TokenCommand::List(_)),
        Command::Issuer(command) => !matches!(command, IssuerCommand::List(_) | IssuerCommand::Check(_)),
        Command::Access(command) => !matches!(command, AccessCommand::Status(_) | AccessCommand::Check(_)),
        Command::Kafka(args) => !matches!(args.command, KafkaCommand::User(KafkaUserCommand::List { .. })),
        // Their writes carry the fence.
        Command::Put(_)
        | Command::Delete(_)
        | Command::Txn(_)
        | Command::Value(_)
        | Command::Import(_)
        | Command::Compact(_)
        | Command::Lease(_)
        | Command::Jobs(_)
        | Command::Delayed(_)
        | Command::Schedule(_)
        | Command::Provisional(_)
        | Command::Differences(_) => false,
        // They change no data of a cluster.
        Command::Get(_)
        | Command::List(_)
        | Command::Pipeline(_)
        | Command::Watch(_)
        | Command::Conflicts(_)
        | Command::Export(_)
        | Command::Backup(_)
        | Command::Repository(_)
        | Command::Status(_)
        | Command::Plan(_)
        | Command::Top(_)
        | Command::Audit(_)
        | Command::Events(_)
        | Command::Slow(_)
        | Command::Ledger(_)
        | Command::Probe(_)
        | Command::Defragment(_)
        | Command::Login(_)
        | Command::Logout(_)
        | Command::Whoami(_)
        | Command::Dev(_)
        | Command::Lab(_)
        | Command::Server(_)
        | Command::Chaos(_)
        | Command::Check(_)
        | Command::Explain(_)
        | Command::Version
        | Command::Completions(_) => false,
    }
}
