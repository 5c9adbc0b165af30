//! The network. Frames between nodes, encoded as on the wire, are delayed, lost, repeated, reordered, damaged,
//! queued on slow links, and blocked by partitions. It also decides which clients reach which nodes.
//!
//! A link that a fault blocks stays blocked until that fault has ended, whatever other faults do meanwhile.

use std::collections::BTreeMap;

use types::NodeId;
use wire::{Decoder, Features, FrameBuilder, PeerMessage, Push};

use crate::world::{
    counts::Counts,
    dice::Dice,
    plan::{NetworkPlan, SECOND},
};

/// A frame on its way.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The bytes that arrive.
    pub bytes: Vec<u8>,
    /// Whether a bit was flipped on the way.
    pub damaged: bool,
}

/// An amount of messages between nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Number of messages.
    pub messages: u64,
    /// Length of their frames.
    pub bytes: u64,
}

/// Number of bytes that can wait for a slow link. Further frames are dropped.
const QUEUE_BYTES_MAX: u64 = 64 * 1024;

/// The direction that is lost between a client and a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LostDirection {
    /// The client's requests are lost.
    Requests,
    /// The node's responses are lost: it executes the requests, but no client learns the result.
    Answers,
}

/// The links between nodes, and between clients and nodes, with their present faults.
#[derive(Debug)]
pub struct Network {
    dice: Dice,
    plan: NetworkPlan,
    features: Features,
    /// Blocked links (sender and receiver), each with the number of faults that block it.
    blocked: BTreeMap<(NodeId, NodeId), u64>,
    /// Lost directions between clients and nodes, each with the number of faults that cause it.
    cut_off: BTreeMap<(usize, NodeId, LostDirection), u64>,
    /// Active episodes of bad network conditions: number, affected node (`None` for all nodes), and additional
    /// faults.
    episodes: Vec<(u64, Option<NodeId>, NetworkPlan)>,
    episodes_begun: u64,
    /// Virtual time until which each slow link is busy.
    busy_until_us: BTreeMap<(NodeId, NodeId), u64>,
    /// Additional delay of all messages to a node, in microseconds.
    late: BTreeMap<NodeId, u64>,
    /// Additional delay of every frame to or from a node, in microseconds.
    slow: BTreeMap<NodeId, u64>,
    /// The first machine of the second region, and the delay between the regions in microseconds.
    distance: Option<(NodeId, u64)>,
    /// Whether receivers have the planted bug that they ignore checksums.
    careless: bool,
}

impl Network {
    /// Creates a network in which all links work.
    pub fn new(mut dice: Dice, plan: NetworkPlan, careless: bool) -> Network {
        let features = dice.pick(&[Features::NONE, Features::ALL]);
        Network {
            dice,
            plan,
            features,
            blocked: BTreeMap::new(),
            cut_off: BTreeMap::new(),
            episodes: Vec::new(),
            episodes_begun: 0,
            busy_until_us: BTreeMap::new(),
            late: BTreeMap::new(),
            slow: BTreeMap::new(),
            distance: None,
            careless,
        }
    }

    /// Packs messages from one node to another into frames. Returns each frame with its delay; lost frames are left
    /// out.
    pub fn send(
        &mut self,
        now_us: u64,
        (from, to): (NodeId, NodeId),
        messages: &[PeerMessage],
        counts: &mut Counts,
    ) -> Vec<(u64, Frame)> {
        let mut arriving = Vec::new();
        let distance = self.distance.filter(|(first, _)| (from < *first) != (to < *first));
        let slow_us = [from, to].iter().filter_map(|node| self.slow.get(node)).sum::<u64>()
            + distance.map_or(0, |(_, distance_us)| distance_us);
        let here =
            self.episodes.iter().filter(|(_, node, _)| node.is_none_or(|node| node == from || node == to));
        let plan = here.fold(self.plan, |plan, (_, _, worse)| plan.and(*worse));
        for bytes in self.pack(messages) {
            counts.frames += 1;
            if self.blocked.contains_key(&(from, to)) {
                counts.add("network_blocked", 1);
                continue;
            }
            if self.dice.chance(plan.loss_per_mille) {
                counts.add("network_lost", 1);
                continue;
            }
            let Some(queued_us) = self.queue_us(now_us, (from, to), bytes.len() as u64, plan.bytes_per_s)
            else {
                counts.add("network_queue_full", 1);
                continue;
            };
            counts.add("network_throttled", (queued_us > 0).into());
            let copies = if self.dice.chance(plan.duplicate_per_mille) { 2 } else { 1 };
            counts.add("network_duplicated", copies - 1);
            for _ in 0..copies {
                let mut frame = Frame { from, to, bytes: bytes.clone(), damaged: false };
                if self.dice.chance(plan.corrupt_per_mille) {
                    let bit = self.dice.below(8 * frame.bytes.len() as u64);
                    frame.bytes[bit as usize / 8] ^= 1 << (bit % 8);
                    frame.damaged = true;
                    counts.add("network_corrupted", 1);
                }
                let late_us = self.late.get(&to).copied().unwrap_or(0);
                arriving.push((late_us + self.delay(&plan, counts) + queued_us + slow_us, frame));
            }
        }
        arriving
    }

