//! The numbers of subscribers at the other nodes.
//!
//! Each node sends its changed numbers to each peer, one update at a time. A peer that has missed an update refuses the
//! next, and then gets all numbers again. The reply to `SUBSCRIBE` waits for the peers that answer, so a later `PUBLISH`
//! counts the subscriber at any of them, and needs no round trip itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use gateway::Gateway;
use redis::{Publication, Reply, ScriptCall, ScriptCommands, Scripts, Stopped, glob};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};
use types::NodeId;

use super::{Channels, Listeners, NAME_BYTES, SubscriptionKind, is_for_events};

/// Longest pause between the updates of a node with subscribers.
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// Time after its last update for which a node's subscribers count.
const COUNTED_FOR: Duration = Duration::from_secs(3);
/// Longest wait for a peer's confirmation.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(1);
/// Size of the names at which an update is full.
const UPDATE_BYTES: usize = 128 * 1024;
/// Largest size of an identity in an update.
const IDENTITY_BYTES: usize = 21;
/// The number of an update that follows no other. It only asks whether a silent peer is back.
const PROBE: u64 = u64::MAX;

pub(super) type Subscription = (SubscriptionKind, Bytes);

#[derive(Debug, Serialize, Deserialize)]
struct Update {
    from: u64,
    /// Update 0 replaces all earlier numbers of its sender.
    number: u64,
    counts: Vec<(Subscription, u32)>,
    /// The identities of the cluster port's clients, for those of these subscriptions that events can match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    identities: Vec<(Subscription, BTreeSet<u64>)>,
}

/// The subscribers at one other node. That node limits their names.
pub(super) struct PeerCounts {
    by_kind: [BTreeMap<Bytes, u32>; 3],
    identities: BTreeMap<Subscription, BTreeSet<u64>>,
    next_update: u64,
    ends: Instant,
}

impl Listeners {
    fn counted_peers(&self) -> impl Iterator<Item = &PeerCounts> {
        self.peers.values().filter(|peer| peer.ends > Instant::now())
    }

    pub(super) fn has_peer_subscribers(&self) -> bool {
        self.counted_peers().flat_map(|peer| &peer.by_kind).any(|names| !names.is_empty())
    }

    /// The cluster's subscribed names of one kind.
    pub(super) fn all_names(&self, kind: SubscriptionKind) -> BTreeSet<&Bytes> {
        let elsewhere = self.counted_peers().flat_map(|peer| peer.by_kind[kind as usize].keys());
        self.of(kind).keys().chain(elsewhere).collect()
    }

    /// This node's subscribers of a name.
    pub(super) fn own_subscribers(&self, kind: SubscriptionKind, name: &Bytes) -> usize {
        self.of(kind).get(name).map_or(0, BTreeMap::len)
    }

    /// The cluster's subscribers of a name.
    pub(super) fn subscribers(&self, kind: SubscriptionKind, name: &Bytes) -> usize {
        let elsewhere = self.counted_peers().filter_map(|peer| peer.by_kind[kind as usize].get(name));
        self.own_subscribers(kind, name) + elsewhere.map(|count| *count as usize).sum::<usize>()
    }

    /// Whether a client has a subscription to events at another node's cluster port.
    pub(super) fn peer_has(&self, node: NodeId, subscription: &Subscription, identity: u64) -> bool {
        let peer = self.peers.get(&node.0).filter(|peer| peer.ends > Instant::now());
        peer.and_then(|peer| peer.identities.get(subscription)).is_some_and(|all| all.contains(&identity))
    }

    /// The clients with a subscription to events at this node's cluster port.
    fn own_identities(&self, kind: SubscriptionKind, name: &Bytes) -> BTreeSet<u64> {
        let clients = self.of(kind).get(name).filter(|_| is_for_events(kind, name));
        let mailboxes = clients.into_iter().flat_map(BTreeMap::values);
        mailboxes.filter_map(|mailbox| Some(mailbox.cluster_client.get()?.identity)).collect()
    }

    /// The number of deliveries of a message in the cluster.
    pub(super) fn recipients(&self, Publication { channel, is_sharded, .. }: &Publication) -> usize {
        if *is_sharded {
            return self.subscribers(SubscriptionKind::Sharded, channel);
        }
        let here =
            self.of(SubscriptionKind::Pattern).iter().map(|(pattern, clients)| (pattern, clients.len()));
        let elsewhere =
            self.counted_peers().flat_map(|peer| &peer.by_kind[SubscriptionKind::Pattern as usize]);
        let patterns = here.chain(elsewhere.map(|(pattern, count)| (pattern, *count as usize)));
        let matching = patterns.filter(|(pattern, _)| glob::matches(pattern, channel));
        self.subscribers(SubscriptionKind::Name, channel) + matching.map(|(_, count)| count).sum::<usize>()
    }

