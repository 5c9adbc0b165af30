//! The choice between programs, conditional transactions and leaderless operations.

use redis::{Command, Execution::*, Fallback, Grouping, KeyspaceSetup, ParsedCommand, find};
use types::{Contract, ErrorCode, Problem, contract::Replication};

use crate::shard::pipeline;

/// Parses commands. A name in upper case stands for a command of version 9.
fn parsed(text: &str) -> Vec<ParsedCommand> {
    let commands = pipeline(text).commands.into_iter().filter_map(|arguments| {
        let command = *find(&arguments[0])?;
        let since = if arguments[0][0].is_ascii_uppercase() { 9 } else { command.since };
        Some(ParsedCommand::new(Box::leak(Box::new(Command { since, ..command })), arguments))
    });
    commands.collect()
}

#[test]
fn each_case_has_its_execution() {
    let setup = |replication, cluster_version| KeyspaceSetup {
        contract: Contract { replication, ..Contract::default() },
        cluster_version,
        expires_by_leases: false,
    };
    let [old, raft, newer] = [7, 8, 9].map(|version| setup(Replication::Raft, version));
    let [paxos, leaderless] = [Replication::Paxos, Replication::Leaderless].map(|kind| setup(kind, 8));
    let leases = KeyspaceSetup { expires_by_leases: true, ..raft };
    for (setup, text, of_pipeline, of_transaction) in [
        (raft, "incr a; lpop q; expire a 1", (Program, 3), Program),
        (raft, "", (Program, 0), Program),
        (old, "", (Conditional, 0), Conditional),
        (old, "incr a; get b", (Conditional, 2), Conditional),
        (old, "incr a; get b; lpop q", (Conditional, 2), Unsupported),
        (old, "lpop q; lpop q", (Unsupported, 1), Unsupported),
        (paxos, "incr a; publish c m", (Conditional, 2), Conditional),
        (paxos, "dbsize; get a", (Unsupported, 1), Unsupported),
        (leaderless, "incr a; lpop q", (Leaderless, 2), Leaderless),
        (leases, "set a 1; lpop q", (Program, 2), Program),
        (leases, "get a; set a 1 ex 1", (Conditional, 2), Conditional),
        (leases, "expire a 1; lpop q", (Conditional, 1), Program),
        (leases, "lpop q; lpop q; expire a 1", (Program, 2), Program),
        (leases, "get a; lpop q; expire a 1", (Program, 1), Program),
        (raft, "get a; INCR a", (Conditional, 2), Conditional),
        (raft, "INCR a; lpop q", (Conditional, 1), Unsupported),
        (raft, "lpop q; LPOP q", (Program, 1), Unsupported),
        (raft, "LPOP q; lpop q", (Unsupported, 1), Unsupported),
        (newer, "INCR a; LPOP q", (Program, 2), Program),
    ] {
        let commands = parsed(text);
        let chosen = [Grouping::Pipeline, Grouping::Transaction].map(|it| setup.choose(it, &commands));
        assert_eq!(chosen, [of_pipeline, (of_transaction, commands.len())], "{text}: {setup:?}");
    }
}

#[test]
fn fallbacks_keep_the_codes_of_release_0_3_0() {
    for (reason, code) in [
        (Fallback::BeyondLimit, ErrorCode::InvalidArgument),
        (Fallback::NeedsProgram, ErrorCode::UnsupportedVersion),
    ] {
        let released = Problem::not_applied(code, "refused", "retry");
        assert_eq!((Fallback::of(&released), reason.refusal("refused", "retry")), (Some(reason), released));
        assert_eq!(Fallback::of(&Problem::unknown(code, "lost", "read")), None);
    }
    assert_eq!(Fallback::of(&Problem::not_applied(ErrorCode::Conflict, "changed", "retry")), None);
}

#[test]
fn a_sort_gets_the_time_of_long_programs() {
    for (name, is_long) in [("SORT", true), ("sort_ro", true), ("GET", false)] {
        let program =
            redis::Program { commands: vec![vec![name.into(), "key".into()]], ..Default::default() };
        assert_eq!(program.may_take_long(), is_long, "{name}");
    }
}