    /// Returns the time that a frame needs on a slow link, including the frames that wait before it. `None` if the
    /// link's queue is full.
    fn queue_us(&mut self, now_us: u64, link: (NodeId, NodeId), bytes: u64, bytes_per_s: u64) -> Option<u64> {
        if bytes_per_s == 0 {
            return Some(0);
        }
        let free_us = self.busy_until_us.get(&link).copied().unwrap_or(0).max(now_us);
        // An empty queue accepts a frame of any size.
        if free_us > now_us && (free_us - now_us) * bytes_per_s / SECOND + bytes > QUEUE_BYTES_MAX {
            return None;
        }
        let through_us = free_us + bytes * SECOND / bytes_per_s;
        self.busy_until_us.insert(link, through_us);
        Some(through_us - now_us)
    }

    /// Decodes a received frame. `None` if the receiver rejects the frame, or waits for more bytes because the
    /// damaged length is too large.
    pub fn receive(&self, frame: &Frame) -> Option<Vec<PeerMessage>> {
        let mut input = frame.bytes.as_slice();
        let decoded = self.decoder().decode(&mut input).ok().flatten();
        decoded.filter(|_| input.is_empty())
    }

    #[cfg(feature = "planted")]
    fn decoder(&self) -> Decoder {
        if self.careless { Decoder::careless(self.features) } else { Decoder::new(self.features) }
    }

    #[cfg(not(feature = "planted"))]
    fn decoder(&self) -> Decoder {
        assert!(!self.careless, "only a planted bug is careless");
        Decoder::new(self.features)
    }

    /// Blocks the link from `from` to `to`. Each call needs its own call of [`Network::unblock`].
    pub fn block(&mut self, from: NodeId, to: NodeId) {
        *self.blocked.entry((from, to)).or_default() += 1;
    }

    /// Whether two nodes cannot connect.
    pub fn separates(&self, one: NodeId, other: NodeId) -> bool {
        self.blocked.contains_key(&(one, other)) || self.blocked.contains_key(&(other, one))
    }

    /// Ends one fault that blocks the link.
    pub fn unblock(&mut self, from: NodeId, to: NodeId) {
        lift(&mut self.blocked, &(from, to));
    }

    /// Loses one direction between a client and a node. Each call needs its own call of [`Network::reconnect`].
    pub fn cut_off(&mut self, client: usize, node: NodeId, lost: LostDirection) {
        *self.cut_off.entry((client, node, lost)).or_default() += 1;
    }

    /// Ends one fault that loses this direction.
    pub fn reconnect(&mut self, client: usize, node: NodeId, lost: LostDirection) {
        lift(&mut self.cut_off, &(client, node, lost));
    }

    /// Whether a direction is lost between a client and a node.
    pub fn loses(&self, client: usize, node: NodeId, lost: LostDirection) -> bool {
        self.cut_off.contains_key(&(client, node, lost))
    }

    /// Adds faults to all links, or to those of one node. Returns the number of the episode.
    pub fn worsen(&mut self, node: Option<NodeId>, by: NetworkPlan) -> u64 {
        self.episodes_begun += 1;
        self.episodes.push((self.episodes_begun, node, by));
        self.episodes_begun
    }

    /// Ends an episode.
    pub fn relent(&mut self, episode: u64) {
        self.episodes.retain(|(number, _, _)| *number != episode);
    }

    /// Delays all messages to a node by this time; 0 ends the delay.
    pub fn delay_to(&mut self, node: NodeId, late_us: u64) {
        self.late.insert(node, late_us);
    }

    /// Delays all frames to and from a node by this time.
    pub fn slow_down(&mut self, node: NodeId, by_us: u64) {
        self.slow.insert(node, by_us);
    }

    /// Puts the machines from `first` on into a second region, for good.
    pub fn set_distance(&mut self, first: NodeId, distance_us: u64) {
        self.distance = Some((first, distance_us));
    }

    /// Brings the distant region, if there is one, at least this near.
    pub fn limit_distance(&mut self, distance_us_max: u64) {
        if let Some((_, distance_us)) = &mut self.distance {
            *distance_us = distance_us_max.min(*distance_us);
        }
    }

