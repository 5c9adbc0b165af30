//! Coalescing of identical reads. A strong read may only share the response to a request that was sent after the
//! read began: an earlier request may return a state from before a write that the reader knows of. So reads that
//! arrive while a request is under way wait for it, and share the next one. At most one request for a key is under
//! way, however many callers read it.

use std::collections::BTreeMap;

/// Shares requests between identical reads. `W` is a waiting caller.
#[derive(Clone, Debug)]
pub struct Coalesce<K, W> {
    reads: BTreeMap<K, ReadWaiters<W>>,
}

#[derive(Clone, Debug)]
struct ReadWaiters<W> {
    waiting: Vec<W>,
    gathering: Vec<W>,
}

impl<K, W> Default for Coalesce<K, W> {
    fn default() -> Coalesce<K, W> {
        Coalesce { reads: BTreeMap::new() }
    }
}

impl<K: Ord, W> Coalesce<K, W> {
    /// Adds a reader. Returns whether a request must be sent now, because none is running. `strong` readers do not
    /// share earlier requests.
    pub fn join(&mut self, key: K, strong: bool, waiter: W) -> bool {
        if let Some(shared) = self.reads.get_mut(&key) {
            if strong {
                shared.gathering.push(waiter)
            } else {
                shared.waiting.push(waiter)
            }
            return false;
        }
        self.reads.insert(key, ReadWaiters { waiting: vec![waiter], gathering: Vec::new() });
        true
    }

    /// Handles a response. Returns the callers that it is for, and whether another request must be sent for those
    /// that arrived meanwhile.
    pub fn on_answer(&mut self, key: &K) -> (Vec<W>, bool) {
        let Some(shared) = self.reads.get_mut(key) else { return (Vec::new(), false) };
        let recipients = std::mem::replace(&mut shared.waiting, std::mem::take(&mut shared.gathering));
        let again = !shared.waiting.is_empty();
        if !again {
            self.reads.remove(key);
        }
        (recipients, again)
    }
}
