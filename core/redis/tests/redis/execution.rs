//! The choice between programs, conditional transactions and leaderless operations.

use redis::{Execution::*, Fallback, Grouping, KeyspaceSetup, ParsedCommand, find};
use types::{Contract, ErrorCode, Problem, contract::Replication};

use crate::shard::pipeline;

fn parsed(text: &str) -> Vec<ParsedCommand> {
    let commands = pipeline(text).commands.into_iter();
    commands.filter_map(|arguments| Some(ParsedCommand::new(find(&arguments[0])?, arguments))).collect()
}

#[test]
fn each_case_has_its_execution() {
    let setup = |replication| KeyspaceSetup {
        contract: Contract { replication, ..Contract::default() },
        expires_by_leases: false,
    };
    let [raft, paxos, leaderless] =
        [Replication::Raft, Replication::Paxos, Replication::Leaderless].map(setup);
    let leases = KeyspaceSetup { expires_by_leases: true, ..raft };
    for (setup, text, of_pipeline, of_transaction) in [
        (raft, "incr a; lpop q; expire a 1", (Program, 3), Program),
        (raft, "", (Program, 0), Program),
        (paxos, "", (Conditional, 0), Conditional),
        (paxos, "incr a; get b", (Conditional, 2), Conditional),
        (paxos, "incr a; get b; lpop q", (Conditional, 2), Unsupported),
        (paxos, "lpop q; lpop q", (Unsupported, 1), Unsupported),
        (paxos, "incr a; publish c m", (Conditional, 2), Conditional),
        (paxos, "dbsize; get a", (Unsupported, 1), Unsupported),
        (leaderless, "incr a; lpop q", (Leaderless, 2), Leaderless),
        (leases, "set a 1; lpop q", (Program, 2), Program),
        (leases, "get a; set a 1 ex 1", (Conditional, 2), Conditional),
        (leases, "expire a 1; lpop q", (Conditional, 1), Program),
        (leases, "lpop q; lpop q; expire a 1", (Program, 2), Program),
        (leases, "get a; lpop q; expire a 1", (Program, 1), Program),
    ] {
        let commands = parsed(text);
        let chosen = [Grouping::Pipeline, Grouping::Transaction].map(|it| setup.choose(it, &commands));
        assert_eq!(chosen, [of_pipeline, (of_transaction, commands.len())], "{text}: {setup:?}");
    }
}

#[test]
fn fallbacks_keep_their_codes_between_nodes() {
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
