//! Commands that are newer than the cluster. Lists stand for them, in a cluster at version 7.

use redis::{COMMANDS, Program};
use types::{ErrorCode, versions::RELEASES};

use crate::shard::{Shard, pipeline, script, transaction};

#[test]
fn released_versions_keep_their_commands() {
    let released = COMMANDS.iter().filter(|command| command.since <= RELEASES.last().unwrap().version);
    assert_eq!(released.count(), 231, "a new command needs `.since(feature)` with a new cluster version");
}

#[test]
fn one_newer_or_unknown_command_refuses_the_program() {
    for program in [pipeline, transaction] {
        assert_eq!(program("set a 1; get").check_commands(7), Ok(()));
        assert_eq!(program("set a 1; RPUSH q x").check_commands(8), Ok(()));
        for (text, reason) in [
            ("set a 1; RPUSH q x", "rpush needs cluster version 8"),
            ("set a 1; later a", "lacks the command later"),
        ] {
            let refusal = program(text).check_commands(7).unwrap_err();
            assert!(refusal.code == ErrorCode::UnsupportedVersion && refusal.retry_safe());
            assert!(refusal.message.contains(reason), "{refusal:?}");
        }
    }
}

#[test]
fn a_script_that_calls_a_newer_command_has_no_effect() {
    let (mut shard, alone) = (Shard::new(), script("incr a; rpush q x"));
    shard.cluster_version = 7;
    let queued = Program { scripts: alone.scripts.clone(), ..transaction("incr a; evalsha s 0") };
    for program in [&alone, &queued] {
        let reply = shard.replies(program);
        assert!(reply.starts_with("-UNSUPPORTED_VERSION not carried out: rpush needs"), "{reply}");
        assert_eq!(shard.send("exists a q"), ":0");
    }
    shard.cluster_version = 8;
    assert_eq!(shard.replies(&queued), ":1 :1");
}
