//! The data that programs keep beside the row of a key: deadlines, which a program reads, and pages.

use std::collections::BTreeMap;

use bytes::Bytes;
use gateway::unexpected;
use keyspace::program::may_be_deadline;
use node::RedisAnswer;
use redis::{Fallback, KeyRead, Program, is_head};
use types::Problem;

use crate::{RedisApi, api::KeyspaceSession, preload::Read};

/// Most keys in one program. The longest keys then fit, although each is named twice.
const PROGRAM_KEYS_MAX: usize = 512;
/// Replies of `PTTL` for a key without an expiry, and for a missing key.
const NO_EXPIRY: i64 = -1;
const MISSING: i64 = -2;

impl RedisApi {
    /// The remaining milliseconds of the keys that were read and have a deadline. `None` if the rows must be read again:
    /// a key is gone or was due, or `uses_times` is set and the times belong to a later state.
    pub(super) async fn read_deadlines<'k>(
        &self,
        keyspace: &str,
        keys: &'k [KeyRead],
        read: &Read,
        uses_times: bool,
    ) -> Result<Option<BTreeMap<&'k Bytes, u64>>, Problem> {
        let rows = || keys.iter().zip(&read.rows).filter_map(|(key, row)| Some((key, row.as_ref()?)));
        if rows().any(|(key, row)| key.value && is_head(&row.value)) {
            let (message, next_step) = ("a key is Redis-only", "use fewer or smaller keys in one command");
            return Err(Fallback::NeedsProgram.refusal(message, next_step));
        }
        let unleased: Vec<(&Bytes, u64)> = rows()
            .filter(|(_, row)| row.lease.is_none_or(may_be_deadline))
            .map(|(key, row)| (&key.key, row.mod_revision))
            .collect();
        let (session, mut deadlines) =
            (KeyspaceSession { keyspace, token: &read.receipt.session }, BTreeMap::new());
        for part in unleased.chunks(PROGRAM_KEYS_MAX) {
            let commands =
                part.iter().map(|&(key, _)| vec![Bytes::from_static(b"pttl"), key.clone()]).collect();
            let watched =
                part.iter().filter(|_| uses_times).map(|&(key, revision)| (key.clone(), revision)).collect();
            let program = Program { commands, is_atomic: true, watched, ..Program::default() };
            let (RedisAnswer::Ran(result), _) = self.send_program(session, &|| program.clone(), None).await?
            else {
                return Err(unexpected());
            };
            if result.watch_failed {
                return Ok(None);
            }
            for (&(key, _), reply) in part.iter().zip(&result.replies) {
                match integer(reply).ok_or_else(unexpected)? {
                    MISSING => return Ok(None),
                    NO_EXPIRY => {}
                    left_ms => drop(deadlines.insert(key, left_ms.unsigned_abs())),
                }
            }
        }
        Ok(Some(deadlines))
    }
}

/// The number in an encoded reply.
fn integer(reply: &[u8]) -> Option<i64> {
    str::from_utf8(reply.strip_prefix(b":")?).ok()?.trim_end().parse().ok()
}
