//! The limits of users on this node: requests and bytes per second, and connections.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use access::Limits;
use host::admission::RETRY_AFTER_MS;
use tokio::time::sleep;
use types::{ErrorCode, Problem};

use super::Pass;
use crate::admission::{Paces, WAIT_MS_MAX};

/// The use of all users.
#[derive(Debug, Default)]
pub(super) struct Limiter {
    rates: Mutex<Rates>,
    connections: Arc<Connections>,
}

#[derive(Debug, Default)]
pub(super) struct Rates {
    requests: Paces,
    bytes: Paces,
}

/// The number of connections of each user who has one.
type Connections = Mutex<BTreeMap<String, u32>>;

/// A limit that rejects a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Excess {
    pub(super) name: &'static str,
    pub(super) limit: u64,
    pub(super) retry_after_ms: u64,
}

impl Excess {
    fn problem(&self, user: &str) -> Problem {
        let Excess { name, limit, retry_after_ms } = *self;
        let problem = Problem::not_applied(
            ErrorCode::Overloaded,
            format!("the user {user:?} has reached the limit {name} = {limit} on this node"),
            format!(
                "retry after {retry_after_ms} ms, and use less; or ask an administrator to raise the limit"
            ),
        );
        Problem { retry_after_ms: Some(retry_after_ms), ..problem }
    }
}

impl Rates {
    /// Takes turns of a user, and returns the time to wait for them and for the user's earlier bytes, in milliseconds.
    /// A rejected request takes nothing.
    pub(super) fn take(
        &mut self,
        now_ms: u64,
        user: &str,
        limits: Limits,
        turns: u64,
        wait_ms_max: u64,
    ) -> Result<u64, Excess> {
        let take = |paces: &mut Paces, name: &'static str, limit: Option<u64>, turns: u64| match limit {
            Some(limit) => paces
                .take(now_ms, user, limit, turns, wait_ms_max)
                .map_err(|retry_after_ms| Excess { name, limit, retry_after_ms }),
            None => Ok(0),
        };
        let for_bytes = take(&mut self.bytes, "bytes_per_s", limits.bytes_per_s, 0)?;
        let requests_per_s = limits.requests_per_s.filter(|_| turns > 0).map(u64::from);
        Ok(for_bytes.max(take(&mut self.requests, "requests_per_s", requests_per_s, turns)?))
    }

    /// Counts bytes, which delay the user's next requests.
    pub(super) fn spend(&mut self, now_ms: u64, user: &str, bytes_per_s: u64, bytes: u64) {
        self.bytes.owe(now_ms, user, bytes_per_s, bytes);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A connection's place among the connections of its user. Dropping it frees the place.
#[derive(Debug, Default)]
pub struct ConnectionPermit(Option<(Arc<Connections>, String)>);

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let Some((connections, user)) = &self.0 else { return };
        let mut connections = lock(connections);
        match connections.get_mut(user) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(connections.remove(user)),
        }
    }
}

impl Limiter {
    /// Counts a connection also without a limit, so that a new limit includes it.
    pub(super) fn connect(&self, user: &str, limit: Option<u32>) -> Result<ConnectionPermit, Excess> {
        let mut connections = lock(&self.connections);
        let count = connections.get(user).copied().unwrap_or(0);
        if let Some(limit) = limit.filter(|limit| count >= *limit) {
            return Err(Excess { name: "connections", limit: limit.into(), retry_after_ms: RETRY_AFTER_MS });
        }
        connections.insert(user.to_owned(), count + 1);
        Ok(ConnectionPermit(Some((self.connections.clone(), user.to_owned()))))
    }
}

impl Pass {
    /// The caller's principal and limits. Only stored users and subjects have limits.
    fn limits(&self) -> Option<(&str, Limits)> {
        let user = self.caller.principal().filter(|_| self.has_stored_rights())?;
        Some((user, self.with_rights(|rights| rights.limits()).ok()?))
    }

    /// Waits for the turn of a request under the user's limits, or rejects it if the wait would be long.
    pub(crate) async fn charge(
        &self,
        turns: u64,
        bytes: impl FnOnce() -> usize,
        time_limit: Duration,
    ) -> Result<(), Problem> {
        let Some((user, limits)) = self.limits() else { return Ok(()) };
        if limits.requests_per_s.is_none() && limits.bytes_per_s.is_none() {
            return Ok(());
        }
        let wait_ms_max = WAIT_MS_MAX.min(time_limit.as_millis() as u64 / 2);
        let taken =
            lock(&self.gate.limiter.rates).take(self.gate.link.now_ms(), user, limits, turns, wait_ms_max);
        let wait_ms = taken.map_err(|excess| {
            self.gate.metrics.admission.too_fast.inc();
            excess.problem(self.caller.user().unwrap_or_default())
        })?;
        self.spend(bytes);
        if wait_ms > 0 {
            sleep(Duration::from_millis(wait_ms)).await;
        }
        Ok(())
    }

    /// Counts bytes for the user's limit.
    pub(super) fn spend(&self, bytes: impl FnOnce() -> usize) {
        if let Some((user, Limits { bytes_per_s: Some(per_s), .. })) = self.limits() {
            let bytes = bytes() as u64;
            lock(&self.gate.limiter.rates).spend(self.gate.link.now_ms(), user, per_s, bytes);
        }
    }

    /// Counts a connection of the caller.
    pub(crate) fn connect(&self) -> Result<ConnectionPermit, Problem> {
        let Some((user, limits)) = self.limits() else { return Ok(ConnectionPermit::default()) };
        self.gate
            .limiter
            .connect(user, limits.connections)
            .map_err(|excess| excess.problem(self.caller.user().unwrap_or_default()))
    }
}
