//! Marks of this node's disk, by which its peers recognize an image of the running node as an old copy.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::{JoinSet, spawn_blocking},
    time::sleep,
};
use types::{ClusterVersion, Feature};

use super::{MemberRequest, Members};

/// Time between two marks. A mark costs each node a write of a small file.
const MARK_EVERY: Duration = Duration::from_secs(60);

impl Members {
    /// Marks the disk until the node stops.
    pub(crate) async fn mark_forever(self: Arc<Self>) {
        loop {
            sleep(MARK_EVERY).await;
            self.mark().await;
        }
    }

    /// Marks the disk, and tells the peers. A node marks only while it reaches all members: an old copy that some
    /// members accept must not overtake the marks that an absent member knows.
    pub(crate) async fn mark(self: &Arc<Self>) {
        let peers = Vec::from_iter(self.others(self.node));
        let version = self.reach.get().map(|reach| reach.node.view().cluster_version());
        if !version.is_some_and(|version| version.has(Feature::DiskMarks))
            || peers.is_empty()
            || !peers.iter().all(|peer| self.is_connected(*peer))
        {
            return;
        }
        let disks = self.disks.clone();
        match spawn_blocking(move || disks.mark()).await {
            Ok(Ok(Some(mark))) => {
                let tell = |peer| {
                    let (members, node) = (self.clone(), self.node);
                    async move { members.ask(peer, MemberRequest::Mark { node, mark }).await }
                };
                JoinSet::from_iter(peers.into_iter().map(tell)).join_all().await;
            }
            Ok(Err(error)) => tracing::debug!(%error, "the disk has got no mark"),
            Ok(Ok(None)) | Err(_) => {}
        }
    }
}
