//! Outputs that wait for the end of the next poll.

use types::{GroupId, NodeId, Problem, Replica};
use wire::PeerBody;

use crate::{
    api::{Journey, NodeEvent, Output, Reply, watch::WatchEvent},
    clock::NodeClock,
};

/// Outputs for the driver, in the order in which it must carry them out.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    outputs: Vec<Output>,
}

impl Outbox {
    pub fn push(&mut self, output: Output) {
        self.outputs.push(output);
    }

    /// Answers an operation that has not waited in the router.
    pub fn reply(&mut self, token: u64, result: Result<Reply, Problem>) {
        self.push(Output::Reply { token, result, journey: Journey::default() });
    }

    pub fn notify(&mut self, token: u64, event: WatchEvent) {
        self.push(Output::Watch { token, event });
    }

    pub fn event(&mut self, event: NodeEvent) {
        self.push(Output::Event(event));
    }

    pub fn send(&mut self, group: GroupId, to: NodeId, body: PeerBody) {
        let message = wire::PeerMessage { group: group.0, body: Some(body), ..Default::default() };
        self.push(Output::Send { to, message });
    }

    pub fn disconnect(&mut self, peer: NodeId, reason: impl Into<String>) {
        self.push(Output::Disconnect { peer, reason: reason.into() });
    }

    /// Adds the outputs of a lane.
    pub fn append(&mut self, mut other: Outbox) {
        self.outputs.append(&mut other.outputs);
    }

    /// The receiver of each waiting message.
    pub fn receivers(&self) -> impl Iterator<Item = NodeId> {
        self.outputs.iter().filter_map(|output| match output {
            Output::Send { to, .. } => Some(*to),
            Output::SendBlock(response) => Some(response.to),
            _ => None,
        })
    }

    /// Moves all outputs to `out`. The messages among them get one common timestamp, and this node's replica ID.
    pub fn flush(&mut self, own: Replica, clock: &mut NodeClock, out: &mut Vec<Output>) {
        let mut hlc = None;
        for output in &mut self.outputs {
            if let Some(message) = output.message_mut() {
                message.hlc = hlc.get_or_insert_with(|| clock.tick()).0;
                message.from_replica = own.id.to_field(own.node);
            }
        }
        // Outputs are large, so they are not copied if the buffers can be swapped.
        if out.is_empty() {
            std::mem::swap(out, &mut self.outputs);
        } else {
            out.append(&mut self.outputs);
        }
    }
}
