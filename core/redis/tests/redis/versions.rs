//! Commands of later releases.

use redis::COMMANDS;
use types::ErrorCode;

use crate::shard::{pipeline, transaction};

#[test]
fn every_node_knows_all_commands() {
    assert_eq!(COMMANDS.len(), 231, "a new command must be refused until a new cluster version");
}

#[test]
fn one_unknown_command_refuses_the_program() {
    for program in [pipeline, transaction] {
        assert_eq!(program("set a 1; get; RPUSH q x").check_commands(), Ok(()));
        let refusal = program("set a 1; later a").check_commands().unwrap_err();
        assert!(refusal.code == ErrorCode::UnsupportedVersion && refusal.retry_safe());
        assert!(refusal.message.contains("lacks the command later"), "{refusal:?}");
    }
}
