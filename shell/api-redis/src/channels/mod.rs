//! Channels: a published message reaches the clients that are subscribed at that moment, at any node of the
//! cluster, at most once.
//!
//! Messages are neither stored nor repeated. A client that reads too slowly, or whose message is lost between nodes,
//! is disconnected, and so learns of its loss. Messages that one connection publishes arrive in order.

mod counts;
mod events;
mod losses;
mod mailbox;
mod reserved;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::pending,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use access::Need;
use bytes::Bytes;
use gateway::PeerHandle;
use redis::{Answer, Failure, Protocol, Publication, Reply, channel_need, glob, pattern_need};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::Instant,
};
use types::{
    NodeId,
    limits::{FRAME_BYTES_MAX, KEY_BYTES_MAX},
};
use wire::message::ChannelMessage;

use counts::{PeerCounts, Subscription};
pub(super) use events::ClusterClient;
use events::is_for_events;
use losses::{ReceivedTallies, SentTallies};
use mailbox::Memory;
pub(super) use mailbox::{HARD_BYTES_MAX, Letter, Mailbox, SOFT_BYTES_MAX, SOFT_TIME_MAX, Subject};

/// Overhead that is counted for each message from another node, in bytes.
const MESSAGE_BYTES: usize = 256;
/// Limit of messages from other nodes that were not delivered yet, in bytes: twice a subscriber's buffer. Further ones
/// are dropped.
const ARRIVED_BYTES_MAX: usize = 8 * FRAME_BYTES_MAX;
/// Limit of the names that all clients of this node subscribe to, in bytes.
const NAMES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Overhead that is counted for each name, in bytes.
const NAME_BYTES: usize = 256;

/// Kinds of subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum SubscriptionKind {
    /// To one channel.
    Name,
    /// To all channels that match a pattern.
    Pattern,
    /// To one sharded channel. Its messages reach all nodes too, so a subscriber never has to follow a slot.
    Sharded,
}

impl SubscriptionKind {
    /// All kinds, in the order of the arrays that they index.
    const ALL: [SubscriptionKind; 3] =
        [SubscriptionKind::Name, SubscriptionKind::Pattern, SubscriptionKind::Sharded];

    /// The words of the replies to a subscription and to its end, and of a message.
    fn words(self) -> [&'static str; 3] {
        match self {
            SubscriptionKind::Name => ["subscribe", "unsubscribe", "message"],
            SubscriptionKind::Pattern => ["psubscribe", "punsubscribe", "pmessage"],
            SubscriptionKind::Sharded => ["ssubscribe", "sunsubscribe", "smessage"],
        }
    }

    fn of_channel(is_sharded: bool) -> SubscriptionKind {
        if is_sharded { SubscriptionKind::Sharded } else { SubscriptionKind::Name }
    }
}

/// Subscribers at this node, and the connections to the other nodes.
#[derive(Default)]
pub struct Channels {
    listeners: Mutex<Listeners>,
    memory: Memory,
    peers: OnceLock<PeerHandle>,
    sent: Mutex<SentTallies>,
    reserved: OnceLock<&'static [&'static str]>,
    /// Number of this node's subscriptions that keyspace notifications can match.
    pub(super) event_subscriptions: watch::Sender<usize>,
    /// Number of changes of this node's subscriptions.
    changes: watch::Sender<u64>,
    /// Number of these changes that each peer has confirmed.
    confirmed: watch::Sender<BTreeMap<NodeId, u64>>,
}

/// Messages that other nodes publish, on their way to this node's clients. The peer connection does not wait for
/// the clients.
#[derive(Clone)]
pub struct Arrivals {
    room: Arc<Semaphore>,
    sender: mpsc::UnboundedSender<(NodeId, ChannelMessage, OwnedSemaphorePermit)>,
}

impl Arrivals {
    /// Delivers messages as long as a clone of this exists. It needs a tokio runtime.
    pub fn to(channels: Arc<Channels>) -> Arrivals {
        let (sender, mut arrived) =
            mpsc::unbounded_channel::<(NodeId, ChannelMessage, OwnedSemaphorePermit)>();
        tokio::spawn(async move {
            let mut received = ReceivedTallies::default();
            while let Some((from, published, _room)) = arrived.recv().await {
                channels.receive(&mut received, from, &published);
            }
        });
        Arrivals { room: Arc::new(Semaphore::new(ARRIVED_BYTES_MAX)), sender }
    }

