//! Finds the messages that were lost between nodes, and disconnects their subscribers.
//!
//! A node counts the messages that it sends, in *tallies*: one for all channels, and one for each group of channels with
//! the same hash. A message carries its two tallies as they were before it. A receiver that has counted fewer has missed
//! the tally's last message, and disconnects the subscribers before it delivers a later one. All tallies are also sent
//! alone, which reveals the loss of the last messages.

use std::{
    collections::BTreeMap,
    sync::{MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::{Buf, BufMut};
use gateway::PeerHandle;
use tokio::time::{Instant, sleep};
use types::{GroupId, NodeId};
use wire::{PeerBody, PeerMessage, message::ChannelMessage};

use super::{Channels, SubscriptionKind};

/// Number of the groups of channels. A loss also disconnects the subscribers of the other channels in its group.
const GROUPS: u16 = 256;
/// The tally of all channels. It decides for the subscribers of patterns.
const ALL_CHANNELS: u16 = GROUPS;
/// Size of an encoded tally: its number, its count, and the milliseconds since its last message.
const TALLY_BYTES: usize = size_of::<u16>() + size_of::<u64>() + size_of::<u32>();
/// Pause between two reports of all tallies.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The tallies of this node's messages, each with the time of its last message.
pub(super) struct SentTallies {
    run: u64,
    tallies: BTreeMap<u16, (u64, Instant)>,
}

impl Default for SentTallies {
    fn default() -> SentTallies {
        let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        SentTallies { run: started.as_nanos() as u64, tallies: BTreeMap::new() }
    }
}

impl SentTallies {
    /// Counts a message, and adds its tallies to it.
    fn count(&mut self, message: ChannelMessage) -> ChannelMessage {
        let (now, mut counts) = (Instant::now(), Vec::with_capacity(2 * TALLY_BYTES));
        for number in [group_of(&message.channel), ALL_CHANNELS] {
            let tally = self.tallies.entry(number).or_insert((0, now));
            put_tally(&mut counts, number, *tally, now);
            *tally = (tally.0 + 1, now);
        }
        ChannelMessage { run: self.run, counts: counts.into(), ..message }
    }

    fn report(&self) -> ChannelMessage {
        let (now, mut counts) = (Instant::now(), Vec::new());
        self.tallies.iter().for_each(|(number, tally)| put_tally(&mut counts, *number, *tally, now));
        ChannelMessage { run: self.run, counts: counts.into(), has_only_counts: true, ..Default::default() }
    }
}

fn put_tally(counts: &mut Vec<u8>, number: u16, (count, last): (u64, Instant), now: Instant) {
    counts.put_u16_le(number);
    counts.put_u64_le(count);
    counts.put_u32_le(u32::try_from((now - last).as_millis()).unwrap_or(u32::MAX));
}

fn group_of(channel: &[u8]) -> u16 {
    (xxhash_rust::xxh3::xxh3_64(channel) % u64::from(GROUPS)) as u16
}

fn broadcast(peers: &PeerHandle, message: ChannelMessage) {
    let body = Some(PeerBody::Published(message));
    peers.broadcast_spare(&PeerMessage { group: GroupId::META.0, body, ..PeerMessage::default() });
}

/// The run of each other node, and the counts of its messages that have arrived or are known to be lost.
#[derive(Default)]
pub(super) struct ReceivedTallies(BTreeMap<NodeId, (u64, BTreeMap<u16, u64>)>);

impl ReceivedTallies {
    /// Counts a message. Returns the tallies that reveal a loss, each with a time that is not before that loss.
    fn count(&mut self, from: NodeId, message: &ChannelMessage) -> BTreeMap<u16, Instant> {
        let (run, counts) = self.0.entry(from).or_default();
        if std::mem::replace(run, message.run) != message.run {
            counts.clear();
        }
        let mut losses = BTreeMap::new();
        for tally in message.counts.as_chunks::<TALLY_BYTES>().0 {
            let mut tally = &tally[..];
            let (number, sent, idle_ms) = (tally.get_u16_le(), tally.get_u64_le(), tally.get_u32_le());
            let known = counts.entry(number).or_default();
            if sent > *known {
                let lost = Instant::now().checked_sub(Duration::from_millis(idle_ms.into()));
                losses.extend(lost.map(|lost| (number, lost)));
            }
            *known = sent.saturating_add(u64::from(!message.has_only_counts)).max(*known);
        }
        losses
    }
}

impl Channels {
    /// Sends a message to the other nodes. The lock keeps the messages in the order of their counts.
    pub(super) fn send_to_peers(&self, message: &ChannelMessage) {
        if let Some(peers) = self.peers.get() {
            let mut sent = self.sent();
            broadcast(peers, sent.count(message.clone()));
        }
    }

    /// Sends all tallies regularly, while another node has subscribers.
    pub(super) async fn report_tallies(&self) {
        let Some(peers) = self.peers.get() else {
            return std::future::pending().await;
        };
        loop {
            sleep(REPORT_EVERY).await;
            if self.listeners().has_peer_subscribers() {
                let sent = self.sent();
                if !sent.tallies.is_empty() {
                    broadcast(peers, sent.report());
                }
            }
        }
    }

    /// Delivers another node's message, after disconnecting the clients that have missed an earlier one.
    pub(super) fn receive(&self, received: &mut ReceivedTallies, from: NodeId, message: &ChannelMessage) {
        let losses = received.count(from, message);
        if !losses.is_empty() {
            let listeners = self.listeners();
            for kind in SubscriptionKind::ALL {
                for (name, clients) in listeners.of(kind) {
                    let number =
                        if kind == SubscriptionKind::Pattern { ALL_CHANNELS } else { group_of(name) };
                    if let Some(lost) = losses.get(&number) {
                        clients.values().for_each(|mailbox| mailbox.close_if_subscribed_at(*lost));
                    }
                }
            }
        }
        if !message.has_only_counts && self.check_unreserved(&message.channel).is_ok() {
            self.deliver(message);
        }
    }

    fn sent(&self) -> MutexGuard<'_, SentTallies> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::channels::{Listener, tests::listener};

    const PEER: NodeId = NodeId(2);

    fn on(channel: &'static str) -> ChannelMessage {
        ChannelMessage { channel: channel.into(), ..Default::default() }
    }

    fn taken(listener: &Listener) -> Option<usize> {
        listener.mailbox.take(usize::MAX).map(|letters| letters.len())
    }

    #[test]
    fn a_loss_disconnects_only_those_who_have_missed_the_message() {
        for is_last in [false, true] {
            let (channels, mut sent, mut received): (Arc<Channels>, SentTallies, _) = Default::default();
            let (missing, other) = (listener(&channels, 1, &["a"]), listener(&channels, 2, &["b"]));
            let mut pattern = Listener::new(channels.clone(), 3);
            pattern.add(SubscriptionKind::Pattern, &["a*".into()]).unwrap();
            for message in [sent.count(on("a")), sent.report(), sent.count(on("b")), sent.count(on("a"))] {
                channels.receive(&mut received, PEER, &message);
            }
            assert_eq!([&missing, &other, &pattern].map(taken), [Some(2), Some(1), Some(2)]);

            sent.count(on("a"));
            let later = listener(&channels, 4, &["a"]);
            later.mailbox.note_first_subscription(Instant::now() + Duration::from_secs(3_600));
            channels.receive(&mut received, PEER, &if is_last { sent.report() } else { sent.count(on("a")) });
            let expected = [None, Some(0), None, Some(usize::from(!is_last))];
            assert_eq!([&missing, &other, &pattern, &later].map(taken), expected);
        }
    }

    #[test]
    fn a_new_run_is_counted_anew() {
        let (channels, mut received): (Arc<Channels>, _) = Default::default();
        let subscriber = listener(&channels, 1, &["a"]);
        for run in [1, 2] {
            let mut sent = SentTallies { run, tallies: BTreeMap::new() };
            channels.receive(&mut received, PEER, &sent.count(on("a")));
        }
        assert_eq!(taken(&subscriber), Some(2));
        let mut sent = SentTallies { run: 3, tallies: BTreeMap::new() };
        sent.count(on("a"));
        channels.receive(&mut received, PEER, &sent.report());
        assert_eq!(taken(&subscriber), None);
    }

    #[test]
    fn any_bytes_are_accepted_as_tallies() {
        let (channels, mut received): (Arc<Channels>, _) = Default::default();
        let subscriber = listener(&channels, 1, &["a"]);
        for length in 0..3 * TALLY_BYTES {
            channels.receive(
                &mut received,
                PEER,
                &ChannelMessage { counts: vec![0xff; length].into(), ..on("a") },
            );
        }
        assert_eq!(taken(&subscriber), Some(3 * TALLY_BYTES));
    }
}
