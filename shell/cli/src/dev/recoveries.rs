//! The nodes that a recovery has removed from the cluster of `quorate dev`.
//!
//! Such nodes must not start again: together they may be a majority, and would serve until they meet a survivor. The
//! plans that the survivors keep name these nodes, so no login is needed.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use http::Method;
use quorate::{Transport, wire::Request};
use serde::Deserialize;
use supervisor::{Directory, Ports};

use crate::args::dev_endpoint;

/// Time limit of the question whether a survivor is ready.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// The part of a recovery's plan that names the removed nodes.
#[derive(Deserialize)]
struct AppliedPlan {
    lost: Vec<u16>,
}

/// Marks the lost nodes of each recovery as removed.
pub(super) struct Recoveries {
    directory: Directory,
    transport: Transport,
    /// The plans whose lost nodes are marked.
    followed: BTreeSet<PathBuf>,
}

impl Recoveries {
    /// Follows the recoveries that precede the start of the nodes.
    pub(super) fn before_start(directory: Directory) -> io::Result<Recoveries> {
        let mut recoveries = Recoveries { directory, transport: Transport::new(), followed: BTreeSet::new() };
        for (_, plan) in recoveries.new_plans()? {
            recoveries.mark_lost(&plan)?;
        }
        Ok(recoveries)
    }

    /// Follows the recoveries of running nodes. A survivor deletes a plan that it refuses, so a plan counts only once
    /// its survivor is ready.
    pub(super) async fn follow(&mut self, ports: Ports) -> io::Result<()> {
        for (node, plan) in self.new_plans()? {
            let (path, endpoint) = ("/readyz".to_owned(), dev_endpoint(ports.http(node).port()));
            let probe = Request { method: Method::GET, path, headers: Vec::new(), body: Bytes::new() };
            if self.transport.send(&endpoint, &probe, PROBE_TIMEOUT).await.is_ok() && plan.exists() {
                self.mark_lost(&plan)?;
            }
        }
        Ok(())
    }

    fn new_plans(&self) -> io::Result<Vec<(u16, PathBuf)>> {
        let plan_of = |node: u16| Some((node, offline::newest_plan_file(&self.directory.data(node))?));
        let plans = self.directory.nodes()?.numbers.into_iter().filter_map(plan_of);
        Ok(plans.filter(|(_, plan)| !self.followed.contains(plan)).collect())
    }

    fn mark_lost(&mut self, plan: &Path) -> io::Result<()> {
        // No node reads the file. Without its list, each lost node ends when it meets a survivor.
        let applied =
            fs::read(plan).ok().and_then(|bytes| serde_json::from_slice::<AppliedPlan>(&bytes).ok());
        applied.iter().flat_map(|plan| &plan.lost).try_for_each(|node| self.directory.mark_removed(*node))?;
        self.followed.insert(plan.to_owned());
        Ok(())
    }
}