    /// Queues a message, unless too many wait.
    pub fn push(&self, from: NodeId, published: ChannelMessage) {
        let bytes =
            published.channel.len() + published.message.len() + published.counts.len() + MESSAGE_BYTES;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if let Ok(room) = self.room.clone().try_acquire_many_owned(bytes) {
            // Sending fails only when the server stops.
            let _ = self.sender.send((from, published, room));
        }
    }
}

#[derive(Default)]
struct Listeners {
    by_kind: [Names; 3],
    /// Size of all names, counted for each client.
    bytes: usize,
    /// Subscribers at the other nodes.
    peers: BTreeMap<u64, PeerCounts>,
    /// Subscriptions whose counts each peer lacks. A peer without an entry lacks all.
    unsent: BTreeMap<NodeId, BTreeSet<Subscription>>,
}

/// Subscribers of each name, by client number.
type Names = BTreeMap<Bytes, BTreeMap<u64, Arc<Mailbox>>>;

impl Listeners {
    fn by(&mut self, by: SubscriptionKind) -> &mut Names {
        &mut self.by_kind[by as usize]
    }

    fn of(&self, kind: SubscriptionKind) -> &Names {
        &self.by_kind[kind as usize]
    }
}

impl Channels {
    /// Sets the connections to the other nodes, which receive every message that is published here.
    pub fn connect(&self, peers: PeerHandle) {
        assert!(self.peers.set(peers).is_ok(), "a server has one transport");
    }

    /// Runs `PUBLISH` or `SPUBLISH`.
    pub(super) fn publish(&self, arguments: &[Bytes]) -> Answer {
        self.send(&Publication::of(arguments).ok_or(Failure::SYNTAX)?)
    }

    /// Refuses a message that cannot be sent. A transaction asks before its commit.
    pub(super) fn check(&self, publication: &Publication) -> Result<(), Failure> {
        publication.check_size().map_err(|problem| Failure::from(&problem))?;
        self.check_unreserved(&publication.channel)
    }

    /// Publishes to all nodes. Returns the number of the cluster's subscribers of the message.
    pub(super) fn send(&self, publication: &Publication) -> Answer {
        self.check(publication)?;
        // Counted first, since a subscriber may leave as soon as it has the message.
        let recipients = self.listeners().recipients(publication);
        let Publication { channel, message, is_sharded } = publication.clone();
        let published = ChannelMessage { channel, message, is_sharded, ..ChannelMessage::default() };
        self.send_to_peers(&published);
        self.deliver(&published);
        Ok(Reply::count(recipients))
    }

    /// Delivers a message to this node's clients.
    fn deliver(&self, published: &ChannelMessage) {
        self.deliver_about(published, &Subject::Channel, None);
    }

    /// The same, except for the clients of the cluster port that get the message from `leader`.
    fn deliver_about(&self, published: &ChannelMessage, subject: &Subject, leader: Option<NodeId>) {
        let ChannelMessage { channel, message, is_sharded, .. } = published;
        let kind = SubscriptionKind::of_channel(*is_sharded);
        let listeners = self.listeners();
        let by_name = listeners.of(kind).get_key_value(channel).map(|subscription| (kind, subscription));
        let is_of = |(pattern, _): &(&Bytes, _)| !is_sharded && glob::matches(pattern, channel);
        let by_pattern = listeners.of(SubscriptionKind::Pattern).iter().filter(is_of);
        for (kind, (name, clients)) in
            by_name.into_iter().chain(by_pattern.map(|it| (SubscriptionKind::Pattern, it)))
        {
            let word = Bytes::from_static(kind.words()[2].as_bytes());
            let pattern = (kind == SubscriptionKind::Pattern).then_some(name);
            let fields = [&word].into_iter().chain(pattern).chain([channel, message]);
            let push = Reply::Push(fields.cloned().map(Reply::Bulk).collect());
            let letter = Letter::new(&push, Protocol::Three, channel, subject.clone(), &self.memory);
            for mailbox in clients.values() {
                let client = leader.zip(mailbox.cluster_client.get());
                if !client.is_some_and(|(leader, client)| client.hears_from(leader, &listeners, kind, name)) {
                    mailbox.push(&letter);
                }
            }
        }
    }

