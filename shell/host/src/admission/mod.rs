//! The order in which requests reach the node, and their rejection under overload. A request is rejected before it
//! costs anything, and the error says when to retry.

mod flight;
mod queue;

use std::{fmt, str::FromStr};

use types::{ErrorCode, Problem};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(crate) use flight::ForwardingBudget;
pub(crate) use queue::{FairQueue, Outcome};

use queue::DELAY_US_MAX;

/// Time until a retry when no better estimate is known.
pub const RETRY_AFTER_MS: u64 = 1_000;
/// Number of distinct flows for each priority. It bounds the search for the longest flow.
const FLOWS: u64 = 1_024;

/// Priority of a request over others that wait at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// A person or service waits for the response: more turns, and rejected last.
    High,
    /// The default.
    #[default]
    Normal,
    /// No one waits for the response: served with spare capacity, and rejected first.
    Low,
}

impl Priority {
    const ALL: [Priority; 3] = [Priority::High, Priority::Normal, Priority::Low];

    /// The name in requests.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Priority::High => "high",
            Priority::Normal => "normal",
            Priority::Low => "low",
        }
    }

    /// Requests that a flow may send to the node before the next flow has its turn.
    fn turn(self) -> u64 {
        match self {
            Priority::High => 64,
            Priority::Normal => 16,
            Priority::Low => 4,
        }
    }

    /// Average waiting time that a flow may have before some of its requests are rejected, in microseconds.
    fn delay_us_max(self) -> u64 {
        match self {
            Priority::High => 2 * DELAY_US_MAX,
            Priority::Normal => DELAY_US_MAX,
            Priority::Low => DELAY_US_MAX / 4,
        }
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Priority {
    type Err = String;

    fn from_str(text: &str) -> Result<Priority, String> {
        let found = Priority::ALL.into_iter().find(|priority| priority.name() == text);
        found.ok_or_else(|| "the priority must be high, normal or low".to_owned())
    }
}

/// The place of a request in the fair queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueKey {
    /// Hash of the client, keyspace and priority. Few other clients share it.
    pub(crate) flow: u64,
    /// Priority of the request.
    pub(crate) priority: Priority,
}

impl QueueKey {
    /// The flow of a client's requests to a keyspace.
    pub fn new(principal: &str, keyspace: &str, priority: Priority) -> QueueKey {
        let flow = xxh3_64_with_seed(keyspace.as_bytes(), xxh3_64(principal.as_bytes()));
        QueueKey { flow: flow % FLOWS + FLOWS * priority as u64, priority }
    }

    /// The flow of one of several users behind the same client name.
    pub fn of_user(self, user: &str) -> QueueKey {
        let flow = xxh3_64_with_seed(user.as_bytes(), self.flow % FLOWS);
        QueueKey { flow: flow % FLOWS + FLOWS * self.priority as u64, ..self }
    }

    /// The same request in a separate flow, so that it is served in the next round, however many other requests of
    /// the client wait.
    pub fn apart(self) -> QueueKey {
        QueueKey { flow: self.flow % FLOWS + FLOWS * Priority::ALL.len() as u64, priority: Priority::High }
    }
}

/// Error for a request that the overloaded node rejects.
pub(crate) fn overloaded(retry_after_ms: u64) -> Problem {
    let message = "this node is overloaded, and the request waited too long";
    let next_step =
        format!("retry after {retry_after_ms} ms; send fewer requests at once if the error persists");
    let problem = Problem::not_applied(ErrorCode::Overloaded, message, next_step);
    Problem { retry_after_ms: Some(retry_after_ms), ..problem }
}

/// Error for a request whose deadline has passed.
pub(crate) fn expired() -> Problem {
    Problem::not_applied(
        ErrorCode::DeadlineExceeded,
        "the deadline passed while the request was queued on this node",
        "retry with a longer deadline, or on another node",
    )
}
