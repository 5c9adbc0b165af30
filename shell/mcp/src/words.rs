//! Receipts and errors in plain English.

use quorate::api::receipt::{Guarantee, Receipt};
use serde_json::Value;
use types::ErrorCode;

/// Explains a receipt in plain words.
///
/// # Errors
/// If the value is not a receipt.
pub fn receipt(receipt: &Value) -> Result<String, String> {
    // Some hosts send an object as JSON text.
    let parsed = receipt.as_str().and_then(|text| text.parse::<Value>().ok());
    let receipt = parsed.as_ref().unwrap_or(receipt);
    let Receipt {
        keyspace,
        delivered,
        degraded,
        revision,
        staleness_ms,
        acks,
        served_by,
        role,
        term,
        deduplicated,
        shards,
        shard_numbers,
        siblings,
        read_lease,
        pending,
        hint,
        ..
    } = serde_json::from_value(receipt.clone()).map_err(|error| format!("this is not a receipt: {error}"))?;
    let mut said = vec![match delivered {
        Guarantee::Linearizable => {
            "It reflects every write that was acknowledged before the request (linearizable).".to_owned()
        }
        Guarantee::Causal => {
            "It shows at least all that its session had seen; newer writes may be missing.".to_owned()
        }
        Guarantee::Bounded => "It is no older than the requested bound.".to_owned(),
        Guarantee::Provisional => "It is provisional: no majority has decided about it yet.".to_owned(),
        Guarantee::Eventual => "It may be old: it shows the local data of a replica.".to_owned(),
        _ => format!("Its guarantee is {}, which this release cannot explain.", receipt["delivered"]),
    }];
    match staleness_ms {
        Some(0) => {}
        Some(age) => said.push(format!("It was at most {age} ms old when it left the node.")),
        None => said.push("Its age is unknown.".to_owned()),
    }
    if acks.durable > 0 {
        said.push(format!("The write was on the disks of {} of {} replicas.", acks.durable, acks.of));
    } else if revision.is_none() && shards.is_none() {
        said.push(
            "It has no revision: the keyspace has none, or the write was not committed yet.".to_owned(),
        );
    }
    if let Some(revision) = revision {
        said.push(format!("It is of revision {revision} of keyspace {keyspace:?}."));
    }
    if deduplicated {
        said.push("It repeats the response to an earlier request with the same idempotency key: nothing was changed again.".to_owned());
    }
    if let Some(degraded) = degraded {
        said.push(format!("The keyspace is degraded: {}.", degraded.reason));
    }
    if let Some(pending) = pending {
        said.push(format!(
            "It lacks {pending} of the session's provisional writes, which have no outcome yet."
        ));
    }
    if let Some(numbers) = shard_numbers {
        said.push(format!("It took effect at one instant in the shards {numbers:?}."));
    } else if let Some(shards) = shards {
        said.push(format!("It combines {shards} shards, each with revisions of its own."));
    }
    if let Some(siblings) = siblings.filter(|siblings| *siblings > 1) {
        said.push(format!("The key has {siblings} concurrent values, which a writer should resolve."));
    }
    if let Some(lease) = read_lease {
        let drift = lease.clock_drift_percent_max;
        said.push(format!(
            "It depends on the leader's lease, and so on clocks that differ in speed by at most {drift}%."
        ));
    }
    said.push(match term {
        0 => format!("Node {served_by} answered it."),
        _ => format!("Node {served_by} decided it, as {role} in term {term}."),
    });
    said.extend(hint.map(|hint| format!("Advice: {hint}")));
    Ok(said.join(" "))
}

/// Returns the documentation page of an error code.
///
/// # Errors
/// If there is no such code.
pub fn error(code: &str) -> Result<String, String> {
    let page = ErrorCode::from_name(code).and_then(|code| error_pages::explain(code.name()));
    page.map(str::to_owned).ok_or_else(|| {
        let names: Vec<&str> = ErrorCode::ALL.iter().map(|code| code.name()).collect();
        format!("error code {code} does not exist; the codes are {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_receipt_is_described_in_words() {
        let mut read = json!({
            "keyspace": "default", "requested": "linearizable", "delivered": "eventual", "revision": 7,
            "staleness_ms": null, "acks": {"required": 0, "got": 0, "of": 3, "durable": 0}, "served_by": 1,
            "role": "follower", "term": 2, "attempts": 1,
        });
        assert_eq!(
            receipt(&read).unwrap(),
            "It may be old: it shows the local data of a replica. Its age is unknown. It is of revision 7 of \
             keyspace \"default\". Node 1 decided it, as follower in term 2."
        );
        (read["delivered"], read["role"]) = (json!("snapshot"), json!("witness"));
        let later = receipt(&read).unwrap();
        assert!(
            later.contains("\"snapshot\", which this release cannot") && later.contains("as witness"),
            "{later}"
        );
        assert!(receipt(&json!({"keyspace": "default"})).is_err());
        assert!(error("NO_QUORUM").unwrap().contains("majority"));
        assert!(error("no_quorum").is_err());
    }
}
