//! Commands on all keys with a prefix: `quorate list` and `quorate delete --prefix`.

use std::io::{self, Write};

use quorate::{
    Item, KeyPart, Keyspace, ReadCall, Receipt, tuple_of,
    txn::{self, Done},
};
use serde_json::{Value, json};
use types::limits::{RANGE_ITEMS_MAX, TXN_DELETED_KEYS_MAX};

use crate::{
    args::{Delete, List},
    client::Call,
    commands::{change, receipt_lines, with_options},
    failure::Failure,
    keyspaces::confirm,
    output::{escaped, readable, say, say_result, verbatim, verbatim_items},
    provisional::notices,
};

/// `quorate list`.
///
/// # Errors
/// If the cluster does not respond, or the first page's position is compacted before the last page is read.
pub async fn list(args: List, json: bool) -> Result<(), Failure> {
    let keyspace = args.connection.keyspace()?;
    let prefix = crate::args::bytes_of(&args.prefix);
    let (mut left, mut cursor) = (args.limit.unwrap_or(u64::MAX), None::<String>);
    let mut out = io::BufWriter::new(io::stdout());
    let (mut count, mut weakest, mut receipt) = (0_u64, None::<Receipt>, Value::Null);
    let mut position = args.at.clone();
    // The JSON document begins with the first item, so that a rejected request prints nothing.
    let opening = "{\"items\":[";
    while left > 0 {
        let limit = RANGE_ITEMS_MAX.min(u32::try_from(left).unwrap_or(u32::MAX));
        let call = keyspace.list(&prefix).limit(limit);
        let call = if args.values { call } else { call.without_values() };
        let call = if args.descending { call.parameter("descending", "true") } else { call };
        let call = cursor.as_deref().into_iter().fold(call, ReadCall::after);
        let call = match (args.revision, &position) {
            (Some(revision), _) => call.at_revision(revision),
            (None, Some(position)) => call.at(position),
            (None, None) if cursor.is_none() => call.snapshot(),
            (None, None) => call,
        };
        let page = with_options(call, &args.reading).send().await?;
        if cursor.is_none() {
            position.clone_from(&page.position);
        }
        left -= (page.items.len() as u64).min(left);
        if json {
            for (mut item, Item { key, .. }) in verbatim_items(&page, "items").into_iter().zip(&page.items) {
                if args.tuples {
                    item["tuple"] = json!(tuple(key));
                }
                write!(out, "{}{}", if count == 0 { opening } else { "," }, escaped(&item.to_string()))?;
                count += 1;
            }
        } else {
            page.items.iter().try_for_each(|item| writeln!(out, "{}", list_line(item, args.tuples)))?;
        }
        if weakest.as_ref().is_none_or(|known| notices::weakness(known) <= notices::weakness(&page.receipt)) {
            weakest = Some(page.receipt.clone());
            if json {
                receipt = verbatim(&page, "receipt");
            }
        }
        cursor = page.into_result().next;
        if cursor.is_none() {
            break;
        }
    }
    if json {
        writeln!(
            out,
            "{}],\"count\":{count},\"complete\":{},\"position\":{},\"receipt\":{}}}",
            if count == 0 { opening } else { "" },
            cursor.is_none(),
            json!(position),
            escaped(&receipt.to_string()),
        )?;
    }
    out.flush()?;
    if !json {
        notices::after_reads(&weakest);
    }
    Ok(())
}

fn list_line(item: &Item, decodes_tuples: bool) -> String {
    let tuple = decodes_tuples.then(|| tuple(&item.key)).flatten();
    let key = tuple.map_or_else(|| readable(&item.key), |tuple| escaped(&tuple.to_string()).into_owned());
    match &item.value {
        Some(value) => format!("{key}\t{}", readable(value)),
        None => key,
    }
}

/// A key's tuple in JSON. A part that is not UTF-8 is a list of its bytes.
fn tuple(key: &[u8]) -> Option<Value> {
    let part = |part| match part {
        KeyPart::Integer(number) => json!(number),
        KeyPart::Bytes(bytes) => str::from_utf8(&bytes).map_or_else(|_| json!(bytes), Value::from),
    };
    Some(tuple_of(key)?.into_iter().map(part).collect())
}

/// `quorate delete --prefix`.
///
/// # Errors
/// If the deletion is not confirmed, or the cluster rejects it.
pub async fn delete(args: Delete, json: bool) -> Result<(), Failure> {
    let prefix = args.key.bytes();
    // A script's unset variable must not empty a keyspace.
    if prefix.is_empty() {
        let failure = Failure::usage("the prefix is empty; nothing was changed");
        return Err(failure.next("name a prefix, or remove everything with `quorate keyspace delete`"));
    }
    if !args.yes {
        let keys = count(&args.change.connection.keyspace()?, &prefix).await?;
        confirm("prefix", &readable(&prefix), &format!("keys ({keys} now)"))?;
    }
    let deletion = |keyspace: &Keyspace| keyspace.transact([], [txn::delete_prefix(&prefix)], []);
    let answer = change(&args.change, None, deletion).await?;
    let [Done::Delete { deleted, .. }] = answer.done[..] else {
        return Err(Failure::error("the prefix was deleted, but the response has no count"));
    };
    let result = json!({ "result": "deleted", "deleted": deleted, "receipt": answer.receipt_json() });
    say_result!(json, result, "deleted {deleted} {}", if deleted == 1 { "key" } else { "keys" });
    if args.change.receipt && !json {
        say!("{}", receipt_lines(&answer));
    }
    Ok(())
}

/// The number of keys with a prefix, if one transaction can delete them.
async fn count(keyspace: &Keyspace, prefix: &[u8]) -> Result<u64, Failure> {
    let (mut count, mut cursor) = (0, None::<String>);
    while count <= TXN_DELETED_KEYS_MAX {
        let call = keyspace.list(prefix).limit(RANGE_ITEMS_MAX).without_values();
        let page = cursor.as_deref().into_iter().fold(call, ReadCall::after).send().await?.into_result();
        (count, cursor) = (count + page.items.len() as u64, page.next);
        if cursor.is_none() {
            return Ok(count);
        }
    }
    let message = format!("the prefix has more than {TXN_DELETED_KEYS_MAX} keys; nothing was changed");
    Err(Failure::error(message).next("delete them in parts, with longer prefixes"))
}
