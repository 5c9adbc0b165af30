//! The proof that a watch is current. Its silence proves nothing, since its node may be cut off. A strong list
//! therefore returns the present position, and the watch is as fresh as that list once it has reached the position.

use std::{collections::VecDeque, time::Duration};

use crate::{Error, Keyspace, Page, Read};

/// Time after which a watch that has not caught up with a strong read continues at another node. In a busy keyspace
/// catching up takes a second without any fault.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(3);
/// Most probes that wait for the watch. A further probe replaces the newest.
const PROBES_MAX: usize = 64;

/// A position that includes every write from before a time.
#[derive(Debug)]
pub(crate) struct Probe {
    pub began: Duration,
    pub position: String,
}

impl Probe {
    pub async fn take(keyspace: &Keyspace, prefix: &[u8]) -> Result<Probe, Error> {
        let began = keyspace.client.now();
        let first = keyspace.list(prefix).limit(1).without_values().without_snapshot();
        Probe::of(began, &first.read(Read::Strong).await?)
    }

    pub fn of(began: Duration, page: &Page) -> Result<Probe, Error> {
        let next_step = "use a Raft keyspace; with several shards, finalize the cluster's upgrade";
        let missing = || Error::invalid("the keyspace's lists have no position", next_step);
        Ok(Probe { began, position: page.position.clone().ok_or_else(missing)? })
    }
}

/// A watch's position, and the probes that it has not reached.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    position: String,
    probes: VecDeque<Probe>,
    as_of: Option<Duration>,
    /// Time at which the watch last left a node.
    left_at: Duration,
}

impl Freshness {
    pub fn position(&self) -> &str {
        &self.position
    }

    /// The watch has delivered every write from before this time.
    pub fn as_of(&self) -> Option<Duration> {
        self.as_of
    }

    pub fn on_position(&mut self, position: &str) {
        position.clone_into(&mut self.position);
        self.prove();
    }

    pub fn on_probe(&mut self, probe: Probe) {
        self.probes.truncate(PROBES_MAX - 1);
        self.probes.push_back(probe);
        self.prove();
    }

    /// Whether the watch should leave its node now. The next node gets the same time to catch up.
    pub fn leaves_node(&mut self, now: Duration) -> bool {
        let lags = self.probes.front().is_some_and(|probe| now > probe.began.max(self.left_at) + LAG_MAX);
        if lags {
            self.left_at = now;
        }
        lags
    }

    fn prove(&mut self) {
        let reached = self.probes.iter().filter(|probe| includes(&self.position, &probe.position));
        self.as_of = self.as_of.max(reached.map(|probe| probe.began).max());
        self.probes.retain(|probe| Some(probe.began) > self.as_of);
    }
}

/// Whether a position is at or after another in every shard.
fn includes(position: &str, other: &str) -> bool {
    let revisions = |text: &str| text.split(',').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>();
    let Some((own, other)) = revisions(position).zip(revisions(other)) else { return false };
    own.len() == other.len() && own.iter().zip(&other).all(|(own, other)| own >= other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_counts_once_every_shard_has_reached_it() {
        let (mut freshness, began) = (Freshness::default(), Duration::from_secs(1));
        freshness.on_probe(Probe { began, position: "9,4".to_owned() });
        for behind in ["100,3", "8,100", "100", "9,4,1"] {
            freshness.on_position(behind);
            assert_eq!(freshness.as_of(), None, "{behind}");
        }
        assert_eq!(
            [4, 5, 6].map(|now| freshness.leaves_node(Duration::from_secs(now))),
            [false, true, false]
        );
        freshness.on_position("10,4");
        assert_eq!(freshness.as_of(), Some(began));
    }
}
