//! The data of a watch's server-sent events. The event `degraded` has a [`Degraded`](crate::receipt::Degraded), and
//! the event `error` has a [`Problem`](crate::problem::Problem).

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{binary::in_base64, keys::Version, receipt::Receipt};

/// The event `started`, with which a watch begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WatchStart {
    /// First revision that the watch reports.
    pub from_revision: u64,
    /// The consistency and durability guarantees that apply to this response.
    pub receipt: Receipt,
}

/// The event `changes`: all changes of one revision to the watched keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Change {
    /// The revision in the keys' shard.
    pub revision: u64,
    /// The events, one for each key.
    pub events: Vec<KeyEvent>,
    /// With the parameter `after`: the shard of the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
    /// With the parameter `after`: the position after which a watch continues with the next event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct KeyEvent {
    /// Whether the key was written or removed.
    #[serde(rename = "type", default)]
    pub kind: KeyEventKind,
    /// The key, percent-encoded.
    #[serde(rename = "key", default)]
    pub key_encoded: String,
    /// The key's bytes, in base64.
    #[serde(rename = "key_base64", with = "in_base64")]
    #[schemars(with = "String")]
    pub key: Bytes,
    /// The new version, unless the key was removed.
    #[serde(flatten)]
    pub now: Option<Version>,
    /// Revision of the previous change; 0 if the key did not exist.
    pub prev_revision: u64,
    /// The previous version, if the watch requested it.
    #[serde(rename = "prev", skip_serializing_if = "Option::is_none")]
    pub before: Option<Version>,
}

impl KeyEvent {
    /// The new value, if it exists and is valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(&self.now.as_ref()?.value).ok()
    }
}

/// Kind of a key's change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
#[non_exhaustive]
pub enum KeyEventKind {
    /// The key was written.
    Put,
    /// The key was removed.
    Delete,
    /// A kind that this release does not know.
    #[default]
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The event `progress`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WatchProgress {
    /// Revision up to which all changes were sent.
    pub revision: u64,
}

/// The event `restored`: the node reaches a majority again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MajorityRestored {}
