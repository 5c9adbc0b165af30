//! Calls about provisional writes. One node answers a lookup from its own replica, with or without a majority.
//! Changes need a majority.

use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;

use super::{Differences, Outcome, Outcomes, Pending, Report, Undone};
use crate::{
    Applied, Error, Keyspace, answers,
    api::provisional::{Acknowledged, DecisionRequest},
    outgoing::{Class, Outgoing, encode},
};

/// Longest wait for an outcome at one node. Another node may know the outcome sooner.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Time for a node's response after its wait has ended.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// Pause after a failed lookup, while a call waits for an outcome.
const PAUSE: Duration = Duration::from_millis(200);

/// Decision about a held write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Apply the write to the key's current value.
    Apply,
    /// Keep the key's current value.
    Refuse,
}

impl Keyspace {
    /// Looks up the state of a provisional write.
    ///
    /// # Errors
    /// If the ID is malformed, or no node responds.
    pub async fn outcome(&self, id: &str) -> Result<Report, Error> {
        self.query(&write_path(id), None).await
    }

    /// Waits until a provisional write is [reconciled](super::State::is_reconciled), across failures of nodes. Returns
    /// the last known state if `patience` ends first.
    ///
    /// # Errors
    /// If the ID is malformed, or no node responds within `patience`.
    pub async fn wait_for_outcome(&self, id: &str, patience: Duration) -> Result<Report, Error> {
        let end = self.client.now().saturating_add(patience);
        // This class gives waiting lookups their own bulkhead, separate from that of reads.
        let lookup = self.outgoing(Class::Read, Method::GET, &write_path(id));
        let mut outgoing = Outgoing { class: Class::Wait, repeatable: true, ..lookup };
        let mut known = None;
        loop {
            let wait = end.saturating_sub(self.client.now()).min(WAIT_MAX);
            outgoing.ask("wait", format!("{}ms", wait.as_millis().max(1)));
            outgoing.patience = Some(wait + RESPONSE_MAX);
            outgoing.deadline = Some(wait + self.client.settings().deadline);
            match self.send::<Report>(&outgoing).await {
                Err(error) if error.is_temporary() && self.client.now() >= end => return known.ok_or(error),
                Ok(report) if !report.outcome.state.is_reconciled() && self.client.now() < end => {
                    known = Some(report)
                }
                Err(error) if error.is_temporary() => tokio::time::sleep(PAUSE).await,
                result => return result,
            }
        }
    }

    /// Watches the outcomes of all provisional writes: after a [cursor](Outcomes::cursor), from the oldest that is
    /// kept with `Some("0")`, or from now on with `None`.
    ///
    /// # Errors
    /// If the cursor is invalid, or no node responds.
    pub async fn outcomes(&self, after: Option<&str>) -> Result<Outcomes, Error> {
        Outcomes::begin(self, after).await
    }

    /// Reads a page of the writes that are pending on the responding node. `after` is the previous page's `next`.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn pending(&self, after: Option<&str>) -> Result<Pending, Error> {
        self.query("provisional", after).await
    }

    /// Reads a page of the writes that were not simply applied. `after` is the previous page's `next`.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn differences(&self, after: Option<&str>) -> Result<Differences, Error> {
        self.query("differences", after).await
    }

    /// Like [`Keyspace::differences`], with at most `limit` differences: 1 to 1,000.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn differences_limited(&self, after: Option<&str>, limit: u32) -> Result<Differences, Error> {
        let mut call = self.query::<Differences>("differences", after);
        call.outgoing.ask("limit", limit.to_string());
        call.await
    }

    /// Decides a held write, and returns its final outcome. The outcome can differ from the decision: another client
    /// may have decided first, or the write may exceed a quota.
    ///
    /// # Errors
    /// If the write is not reconciled yet, or no majority responds.
    pub async fn decide(&self, id: &str, decision: Decision) -> Result<Outcome, Error> {
        let decision = match decision {
            Decision::Apply => DecisionRequest::APPLY,
            Decision::Refuse => DecisionRequest::REFUSE,
        };
        let outgoing = self.outgoing(Class::Write, Method::POST, &format!("{}/decision", write_path(id)));
        self.send(&outgoing.json(&DecisionRequest { decision: decision.to_owned() })).await
    }

    /// Reverses a difference, and removes it from the list: restores the value that an applied write replaced, or
    /// carries out a refused write.
    ///
    /// # Errors
    /// [`Code::Conflict`](crate::Code::Conflict) if the key has changed since its reconciliation.
    pub async fn undo(&self, id: &str) -> Result<Undone, Error> {
        let outgoing = self.outgoing(Class::Write, Method::POST, &format!("{}/undo", difference_path(id)));
        self.send(&outgoing).await
    }

    /// Removes a difference from the list, and returns the number of removed differences: 0 or 1.
    ///
    /// # Errors
    /// If the write is held, or no majority responds.
    pub async fn acknowledge(&self, id: &str) -> Result<u64, Error> {
        let outgoing = self.outgoing(Class::Write, Method::DELETE, &difference_path(id));
        Ok(self.send::<Acknowledged>(&outgoing).await?.acknowledged)
    }

    /// Removes the differences up to a page's [`through`](Differences::through) from the list, and returns their
    /// number. Held writes and later differences stay.
    ///
    /// # Errors
    /// If no majority responds.
    pub async fn acknowledge_through(&self, through: &str) -> Result<u64, Error> {
        let mut outgoing = self.outgoing(Class::Write, Method::DELETE, "differences");
        outgoing.ask("through", through);
        Ok(self.send::<Acknowledged>(&outgoing).await?.acknowledged)
    }

    async fn send<T: DeserializeOwned>(&self, outgoing: &Outgoing) -> Result<T, Error> {
        let applied = if outgoing.class == Class::Write { Applied::Applied } else { Applied::NotApplied };
        answers::json(&self.client.call(outgoing).await?).map_err(|error| Error::misread(applied, error))
    }
}

fn write_path(id: &str) -> String {
    format!("provisional/{}", encode(id.as_bytes()))
}

fn difference_path(id: &str) -> String {
    format!("differences/{}", encode(id.as_bytes()))
}
