//! Reads that the server answers between a node's polls, with [`node::Node::read`].

use node::Request;
use types::NodeId;

use super::drive::fatal;
use crate::{
    checks::invariants::Judged,
    world::{World, failure::Broken},
};

impl World {
    /// Lets a node answer a request at once, unless the node is within a turn of its loop. The seed decides how long
    /// each turn takes. Returns whether the node took the request.
    pub(super) fn read_without_poll(
        &mut self,
        node: NodeId,
        token: u64,
        request: &Request,
    ) -> Result<bool, Broken> {
        let (now, host) = (self.now(node), &self.hosts[node.0 as usize]);
        let Some(process) = host.process.as_ref().filter(|process| !process.poll_due) else {
            return Ok(false);
        };
        self.times.on_clock(node, host.boot, now.wall_ms);
        let reply = match process.node.read(now, request) {
            Ok(Some(reply)) => reply,
            Ok(None) => return Ok(false),
            Err(error) => return self.on_stop(node, fatal(error)).map(|()| true),
        };
        if let Some(group) = self.oracle.silent_group(now, node, &process.node) {
            let shard = self.answering_shard(token);
            self.oracle.check_silent(node, group, shard, &reply).unless_left_out()?;
        }
        self.on_reply(node, token, Ok(reply))?;
        Ok(true)
    }
}