    /// Ends all faults: from now on every message arrives once, intact and soon.
    pub fn heal(&mut self) {
        self.blocked.clear();
        self.cut_off.clear();
        self.episodes.clear();
        self.busy_until_us.clear();
        self.late.clear();
        self.slow.clear();
        self.plan.loss_per_mille = 0;
        self.plan.duplicate_per_mille = 0;
        self.plan.reorder_per_mille = 0;
        self.plan.corrupt_per_mille = 0;
        self.plan.jitter_us = 0;
        self.plan.bytes_per_s = 0;
    }

    fn delay(&mut self, plan: &NetworkPlan, counts: &mut Counts) -> u64 {
        if plan.in_order {
            return plan.latency_us;
        }
        let usual = plan.latency_us / 2 + self.dice.delay_us(plan.latency_us / 2);
        let usual = if plan.jitter_us > 0 { usual + self.dice.below(plan.jitter_us) } else { usual };
        if self.dice.chance(plan.reorder_per_mille) {
            counts.add("network_reordered", 1);
            return usual + self.dice.between(0, 60_000);
        }
        usual
    }

    fn pack(&self, messages: &[PeerMessage]) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        let mut builder = FrameBuilder::new(self.features);
        for message in messages {
            if let Push::Full = builder.push(message).expect("a node sends what a frame can carry") {
                let full = std::mem::replace(&mut builder, FrameBuilder::new(self.features));
                frames.extend(full.finish());
                builder.push(message).expect("it fits an empty frame");
            }
        }
        frames.extend(builder.finish());
        frames.into_iter().map(|frame| frame.bytes).collect()
    }
}

/// Ends one of the faults counted for a key.
fn lift<K: Ord>(held: &mut BTreeMap<K, u64>, key: &K) {
    if let Some(times) = held.get_mut(key) {
        *times -= 1;
        if *times == 0 {
            held.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: (NodeId, NodeId) = (NodeId(0), NodeId(1));

    fn network() -> Network {
        let plan = NetworkPlan { latency_us: 1_000, in_order: true, ..NetworkPlan::default() };
        Network::new(Dice::new(1), plan, false)
    }

    fn sent(network: &mut Network, now_us: u64) -> (Vec<u64>, Counts) {
        let (chunk, mut counts) = (
            wire::message::SnapshotChunk { data: random(16 * 1024).into(), ..Default::default() },
            Counts::default(),
        );
        let message = PeerMessage {
            group: 1,
            body: Some(wire::PeerBody::SnapshotChunk(chunk)),
            ..PeerMessage::default()
        };
        let arriving = network.send(now_us, LINK, &[message], &mut counts);
        (arriving.into_iter().map(|(delay_us, _)| delay_us).collect(), counts)
    }

    fn random(bytes: usize) -> Vec<u8> {
        let mut dice = Dice::new(2);
        (0..bytes).map(|_| dice.next() as u8).collect()
    }

    #[test]
    fn a_link_stays_blocked_until_every_fault_has_passed() {
        let mut network = network();
        network.block(LINK.0, LINK.1);
        network.block(LINK.0, LINK.1);
        network.unblock(LINK.0, LINK.1);
        assert!(sent(&mut network, 0).0.is_empty());
        network.unblock(LINK.0, LINK.1);
        assert_eq!(sent(&mut network, 0).0, [1_000]);
    }

    #[test]
    fn a_throttled_link_takes_its_time_and_drops_what_its_queue_does_not_hold() {
        let mut network = network();
        let throttled = NetworkPlan { bytes_per_s: 16 * 1024, ..NetworkPlan::default() };
        let episode = network.worsen(Some(LINK.1), throttled);
        let mut last_us = 0;
        for _ in 0..3 {
            let (delays_us, counts) = sent(&mut network, 0);
            assert!(delays_us[0] >= last_us + SECOND, "{delays_us:?} after {last_us}");
            assert_eq!(counts.named.get("network_throttled"), Some(&1));
            last_us = delays_us[0];
        }
        let (delays_us, counts) = sent(&mut network, 0);
        assert_eq!((delays_us.len(), counts.named.get("network_queue_full")), (0, Some(&1)));
        network.relent(episode);
        assert_eq!(sent(&mut network, 0).0, [1_000]);
    }

    #[test]
    fn a_client_is_cut_off_from_one_node_in_one_direction() {
        let mut network = network();
        network.cut_off(3, NodeId(1), LostDirection::Answers);
        assert!(network.loses(3, NodeId(1), LostDirection::Answers));
        assert!(
            !network.loses(3, NodeId(1), LostDirection::Requests)
                && !network.loses(3, NodeId(0), LostDirection::Answers)
        );
        network.reconnect(3, NodeId(1), LostDirection::Answers);
        assert!(!network.loses(3, NodeId(1), LostDirection::Answers));
    }
}
