//! Running watches, as their receivers see them: events arrive in a queue, and credit goes back to the node.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
};

use keyspace::history::Revision;
use node::{Input, WatchEvent, WatchRequest};
use types::Problem;

use super::{NodeLink, inbox::NodeMessage, watch_queue};

impl NodeLink {
    /// Starts a watch.
    pub fn watch(&self, request: WatchRequest) -> Result<WatchHandle, Problem> {
        let mut all = self.watch_many();
        let token = all.begin(request)?;
        Ok(WatchHandle { all, token })
    }

    /// A set of watches whose events arrive in one sequence.
    pub fn watch_many(&self) -> WatchSet {
        WatchSet { node: self.clone(), events: watch_queue::Receiver::default(), tokens: BTreeMap::new() }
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
pub struct WatchHandle {
    all: WatchSet,
    token: u64,
}

impl WatchHandle {
    /// The next event; `None` when the node has stopped or the watch has ended.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        poll_fn(|context| self.all.poll_next(context)).await.map(|(_, event)| event)
    }

    /// Returns credit for `bytes` bytes of events.
    pub fn taken(&mut self, bytes: u64) {
        self.all.taken(self.token, bytes);
    }
}

/// Running watches, each with a token. The node sends each no more than this side has taken, so the sum of their
/// buffers bounds the waiting events. Dropping it ends all watches.
#[derive(Debug)]
pub struct WatchSet {
    node: NodeLink,
    events: watch_queue::Receiver,
    tokens: BTreeMap<u64, Credit>,
}

impl WatchSet {
    /// Starts a watch, and returns its token.
    pub fn begin(&mut self, request: WatchRequest) -> Result<u64, Problem> {
        let token = self.node.watch_token();
        let events = self.events.sender();
        let credit = Credit { taken_bytes: 0, buffer_bytes: request.buffer_bytes };
        self.node.push(NodeMessage::Watch { token, request, events })?;
        self.tokens.insert(token, credit);
        Ok(token)
    }

    /// The next event of any watch; `None` when the node has stopped or the last watch has ended.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<(u64, WatchEvent)>> {
        while !self.tokens.is_empty()
            && let Some((token, event)) = ready!(self.events.poll_next(context))
        {
            // Events of a watch that was ended here are dropped.
            let is_watched = match event {
                WatchEvent::Ended(_) => self.tokens.remove(&token).is_some(),
                _ => self.tokens.contains_key(&token),
            };
            if is_watched {
                return Poll::Ready(Some((token, event)));
            }
        }
        Poll::Ready(None)
    }

    /// The next event, if it has arrived and has changes for this watch. Also returns its bytes of credit.
    pub fn next_changes(&mut self, token: u64) -> Option<(Arc<Revision>, u64)> {
        let (_, event) = self
            .events
            .next_if(|(other, event)| *other == token && matches!(event, WatchEvent::Changed(_)))?;
        let bytes = event.bytes();
        let WatchEvent::Changed(changes) = event else { unreachable!("the condition requires changes") };
        Some((changes, bytes))
    }

    /// Returns credit for `bytes` bytes of a watch's events.
    pub fn taken(&mut self, token: u64, bytes: u64) {
        let Some(credit) = self.tokens.get_mut(&token) else { return };
        credit.taken_bytes += bytes;
        if credit.taken_bytes >= credit.buffer_bytes / CREDIT_PARTS {
            let bytes = std::mem::take(&mut credit.taken_bytes);
            self.node.tell(Input::WatchCredit { token, bytes });
        }
    }

    /// Requests the progress of a watch.
    pub fn ask(&self, token: u64) {
        self.node.tell(Input::WatchAsk { token });
    }

    /// Ends a watch.
    pub fn end(&mut self, token: u64) {
        if self.tokens.remove(&token).is_some() {
            self.node.tell(Input::Unwatch { token });
        }
    }
}

impl Drop for WatchSet {
    fn drop(&mut self) {
        for token in std::mem::take(&mut self.tokens).into_keys() {
            self.node.tell(Input::Unwatch { token });
        }
    }
}
