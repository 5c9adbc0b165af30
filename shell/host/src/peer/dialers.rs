//! Starts a dialer for each contact of the roster, and stops it when the contact is gone.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use tokio::{sync::watch, task::JoinSet};
use types::NodeId;

use super::{Shared, crosses_sides, dialer, until_stopped};

/// The running dialers. Dropping this value ends them immediately.
pub struct Dialers {
    shared: Arc<Shared>,
    changes: watch::Receiver<()>,
    /// A dialer stops in order when its sender is dropped.
    stops: BTreeMap<NodeId, watch::Sender<bool>>,
    tasks: JoinSet<()>,
}

impl Dialers {
    /// Starts the dialers of the present contacts.
    pub fn start(shared: Arc<Shared>) -> Dialers {
        let changes = shared.options.disks.changes();
        let mut dialers = Dialers { shared, changes, stops: BTreeMap::new(), tasks: JoinSet::new() };
        dialers.follow();
        dialers
    }

    /// Follows the contacts until `stopped`, and then waits for the dialers.
    pub async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                Ok(()) = self.changes.changed() => self.follow(),
                () = self.shared.found_address.notified() => self.follow(),
                Some(_) = self.tasks.join_next() => {}
                () = until_stopped(&mut stopped) => break,
            }
        }
        self.stops.clear();
        while self.tasks.join_next().await.is_some() {}
    }

    fn follow(&mut self) {
        let contacts = self.shared.contacts();
        self.stops.retain(|peer, _| contacts.contains_key(peer));
        self.shared.links.retain(|peer| contacts.contains_key(&peer));
        for (peer, addresses) in contacts {
            if !addresses.is_empty() && !self.stops.contains_key(&peer) {
                let (stop, stopped) = watch::channel(false);
                self.stops.insert(peer, stop);
                let link = self.shared.links.open(peer);
                self.tasks.spawn(dialer::run(self.shared.clone(), peer, link, stopped));
            }
        }
        self.mark_sides();
    }

    /// Connections begin before the topology is known, so they negotiate only the ability to compress.
    fn mark_sides(&self) {
        let options = &self.shared.options;
        for (peer, link) in self.shared.metrics.links() {
            let crosses = options.disks.read(|roster| crosses_sides(roster.topology(), options.node, peer));
            link.crosses_sides.store(crosses, Ordering::Relaxed);
            link.compresses.store(options.compress.unwrap_or(crosses), Ordering::Relaxed);
        }
    }
}