    /// `PUBSUB`: the cluster's subscriptions that the client `may` make itself. A client of Redis Cluster adds up
    /// the subscribers of all nodes, so it gets only this node's numbers.
    pub(super) fn show(
        &self,
        arguments: &[Bytes],
        is_cluster_client: bool,
        may: impl Fn(&Need<'_>) -> bool,
    ) -> Answer {
        let listeners = self.listeners();
        let subcommand = arguments[1].to_ascii_lowercase();
        let kind = SubscriptionKind::of_channel(subcommand.starts_with(b"shard"));
        match (subcommand.as_slice(), &arguments[2..]) {
            (b"channels" | b"shardchannels", [] | [_]) => {
                let wanted = |name: &&Bytes| {
                    may(&channel_need(name))
                        && arguments.get(2).is_none_or(|pattern| glob::matches(pattern, name))
                };
                Ok(Reply::Array(
                    listeners.all_names(kind).into_iter().filter(wanted).cloned().map(Reply::Bulk).collect(),
                ))
            }
            (b"numsub" | b"shardnumsub", names) => {
                let count = |name| match is_cluster_client {
                    true => Reply::count(listeners.own_subscribers(kind, name)),
                    false => Reply::count(listeners.subscribers(kind, name)),
                };
                Ok(Reply::Array(
                    names.iter().flat_map(|name| [Reply::Bulk(name.clone()), count(name)]).collect(),
                ))
            }
            (b"numpat", []) => Ok(Reply::count(
                listeners
                    .all_names(SubscriptionKind::Pattern)
                    .into_iter()
                    .filter(|pattern| may(&pattern_need(pattern)))
                    .count(),
            )),
            _ => Err(Failure::known(
                "ERR quorate: PUBSUB has CHANNELS, NUMSUB, NUMPAT, SHARDCHANNELS and SHARDNUMSUB",
            )),
        }
    }

    /// Numbers of this node's subscribed names of each kind.
    pub(super) fn own_counts(&self) -> [usize; 3] {
        self.listeners().by_kind.each_ref().map(BTreeMap::len)
    }

    fn listeners(&self) -> MutexGuard<'_, Listeners> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Channels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channels").finish_non_exhaustive()
    }
}

/// One client's subscriptions. Dropping it ends them.
#[derive(Debug)]
pub(super) struct Listener {
    channels: Arc<Channels>,
    client: u64,
    pub(super) mailbox: Arc<Mailbox>,
    by_kind: [BTreeSet<Bytes>; 3],
    /// Whether the other nodes may lack a change of these subscriptions.
    has_changed: bool,
}

impl Listener {
    /// A client without subscriptions.
    pub(super) fn new(channels: Arc<Channels>, client: u64) -> Listener {
        let mailbox = Arc::new(Mailbox::new(channels.memory.clone()));
        Listener { channels, client, mailbox, by_kind: Default::default(), has_changed: false }
    }

    /// Number of subscribed names and patterns.
    pub(super) fn count(&self) -> usize {
        self.counts().iter().sum()
    }

    /// Numbers of the subscriptions of each kind.
    pub(super) fn counts(&self) -> [usize; 3] {
        self.by_kind.each_ref().map(BTreeSet::len)
    }

