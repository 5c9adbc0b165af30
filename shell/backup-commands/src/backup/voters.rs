//! The nodes whose replicas of Paxos and leaderless keyspaces a backup may read.

use std::time::{Duration, Instant};

use cli_support::{
    client::Call,
    failure::{Exit, Failure},
};
use quorate::{
    Client, Read,
    api::nodes::{Membership, Node},
};

use super::PATIENCE;

/// Interval at which a backup asks whether the voters have stopped changing.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// The voters at a time when no data moves between them and other nodes. A majority of them has every Paxos key that
/// was acknowledged until then.
#[derive(Debug)]
pub struct Voters {
    /// The voters, by their numbers.
    pub nodes: Vec<Node>,
}

impl Voters {
    /// Reads the voters, and waits while they change.
    ///
    /// # Errors
    /// If no majority responds, or the change takes too long.
    pub async fn settled(client: &Client) -> Result<Voters, Failure> {
        let began = Instant::now();
        loop {
            let mut listed = client.nodes().read(Read::Strong).send().await?.into_result();
            listed.nodes.retain(|node| node.membership == Membership::Voter);
            // While data moves, all voters are changing. A single voter may only be waiting for its successor.
            if listed.nodes.iter().any(|voter| !voter.changing) {
                return Ok(Voters { nodes: listed.nodes });
            }
            if began.elapsed() > PATIENCE {
                return Err(Failure::new(
                    Exit::Unavailable,
                    "the cluster's voters are changing; no backup was written",
                )
                .next("run `quorate node list --wait`, and repeat this command"));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Whether a node is a voter.
    pub fn contains(&self, node: u64) -> bool {
        self.nodes.iter().any(|voter| voter.node == node)
    }

    /// Whether both have the same nodes on the same disks.
    pub fn equal(&self, other: &Voters) -> bool {
        let identity = |voter: &Node| (voter.node, voter.replica);
        self.nodes.iter().map(identity).eq(other.nodes.iter().map(identity))
    }
}
