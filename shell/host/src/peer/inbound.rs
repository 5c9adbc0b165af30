//! The current incoming connection of each peer: at most one, the newest.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Mutex, MutexGuard},
};

use tokio::sync::oneshot;
use types::NodeId;

/// Claim of a connection to be its peer's only one. `close` resolves, with a reason, when the connection has to
/// close.
pub struct Claim {
    /// Number of the claim.
    pub number: u64,
    /// Receives the reason to close.
    pub close: oneshot::Receiver<String>,
}

/// The accepted connection of each peer.
#[derive(Default)]
pub struct Inbound {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    claims: u64,
    current: BTreeMap<NodeId, (u64, oneshot::Sender<String>)>,
}

impl Inbound {
    /// Registers a new connection as the peer's only one. An older connection is requested to close.
    pub fn claim(&self, peer: NodeId) -> Claim {
        let (sender, close) = oneshot::channel();
        let mut state = self.state();
        state.claims += 1;
        let number = state.claims;
        if let Some((_, older)) = state.current.insert(peer, (number, sender)) {
            // The older connection may have ended already.
            let _ = older.send("the peer connected again".into());
        }
        Claim { number, close }
    }

    /// Tells the peer's connection to close, if there is one.
    pub fn close(&self, peer: NodeId, reason: &str) {
        if let Some((_, connection)) = self.state().current.remove(&peer) {
            let _ = connection.send(reason.into());
        }
    }

    /// Removes a connection that has ended. Returns whether it was still its peer's only one.
    pub fn release(&self, peer: NodeId, number: u64) -> bool {
        match self.state().current.entry(peer) {
            Entry::Occupied(entry) if entry.get().0 == number => {
                entry.remove();
                true
            }
            _ => false,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the connections")
    }
}
