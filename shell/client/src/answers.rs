//! Results of calls: plain values, each with its receipt.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{Receipt, client::Answer};

/// Result of reading one key. The guarantee also covers the absence of the key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The value; `None` if the key does not exist.
    pub value: Option<Bytes>,
    /// Revision at which the key was created; 0 if it does not exist.
    pub create_revision: u64,
    /// Revision of the last change, which `if_revision` compares; 0 if the key does not exist, or the value is
    /// provisional.
    pub mod_revision: u64,
    /// Number of changes since the creation, from 1; 0 if the key does not exist.
    pub version: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

impl Entry {
    /// The value, if it exists and is valid UTF-8.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.value.as_ref()?).ok()
    }

    pub(crate) fn parse(answer: &Answer) -> Result<Entry, String> {
        let reply = match answer {
            Answer::Reply(reply) => reply,
            Answer::Absent(receipt) => {
                let receipt = *receipt.clone().ok_or("a missing key without a receipt")?;
                return Ok(Entry { value: None, create_revision: 0, mod_revision: 0, version: 0, receipt });
            }
        };
        let header = |name: &str| reply.headers.get(name).and_then(|value| value.to_str().ok());
        let number = |name| {
            header(name)
                .and_then(|text| text.parse().ok())
                .ok_or_else(|| format!("no header {name} with a number"))
        };
        let receipt = header("quorate-receipt").ok_or("no receipt")?;
        Ok(Entry {
            value: Some(reply.body.clone()),
            create_revision: number("quorate-create-revision")?,
            mod_revision: number("quorate-mod-revision")?,
            version: number("quorate-version")?,
            receipt: serde_json::from_str(receipt).map_err(|error| error.to_string())?,
        })
    }
}

/// Result of a successful write. With [`Ack::None`](crate::Ack::None) or [`Ack::Leader`](crate::Ack::Leader) the
/// write was only accepted, and has no revision yet.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// Revision of the write.
    pub revision: Option<u64>,
    /// Revision at which the key was created.
    #[serde(default)]
    pub create_revision: Option<u64>,
    /// Number of changes since the creation, from 1.
    #[serde(default)]
    pub version: Option<u64>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Result of a deletion, which also succeeds if the key did not exist.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Deleted {
    /// The keyspace's revision after the deletion.
    pub revision: Option<u64>,
    /// Whether the key existed.
    #[serde(default)]
    pub existed: Option<bool>,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Result of creating a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Created {
    /// Whether the keyspace is new.
    #[serde(default)]
    pub created: bool,
    /// Version of its contract, from 1.
    pub version: u64,
    /// Guarantees of the response.
    pub receipt: Receipt,
}

/// Parses the expiry of a key.
pub(crate) fn expiry(answer: &Answer) -> Result<Option<SystemTime>, String> {
    if matches!(answer, Answer::Absent(_)) {
        return Ok(None);
    }
    let expires_ms = json::<serde_json::Value>(answer)?.get("expires_ms").ok_or("no expiry")?.as_u64();
    Ok(expires_ms.and_then(|ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms))))
}

/// Parses the JSON document of a response.
pub(crate) fn json<T: DeserializeOwned>(answer: &Answer) -> Result<T, String> {
    match answer {
        Answer::Reply(reply) => serde_json::from_slice(&reply.body).map_err(|error| error.to_string()),
        Answer::Absent(_) => Err("there is no such key".to_owned()),
    }
}
