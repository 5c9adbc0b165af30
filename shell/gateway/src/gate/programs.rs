//! The permissions of the Redis API's programs.
//!
//! The gate checks the keys and channels that commands name. A script can use others, so its program carries the
//! caller's grants to the leader, which checks each call.

use access::{Action, Kind, Need};
use bytes::Bytes;
use node::{Op, RedisOp, Request, ScriptOp};
use redis::{Script, ScriptRights};
use types::Problem;

use super::{Pass, needs::Walk};

/// The scripts that an operation runs or stores.
pub(super) fn scripts_of(op: &Op) -> &[Script] {
    match op {
        Op::Redis(RedisOp::Run { program, .. }) => &program.scripts,
        Op::Script(ScriptOp::Store(script)) => std::slice::from_ref(script),
        _ => &[],
    }
}

impl<'a> Walk<'a, '_> {
    pub(super) fn redis(&mut self, op: &'a RedisOp) {
        match op {
            RedisOp::Run { program, ticket: _ } => {
                program.commands.iter().for_each(|command| self.redis_command(command));
                for (key, _) in &program.watched {
                    self.need(Need::key(Action::Read, self.keyspace, key));
                }
                // A script may declare no key.
                if program.keys().next().is_none() {
                    self.whole(Need::Visible);
                }
            }
            RedisOp::Wait { wait, ticket: _ } => self.redis_command(&wait.arguments),
            // A client that has lost the permission for its keys still gives up its place.
            RedisOp::Leave { .. } => self.need(Need::Known),
        }
    }

    fn redis_command(&mut self, arguments: &'a [Bytes]) {
        let command = arguments.first().and_then(|name| redis::find(name));
        match command.filter(|command| command.takes(arguments.len())) {
            Some(command) => {
                command.needs(self.keyspace, arguments).into_iter().for_each(|need| self.need(need))
            }
            None => self.need(Need::Root),
        }
    }

    /// All keyspaces share the stored scripts.
    pub(super) fn stored_scripts(&mut self, op: &ScriptOp) {
        self.need(match op {
            ScriptOp::Read(_) => Need::Known,
            ScriptOp::Store(_) => Need::AnyOf(Action::Write, self.keyspace.into(), Kind::Keys),
            ScriptOp::Flush => Need::Root,
        });
    }
}

impl Pass {
    /// Limits the scripts of a program to the caller's grants.
    pub(super) fn restrict_scripts(&self, request: &mut Request) -> Result<(), Problem> {
        if let Op::Redis(RedisOp::Run { program, .. }) = &mut request.op
            && !program.scripts.is_empty()
            && !access::has_bug!(ScriptUnrestricted)
        {
            program.rights = Some(self.with_rights(|rights| ScriptRights {
                read: rights.key_ranges(Action::Read, &request.keyspace),
                write: rights.key_ranges(Action::Write, &request.keyspace),
                publish: rights.channel_ranges(Action::Write),
            })?);
        }
        Ok(())
    }
}