    /// Applies a peer's update, unless an earlier update is missing.
    fn accept(&mut self, Update { from, number, counts, identities }: Update) -> bool {
        let now = Instant::now();
        self.peers.retain(|_, peer| peer.ends > now);
        if number == 0 {
            let (by_kind, identities) = Default::default();
            self.peers.insert(from, PeerCounts { by_kind, identities, next_update: 0, ends: now });
        }
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.next_update == number) else {
            return false;
        };
        (peer.next_update, peer.ends) = (number + 1, now + COUNTED_FOR);
        for ((kind, name), count) in counts {
            peer.identities.remove(&(kind, name.clone()));
            let known = &mut peer.by_kind[kind as usize];
            match count {
                0 => known.remove(&name),
                _ => known.insert(name, count),
            };
        }
        peer.identities.extend(identities);
        true
    }

    /// The update with this number, and whether the peer lacks no other counts.
    fn take_unsent(&mut self, from: NodeId, peer: NodeId, number: u64) -> (Update, bool) {
        let mut update = Update { from: from.0, number, counts: Vec::new(), identities: Vec::new() };
        let mut unsent = self.unsent.remove(&peer).unwrap_or_default();
        if number == PROBE {
            return (update, false);
        }
        if number == 0 {
            for kind in SubscriptionKind::ALL {
                unsent.extend(self.by(kind).keys().map(|name| (kind, name.clone())));
            }
        }
        let mut bytes = 0;
        while bytes < UPDATE_BYTES
            && let Some((kind, name)) = unsent.pop_first()
        {
            bytes += name.len() + NAME_BYTES;
            let count = self.own_subscribers(kind, &name);
            let identities = self.own_identities(kind, &name);
            if !identities.is_empty() {
                bytes += name.len() + identities.len() * IDENTITY_BYTES;
                update.identities.push(((kind, name.clone()), identities));
            }
            update.counts.push(((kind, name), count as u32));
        }
        let is_complete = unsent.is_empty();
        self.unsent.insert(peer, unsent);
        (update, is_complete)
    }
}

impl Channels {
    /// Exchanges the numbers of subscribers with the peers of a running node, until the future is dropped.
    pub fn share_counts(self: Arc<Channels>, gateway: Gateway) -> BoxFuture<'static, ()> {
        let channels = self.clone();
        gateway.receive_subscribers(Box::new(move |update| {
            Some(channels.listeners().accept(serde_json::from_value(update).ok()?))
        }));
        Box::pin(async move {
            let Ok(mut topology) = gateway.view().map(|view| view.topology().clone()) else { return };
            loop {
                let peers: Vec<NodeId> = topology.borrow_and_update().peers_of(gateway.node_id()).collect();
                self.listeners().unsent.clear();
                self.confirmed.send_replace(peers.iter().map(|peer| (*peer, 0)).collect());
                tokio::select! {
                    _ = join_all(peers.iter().map(|peer| self.update_peer(&gateway, *peer))), if !peers.is_empty() => {}
                    () = self.report_tallies(), if !peers.is_empty() => {}
                    changed = topology.changed() => if changed.is_err() { return },
                }
            }
        })
    }

    async fn update_peer(&self, gateway: &Gateway, peer: NodeId) {
        let confirm = |change| self.confirmed.send_modify(|confirmed| _ = confirmed.insert(peer, change));
        let (mut changes, mut number) = (self.changes.subscribe(), 0);
        // A node that never had a subscriber sends nothing. Waiting cannot fail, since `self` has the sender.
        let _ = changes.wait_for(|change| *change > 0).await;
        loop {
            let change = *changes.borrow_and_update();
            let (update, is_complete) = {
                let mut listeners = self.listeners();
                if number != PROBE && !listeners.unsent.contains_key(&peer) {
                    number = 0;
                }
                listeners.take_unsent(gateway.node_id(), peer, number)
            };
            let update = serde_json::to_value(update).expect("an update is plain data");
            let deadline = Instant::now() + CONFIRMATION_WAIT;
            match gateway.send_subscribers(peer, update, deadline).await {
                Some(true) if is_complete => {
                    number += 1;
                    confirm(change);
                    let is_idle = self.listeners().bytes == 0;
                    let _ =
                        timeout(if is_idle { Duration::MAX } else { RENEW_EVERY }, changes.changed()).await;
                }
                Some(true) => number += 1,
                Some(false) => {
                    number = 0;
                    confirm(0);
                }
                None => {
                    number = PROBE;
                    // No client waits for a silent peer.
                    confirm(u64::MAX);
                    sleep_until(deadline).await;
                }
            }
        }
    }

    /// Records that the number of a subscription's clients has changed.
    pub(super) fn note_change(&self, listeners: &mut Listeners, kind: SubscriptionKind, name: &Bytes) {
        // A peer that lags by many ended subscriptions gets all numbers again, which bounds the memory.
        let most = listeners.by_kind.iter().map(BTreeMap::len).sum::<usize>() + UPDATE_BYTES / NAME_BYTES;
        listeners.unsent.retain(|_, unsent| {
            unsent.insert((kind, name.clone()));
            unsent.len() <= most
        });
        self.changes.send_modify(|change| *change += 1);
    }

    /// Waits until the peers that answer have all changes so far.
    pub(super) async fn await_peers(&self) {
        let (change, mut confirmed) = (*self.changes.borrow(), self.confirmed.subscribe());
        let all = confirmed.wait_for(|confirmed| confirmed.values().all(|known| *known >= change));
        let _ = timeout(CONFIRMATION_WAIT, all).await;
    }

    /// An engine whose scripts get the cluster's number of recipients from `PUBLISH`.
    pub fn counting_in(self: Arc<Channels>, engine: lua::Engine) -> Box<dyn Scripts> {
        Box::new(CountingEngine { engine, channels: self })
    }
}

struct CountingEngine {
    engine: lua::Engine,
    channels: Arc<Channels>,
}

impl Scripts for CountingEngine {
    fn run(&mut self, call: ScriptCall<'_>, commands: &mut ScriptCommands<'_>) -> Result<Reply, Stopped> {
        self.engine.run(call, &mut |arguments, protocol| {
            let published = Publication::of(&arguments);
            if let Some(published) = &published {
                self.channels.check_unreserved(&published.channel).map_err(Stopped)?;
            }
            Ok(match (commands(arguments, protocol)?, published) {
                (Reply::Int(_), Some(published)) => {
                    Reply::count(self.channels.listeners().recipients(&published))
                }
                (reply, _) => reply,
            })
        })
    }

    fn take_work(&mut self) -> u64 {
        self.engine.take_work()
    }
}
