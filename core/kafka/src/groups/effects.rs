//! The results of a coordinator's steps: responses, and events for the server's log.

use super::{Client, limits::LABEL_BYTES_MAX, messages::*};
use crate::{Code, Failure, Role};

/// Identifies a request until its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub(super) u64);

/// The response to the [`Request`](super::Request) of the same name. `Consumer` also answers a share consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the types name the variants")]
pub enum Reply {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(HeartbeatResponse),
    Leave(LeaveGroupResponse),
    Consumer(ConsumerGroupHeartbeatResponse),
}

impl Reply {
    pub(super) fn join_error(error_code: Code, member_id: &str) -> Reply {
        Reply::Join(JoinGroupResponse { error_code, member_id: member_id.to_owned(), ..Default::default() })
    }

    pub(super) fn sync_error(error_code: Code) -> Reply {
        Reply::Sync(SyncGroupResponse { error_code, ..Default::default() })
    }

    /// The same response with an error.
    pub fn failed(mut self, failure: &Failure) -> Reply {
        let code = failure.code(Role::Coordinator);
        match &mut self {
            Reply::Join(response) => response.error_code = code,
            Reply::Sync(response) => response.error_code = code,
            Reply::Heartbeat(response) => response.error_code = code,
            Reply::Leave(response) => response.error_code = code,
            Reply::Consumer(response) => {
                response.error_code = code;
                response.error_message = Some(failure.to_string());
            }
        }
        self
    }
}

/// A change of a group that operators look for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields need no comment")]
pub enum Event {
    /// A member was removed.
    Left { member: String, client: Client, why: Departure },
    /// A generation, or an epoch, got its assignment.
    Assigned { generation: i32, members: usize },
    /// A group with members changed to this `group.protocol`.
    Converted { protocol: &'static str },
}

/// The reason for a member's removal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Departure {
    #[error("a client requested it{}", .0.as_ref().map(|reason| format!(": {reason:?}")).unwrap_or_default())]
    Requested(Option<String>),
    #[error("it sent no heartbeat within its session timeout of {0} ms")]
    Silent(u64),
    #[error("it did not join again within the rebalance timeout (max.poll.interval.ms)")]
    NoJoin,
    #[error("it did not send SyncGroup within the rebalance timeout (max.poll.interval.ms)")]
    NoSync,
    #[error("it did not revoke partitions within the rebalance timeout (max.poll.interval.ms)")]
    NoRevocation,
    #[error("a new member has its group.instance.id")]
    Replaced,
    #[error("the topic {0:?} was deleted and created again")]
    TopicRecreated(String),
}

/// Collects the results of steps until the group's next store.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) replies: Vec<(Ticket, Reply)>,
    pub(super) events: Vec<Event>,
    /// Whether the state differs from the last state that was given to the log.
    pub(super) changed: bool,
}

impl Effects {
    pub(super) fn reply(&mut self, ticket: Ticket, reply: Reply) {
        self.replies.push((ticket, reply));
    }

    pub(super) fn record(&mut self, event: Event) {
        self.events.push(event);
        self.changed = true;
    }

    pub(super) fn left(&mut self, member: &str, client: &Client, why: Departure) {
        self.record(Event::Left { member: member.to_owned(), client: client.clone(), why });
    }
}

/// A client's free text, cut to the limit.
pub(super) fn label(text: &str) -> String {
    text[..text.floor_char_boundary(LABEL_BYTES_MAX)].to_owned()
}