    /// The permissions that the subscriptions need.
    pub(super) fn needs(&self) -> impl Iterator<Item = Need<'_>> {
        let [names, patterns, sharded] = &self.by_kind;
        let names = names.iter().chain(sharded).map(|name| channel_need(name));
        names.chain(patterns.iter().map(|pattern| pattern_need(pattern)))
    }

    /// Adds subscriptions. Each has its own reply, although the client sent only one command.
    pub(super) fn add(&mut self, by: SubscriptionKind, names: &[Bytes]) -> Answer {
        let [word, ..] = by.words();
        let mut answers = Vec::new();
        for name in names {
            // A copy, since the original would keep the whole received buffer in memory.
            let name = &Bytes::copy_from_slice(name);
            if !self.own(by).contains(name) {
                let bytes = name.len() + NAME_BYTES;
                let channels = self.channels.clone();
                let mut listeners = channels.listeners();
                if name.len() > KEY_BYTES_MAX || listeners.bytes + bytes > NAMES_BYTES_MAX {
                    drop(listeners);
                    answers.push(Reply::from(Failure::new(format!(
                        "OVERLOADED not carried out: the name is longer than {KEY_BYTES_MAX} bytes, or this node's limit of subscriptions is reached"
                    ))));
                    continue;
                }
                listeners.bytes += bytes;
                if self.count() == 0 {
                    self.mailbox.note_first_subscription(Instant::now());
                }
                listeners.by(by).entry(name.clone()).or_default().insert(self.client, self.mailbox.clone());
                self.own(by).insert(name.clone());
                if is_for_events(by, name) {
                    channels.event_subscriptions.send_modify(|count| *count += 1);
                }
                channels.note_change(&mut listeners, by, name);
                self.has_changed = true;
            }
            answers.push(self.changed(by, word, Reply::Bulk(name.clone())));
        }
        Ok(Reply::Several(answers))
    }

    /// Removes subscriptions, or all if none is named.
    pub(super) fn remove(&mut self, by: SubscriptionKind, names: &[Bytes]) -> Answer {
        let [_, word, _] = by.words();
        let names = if names.is_empty() { self.own(by).iter().cloned().collect() } else { names.to_vec() };
        if names.is_empty() {
            return Ok(Reply::Several(vec![self.changed(by, word, Reply::Null)]));
        }
        let mut answers = Vec::new();
        for name in names {
            if self.own(by).remove(&name) {
                self.forget(by, &name);
                self.has_changed = true;
            }
            answers.push(self.changed(by, word, Reply::Bulk(name)));
        }
        Ok(Reply::Several(answers))
    }

    /// Waits until the other nodes count the current subscriptions.
    pub(super) async fn await_counted(&mut self) {
        if std::mem::take(&mut self.has_changed) {
            Box::pin(self.channels.await_peers()).await;
        }
    }

    /// Completes when there is a message. With RESP3, redirected invalidations need no subscription.
    pub(super) fn arrived(&self, protocol: Protocol) -> impl Future<Output = ()> + use<> {
        let mailbox = (self.count() > 0 || protocol == Protocol::Three).then(|| self.mailbox.clone());
        async move {
            let Some(mailbox) = mailbox else { return pending().await };
            mailbox.arrived().await;
        }
    }

    fn own(&mut self, by: SubscriptionKind) -> &mut BTreeSet<Bytes> {
        &mut self.by_kind[by as usize]
    }

    fn changed(&self, by: SubscriptionKind, word: &'static str, name: Reply) -> Reply {
        let [names, patterns, sharded] = self.counts();
        let count = if by == SubscriptionKind::Sharded { sharded } else { names + patterns };
        Reply::Push(vec![Reply::Bulk(Bytes::from_static(word.as_bytes())), name, Reply::count(count)])
    }

    fn forget(&self, by: SubscriptionKind, name: &Bytes) {
        let mut listeners = self.channels.listeners();
        listeners.bytes -= name.len() + NAME_BYTES;
        let all = listeners.by(by);
        let clients = all.get_mut(name).expect("it is there for each client that listens");
        clients.remove(&self.client);
        if clients.is_empty() {
            all.remove(name);
        }
        self.channels.note_change(&mut listeners, by, name);
        if is_for_events(by, name) {
            self.channels.event_subscriptions.send_modify(|count| *count -= 1);
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        for kind in SubscriptionKind::ALL {
            self.by_kind[kind as usize].iter().for_each(|name| self.forget(kind, name));
        }
        self.mailbox.close();
    }
}

#[cfg(test)]
mod tests {
    use types::limits::REDIS_VALUE_BYTES_MAX;

