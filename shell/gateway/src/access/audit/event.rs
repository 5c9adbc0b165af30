//! One event of the audit log, and its JSON record.

use std::net::IpAddr;

use access::Credential;
use bytes::Bytes;
use serde::Serialize;
use types::{Applied, NodeId, Problem};

use crate::caller::Caller;

/// Longest action, user name and credential ID of a record, in bytes.
const NAME_BYTES_MAX: usize = 512;
/// Longest resource of an administrative call, in bytes. JSON's escapes can make it six times as long.
const RESOURCE_BYTES_MAX: usize = 64 * 1024;
/// Longest resource of a login, a denial or a data request, in bytes.
const SHORT_RESOURCE_BYTES_MAX: usize = 1024;
/// The action of logins.
pub(super) const LOGIN: &str = "login";
/// The action and the resource of a record that summarizes denials.
const ANY: &str = "*";

/// The outcome of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The caller had the permission. The record does not say that the call succeeded.
    Allowed,
    /// The login failed, or the caller lacked the permission.
    Denied,
    /// An allowed call was not applied.
    Failed,
    /// An allowed call may have been applied.
    Unknown,
}

impl Outcome {
    /// The outcome of an allowed call that ended with this error.
    pub fn of(problem: &Problem) -> Outcome {
        match problem.applied {
            Applied::NotApplied => Outcome::Failed,
            Applied::Unknown => Outcome::Unknown,
            Applied::Applied => Outcome::Allowed,
        }
    }
}

/// An action of a caller on a resource. It must have no value and no secret. Equal events are counted together.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Event {
    pub(super) api: Option<&'static str>,
    /// The port is left out, so that the connections of one client are counted together.
    pub(super) address: Option<IpAddr>,
    pub(super) user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) person: Option<String>,
    pub(super) credential: Option<String>,
    pub(super) action: String,
    pub(super) resource: String,
    pub(super) outcome: Outcome,
    #[serde(skip)]
    pub(super) frees_space: bool,
    #[serde(skip)]
    pub(super) creates_log: bool,
}

#[derive(Serialize)]
struct StoredRecord<'a> {
    time_ms: u64,
    node: u64,
    #[serde(flatten)]
    event: &'a Event,
    count: u64,
}

impl Event {
    /// An event of this caller. Texts above their limits are shortened.
    pub fn new(caller: &Caller, action: &str, resource: String, outcome: Outcome) -> Event {
        let credential = Some(caller.credential()).filter(|shown| !matches!(shown, Credential::None));
        Event {
            api: caller.api().map(|api| api.name()),
            address: caller.address().map(|address| address.ip().to_canonical()),
            user: caller.user().map(bounded_name),
            person: caller.issued().and_then(|issued| issued.person.as_deref()).map(bounded_name),
            credential: credential.map(|shown| bounded_name(&shown.to_string())),
            ..Event::of_node(action, resource, outcome)
        }
    }

    /// A failed login. `user` must be a known user or a verified subject, since other names may be passwords.
    pub fn failed_login(caller: &Caller, user: Option<&str>, reason: String) -> Event {
        let event = Event::new(caller, LOGIN, reason, Outcome::Denied);
        Event { user: user.map(bounded_name), person: None, credential: None, ..event }
    }

    /// The same event with the readable name of a verified token's subject.
    pub fn of_person(self, person: Option<&str>) -> Event {
        Event { person: person.map(bounded_name), ..self }
    }

    /// An event without a caller.
    pub(crate) fn of_node(action: &str, resource: String, outcome: Outcome) -> Event {
        Event {
            api: None,
            address: None,
            user: None,
            person: None,
            credential: None,
            action: bounded_name(action),
            resource: bounded(resource, RESOURCE_BYTES_MAX),
            outcome,
            frees_space: false,
            creates_log: false,
        }
    }

    /// The same call with a later outcome.
    pub fn with_outcome(self, outcome: Outcome) -> Event {
        Event { outcome, ..self }
    }

    /// Marks a call that frees disk space or withdraws rights. It continues when a full disk rejects its record.
    pub fn freeing_space(self) -> Event {
        Event { frees_space: true, ..self }
    }

    /// Marks a change of the users, roles or settings. The first such change creates the audit log.
    pub fn creating_the_log(self) -> Event {
        Event { creates_log: true, ..self }
    }

    /// The event with the shorter limit of frequent events.
    pub(super) fn shortened(self) -> Event {
        Event { resource: bounded(self.resource, SHORT_RESOURCE_BYTES_MAX), ..self }
    }

    /// The event that stands for all denials of this event's user, credential and address.
    pub(super) fn of_source(&self) -> Event {
        Event { action: ANY.to_owned(), resource: ANY.to_owned(), ..self.clone() }
    }

    /// The event that stands for all denials of this event's API.
    pub(super) fn of_api(&self) -> Event {
        Event { api: self.api, ..Event::of_node(ANY, ANY.to_owned(), self.outcome) }
    }

    /// The JSON record of `count` such events, the first of which happened at `time_ms`.
    pub(super) fn encode(&self, node: NodeId, time_ms: u64, count: u64) -> Bytes {
        let record = StoredRecord { time_ms, node: node.0, event: self, count };
        let mut json = serde_json::to_vec(&record).expect("a record is plain data");
        json.shrink_to_fit();
        json.into()
    }
}

fn bounded_name(name: &str) -> String {
    bounded(name.to_owned(), NAME_BYTES_MAX)
}

/// Cuts a text after at most `limit` bytes, and then adds its full length.
fn bounded(text: String, limit: usize) -> String {
    if text.len() <= limit {
        return text;
    }
    format!("{}… ({} bytes)", &text[..text.floor_char_boundary(limit)], text.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_record_has_all_fields() {
        let event = Event {
            api: Some("redis"),
            address: Some([10, 0, 0, 7].into()),
            user: Some("zoë".to_owned()),
            ..Event::of_node("write", "café/\\xff\n".to_owned(), Outcome::Denied)
        };
        let expected = concat!(
            r#"{"time_ms":5,"node":2,"api":"redis","address":"10.0.0.7","user":"zoë","credential":null,"#,
            r#""action":"write","resource":"café/\\xff\n","outcome":"denied","count":3}"#
        );
        assert_eq!(event.encode(NodeId(2), 5, 3), expected);
    }

    proptest! {
        #[test]
        fn a_long_text_is_cut_between_characters(whole in "\\PC{0,40}", limit in 0..64_usize) {
            let cut = bounded(whole.clone(), limit);
            if whole.len() <= limit {
                prop_assert_eq!(cut, whole);
            } else {
                let kept = cut.strip_suffix(&format!("… ({} bytes)", whole.len())).unwrap();
                prop_assert!(whole.starts_with(kept) && kept.len() <= limit && kept.len() + 4 > limit);
            }
        }
    }
}
