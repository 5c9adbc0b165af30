//! The etcd API serves only a keyspace with one shard. Each shard counts its own revisions, so the revisions of several
//! shards would go backwards for etcd's clients, which rely on one order.

use access::Api;
use host::run::NodeView;
use node::{Op, Reply, ReplyBody, Request};
use types::{ErrorCode, Problem};

use super::Pass;

/// The error of the etcd API's calls on a keyspace's data; `None` unless the keyspace has several shards.
pub(crate) fn refusal(view: &NodeView, keyspace: &str) -> Option<Problem> {
    let shards = view.contract(keyspace).map(|contract| contract.shards).filter(|shards| *shards > 1)?;
    Some(Problem::not_applied(
        ErrorCode::Conflict,
        format!(
            "nothing was applied: keyspace {keyspace} has {shards} shards with separate revisions, and the etcd API \
             needs one shard"
        ),
        format!(
            "run `quorate keyspace reshard {keyspace} --shards 1`, or set `etcd_keyspace` to a keyspace with one shard"
        ),
    ))
}

impl Pass {
    /// Refuses an etcd client's use of a keyspace with several shards.
    pub(super) fn check_shards(&self, keyspace: &str) -> Result<(), Problem> {
        match self.caller.api() {
            Some(Api::Etcd) => refusal(self.gate.link.view(), keyspace).map_or(Ok(()), Err),
            _ => Ok(()),
        }
    }

    /// Like [`Pass::check_shards`], for a request. It must follow each wait, during which a reshard can switch.
    pub(crate) fn check_shards_of(&self, request: &Request) -> Result<(), Problem> {
        if matches!(request.op, Op::Catalog(_)) { Ok(()) } else { self.check_shards(&request.keyspace) }
    }

    /// Withholds a reply that new shards may have given, since a reshard can switch while the node has the request. The
    /// node publishes the switch before any such reply.
    pub(crate) fn check_shards_after(&self, reply: &Reply) -> Result<(), Problem> {
        if matches!(reply.body, ReplyBody::Catalog(_)) {
            return Ok(());
        }
        let keyspace = &reply.receipt.keyspace;
        self.check_shards(keyspace).map_err(|refusal| {
            let message =
                format!("the call may have been applied: keyspace {keyspace} got several shards meanwhile");
            Problem::unknown(ErrorCode::Unavailable, message, refusal.next_step)
        })
    }
}
