//! Running watches, as the APIs see them: events arrive in a channel, and credit goes back to the node.

use std::collections::{BTreeMap, VecDeque};

use node::{Input, WatchEvent, WatchRequest};
use tokio::sync::mpsc;
use types::Problem;

use super::{
    NodeHandle,
    inbox::{NodeMessage, WatchBatch},
};

impl NodeHandle {
    /// Starts a watch.
    pub(crate) fn watch(&self, request: WatchRequest) -> Result<Watching, Problem> {
        let mut all = self.watch_many();
        let token = all.begin(request)?;
        Ok(Watching { all, token })
    }

    /// A set of watches whose events arrive in one sequence.
    pub(crate) fn watch_many(&self) -> ManyWatching {
        let (sender, events) = mpsc::unbounded_channel();
        let (sender, undelivered, tokens) = (sender.downgrade(), VecDeque::new(), BTreeMap::new());
        ManyWatching { node: self.clone(), sender, events, undelivered, tokens }
    }
}

/// Credit is returned once it reaches a watch's buffer divided by this number, so that the node is not woken for each
/// event. The node sends while a watch has any credit, and the remaining parts are always enough.
const CREDIT_PARTS: u64 = 4;

/// Credit of one watch that was not returned to the node yet.
#[derive(Debug)]
struct Credit {
    taken_bytes: u64,
    buffer_bytes: u64,
}

/// A running watch. The node sends no more than this side has taken. Dropping it ends the watch.
#[derive(Debug)]
pub(crate) struct Watching {
    all: ManyWatching,
    token: u64,
}

impl Watching {
    /// The next event; `None` when the node has stopped or the watch has ended.
    pub(crate) async fn next(&mut self) -> Option<WatchEvent> {
        self.all.next().await.map(|(_, event)| event)
    }

    /// Returns credit for `bytes` bytes of events.
    pub(crate) fn taken(&mut self, bytes: u64) {
        self.all.taken(self.token, bytes);
    }
}

/// Running watches, each with a token. The node sends each no more than this side has taken, so the sum of their
/// buffers bounds the waiting events. Dropping it ends all watches.
#[derive(Debug)]
pub(crate) struct ManyWatching {
    node: NodeHandle,
    /// The node has the strong references, so the channel ends with the node's watches.
    sender: mpsc::WeakUnboundedSender<WatchBatch>,
    events: mpsc::UnboundedReceiver<WatchBatch>,
    /// Events that were received and not taken yet.
    undelivered: VecDeque<(u64, WatchEvent)>,
    tokens: BTreeMap<u64, Credit>,
}

impl ManyWatching {
    /// Starts a watch, and returns its token.
    pub(crate) fn begin(&mut self, request: WatchRequest) -> Result<u64, Problem> {
        let token = self.node.watch_token();
        let events = self.sender.upgrade().unwrap_or_else(|| self.renewed());
        let credit = Credit { taken_bytes: 0, buffer_bytes: request.buffer_bytes };
        self.node.push(NodeMessage::Watch { token, request, events })?;
        self.tokens.insert(token, credit);
        Ok(token)
    }

    /// The next event of any watch; `None` when the node has stopped or the last watch has ended.
    pub(crate) async fn next(&mut self) -> Option<(u64, WatchEvent)> {
        loop {
            if self.tokens.is_empty() {
                return None;
            }
            match self.undelivered.pop_front() {
                Some((token, event)) => {
                    if let Some(delivery) = self.noted(token, event) {
                        return Some(delivery);
                    }
                }
                None => {
                    let together = self.events.recv().await?;
                    self.receive(together);
                }
            }
        }
    }

    /// Like [`ManyWatching::next`], but only returns an event that is already available.
    pub(crate) fn ready(&mut self) -> Option<(u64, WatchEvent)> {
        loop {
            let Some((token, event)) = self.undelivered.pop_front() else {
                let together = self.events.try_recv().ok()?;
                self.receive(together);
                continue;
            };
            if let Some(delivery) = self.noted(token, event) {
                return Some(delivery);
            }
        }
    }

    fn receive(&mut self, (token, events): WatchBatch) {
        self.undelivered.extend(events.into_iter().map(|event| (token, event)));
    }

    /// A new channel. The old one ended with the last watch, so the node has none of these watches.
    fn renewed(&mut self) -> mpsc::UnboundedSender<WatchBatch> {
        while let Ok(together) = self.events.try_recv() {
            self.receive(together);
        }
        let (sender, events) = mpsc::unbounded_channel();
        (self.sender, self.events) = (sender.downgrade(), events);
        sender
    }

    /// Passes on an event, or drops it if its watch was ended here.
    fn noted(&mut self, token: u64, event: WatchEvent) -> Option<(u64, WatchEvent)> {
        let is_watched = match event {
            WatchEvent::Ended(_) => self.tokens.remove(&token).is_some(),
            _ => self.tokens.contains_key(&token),
        };
        is_watched.then_some((token, event))
    }

    /// Returns credit for `bytes` bytes of a watch's events.
    pub(crate) fn taken(&mut self, token: u64, bytes: u64) {
        let Some(credit) = self.tokens.get_mut(&token) else { return };
        credit.taken_bytes += bytes;
        if credit.taken_bytes >= credit.buffer_bytes / CREDIT_PARTS {
            let bytes = std::mem::take(&mut credit.taken_bytes);
            self.node.tell(Input::WatchCredit { token, bytes });
        }
    }

    /// Requests the progress of a watch.
    pub(crate) fn ask(&self, token: u64) {
        self.node.tell(Input::WatchAsk { token });
    }

    /// Ends a watch.
    pub(crate) fn end(&mut self, token: u64) {
        if self.tokens.remove(&token).is_some() {
            self.node.tell(Input::Unwatch { token });
        }
    }
}

impl Drop for ManyWatching {
    fn drop(&mut self) {
        for token in std::mem::take(&mut self.tokens).into_keys() {
            self.node.tell(Input::Unwatch { token });
        }
    }
}
