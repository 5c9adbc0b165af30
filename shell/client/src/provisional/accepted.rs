//! The response to a write that a degraded node may have accepted.

use http::StatusCode;
use serde::{Deserialize, de::IgnoredAny};

use super::Provisional;
use crate::{Receipt, api::keys::AcceptedAnswer, client::Answer};

/// Result of a write whose caller handles provisional acceptance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a provisional write may still be refused"]
pub enum Accepted<T> {
    /// The write has the guarantee of the keyspace's contract.
    Acknowledged(T),
    /// The write is on the disks of a minority, and gets its outcome once a majority is back.
    Provisional {
        /// The write's ID and disks.
        write: Provisional,
        /// The result on the data of this side of the partition, without revisions. Reconciliation may have another
        /// result. `None` if the node returned no result, as for a repeated operation.
        preview: Option<T>,
        /// Guarantees of the response.
        receipt: Box<Receipt>,
    },
}

/// The fields that tell the responses with status 202 apart.
#[derive(Deserialize)]
struct AcceptanceMarks {
    provisional: Option<IgnoredAny>,
    #[serde(default)]
    reserved: bool,
}

/// The undecided write of a response, if there is one. Spends and releases of reservations are final.
pub(crate) fn undecided_write(answer: &Answer) -> Result<Option<(Provisional, Receipt)>, serde_json::Error> {
    let body = match answer {
        Answer::Reply(reply) if reply.status == StatusCode::ACCEPTED => &reply.body,
        _ => return Ok(None),
    };
    let marks: AcceptanceMarks = serde_json::from_slice(body)?;
    if marks.provisional.is_none() || marks.reserved {
        return Ok(None);
    }
    let AcceptedAnswer { provisional, receipt, .. } = serde_json::from_slice(body)?;
    Ok(provisional.map(|write| (write, receipt)))
}

/// Rule for a provisional write whose key the majority changed, where the contract would allow more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reconcile {
    /// The write is refused, and the majority's value stays.
    Refuse,
    /// The write waits for a [decision](crate::Keyspace::decide).
    Hold,
}

impl Reconcile {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Reconcile::Refuse => "refuse",
            Reconcile::Hold => "hold",
        }
    }
}