    use super::*;

    pub(super) fn listener(channels: &Arc<Channels>, client: u64, names: &[&'static str]) -> Listener {
        let mut listener = Listener::new(channels.clone(), client);
        listener
            .add(SubscriptionKind::Name, &names.iter().copied().map(Bytes::from).collect::<Vec<_>>())
            .unwrap();
        listener
    }

    #[test]
    fn each_listener_is_notified_once_and_in_order_until_it_leaves() {
        let channels = Arc::new(Channels::default());
        let (one, other) = (listener(&channels, 1, &["a", "b"]), listener(&channels, 2, &["a", "a"]));
        let publish_number = |channel: &'static str, number: u8| {
            channels.publish(&["publish".into(), channel.into(), Bytes::from(vec![number])]).unwrap()
        };
        assert_eq!(
            [publish_number("a", 1), publish_number("b", 2), publish_number("c", 3)],
            [Reply::Int(2), Reply::Int(1), Reply::Int(0)]
        );
        drop(other);
        assert_eq!(publish_number("a", 4), Reply::Int(1));
        let letters = one.mailbox.take(usize::MAX).unwrap();
        let encoded = letters.iter().map(|letter| Reply::Several(letter.parts(Protocol::Two).into()));
        let expected = [("a", 1), ("b", 2), ("a", 4)].map(|(channel, number)| {
            Reply::Push(vec![Reply::text("message"), Reply::text(channel), Reply::Bulk(vec![number].into())])
        });
        let bytes = |reply: Reply| reply.encoded(Protocol::Two);
        assert_eq!(Vec::from_iter(encoded.map(bytes)), expected.map(bytes));
        drop(one);
        let listeners = channels.listeners();
        assert!(listeners.of(SubscriptionKind::Name).is_empty() && listeners.bytes == 0);
    }

    #[test]
    fn a_stalled_listener_is_cut_off_and_blocks_no_other() {
        let channels = Arc::new(Channels::default());
        let (slow, quick) = (listener(&channels, 1, &["a"]), listener(&channels, 2, &["a"]));
        for sent in 1..=HARD_BYTES_MAX / REDIS_VALUE_BYTES_MAX + 1 {
            publish(&channels, REDIS_VALUE_BYTES_MAX);
            assert_eq!(quick.mailbox.take(usize::MAX).unwrap().len(), 1);
            assert_eq!(slow.mailbox.take(0).is_some(), sent * REDIS_VALUE_BYTES_MAX < HARD_BYTES_MAX);
        }
        drop((slow, quick));
        assert_eq!(channels.memory.bytes(), 0);
    }

    #[test]
    fn only_a_whole_minute_above_the_soft_limit_cuts_a_listener_off() {
        let channels = Arc::new(Channels::default());
        let slow = listener(&channels, 1, &["a"]);
        publish(&channels, SOFT_BYTES_MAX / 2);
        publish(&channels, SOFT_BYTES_MAX / 2);
        let is_closed_after = |time| slow.mailbox.close_if_overdue(Instant::now() + time).is_break();
        assert!(!is_closed_after(SOFT_TIME_MAX / 2));
        assert_eq!(slow.mailbox.take(1).unwrap().len(), 1);
        assert!(!is_closed_after(2 * SOFT_TIME_MAX));
        publish(&channels, SOFT_BYTES_MAX / 2);
        assert!(is_closed_after(SOFT_TIME_MAX) && slow.mailbox.take(1).is_none());
    }

    #[test]
    fn the_listeners_of_a_message_share_its_memory() {
        let channels = Arc::new(Channels::default());
        let listeners = Vec::from_iter((0..100).map(|client| listener(&channels, client, &["a"])));
        publish(&channels, REDIS_VALUE_BYTES_MAX);
        publish(&channels, REDIS_VALUE_BYTES_MAX);
        assert!(listeners.iter().all(|one| one.mailbox.take(usize::MAX).is_some_and(|all| all.len() == 2)));
    }

    fn publish(channels: &Channels, bytes: usize) {
        channels.publish(&["publish".into(), "a".into(), vec![0; bytes].into()]).unwrap();
    }
}
