//! Limits on transactions, checked before a transaction is proposed or read. An error names the field by its path
//! in the JSON form, such as `then[2].put.key`.

use std::collections::BTreeSet;

use types::Problem;
use types::limits::{
    LEASE_TTL_MS_MAX, TXN_BYTES_MAX, TXN_DEPTH_MAX, TXN_ELEMENTS_MAX, TXN_KEYS_MAX, TXN_LIST_MAX,
};

use super::{Keys, PutLease, PutValue, Relation, Target, Txn, TxnOp};
use crate::rows::validation::{invalid, validate_key, validate_leased, validate_range, validate_value};
use crate::rows::{range::KeyRange, redis::refuse_notice};

/// Limits on the size of a transaction.
#[derive(Clone, Copy)]
struct SizeLimits {
    /// Most elements of one list.
    elements: usize,
    /// Most compares and operations in total.
    parts: usize,
    /// Most levels of nesting.
    depth: usize,
}

/// Limits for transactions that clients write themselves.
const WRITTEN: SizeLimits =
    SizeLimits { elements: TXN_LIST_MAX, parts: TXN_ELEMENTS_MAX, depth: TXN_DEPTH_MAX };
/// Limits for transactions that are translated from another API. Each key of a command may be compared and changed.
const MADE: SizeLimits =
    SizeLimits { elements: TXN_KEYS_MAX as usize, parts: 2 * TXN_KEYS_MAX as usize, depth: Txn::DEPTH_MAX };

impl Txn {
    /// Checks the limits of a transaction from a client, and that no key is changed twice. `INVALID_ARGUMENT` names
    /// the field.
    pub fn validate(&self) -> Result<(), Problem> {
        let totals = Totals::of(self, WRITTEN)?;
        check_bytes(totals.bytes + totals.compared_bytes)?;
        self.check_keys()
    }

    /// Checks the limits of any transaction, and that no key is changed twice.
    pub(crate) fn validate_any(&self) -> Result<(), Problem> {
        let totals = Totals::of(self, MADE)?;
        // A translated command may compare each value that it also writes, so the two sizes are not added.
        check_bytes(totals.bytes.max(totals.compared_bytes))?;
        self.check_keys()
    }

    fn check_keys(&self) -> Result<(), Problem> {
        for ops in self.then.split(TxnOp::is_boundary) {
            WriteSet::of(ops, "then")?;
        }
        WriteSet::of(&self.otherwise, "else")?;
        Ok(())
    }
}

fn check_bytes(bytes: usize) -> Result<(), Problem> {
    if bytes <= TXN_BYTES_MAX {
        return Ok(());
    }
    Err(invalid(
        format!(
            "the transaction has {bytes} bytes of keys and values, more than the limit of {TXN_BYTES_MAX}"
        ),
        "split it into several transactions",
    ))
}

/// Totals that count towards the limits.
struct Totals {
    most: SizeLimits,
    parts: usize,
    /// Bytes in compares, and in operations.
    compared_bytes: usize,
    bytes: usize,
}

impl Totals {
    fn of(txn: &Txn, most: SizeLimits) -> Result<Totals, Problem> {
        let mut totals = Totals { most, parts: 0, compared_bytes: 0, bytes: 0 };
        totals.txn(txn, "", 1)?;
        if totals.parts <= most.parts {
            return Ok(totals);
        }
        Err(invalid(
            format!(
                "the transaction has {} compares and operations in all, more than the limit of {}",
                totals.parts, most.parts
            ),
            "split it into several transactions",
        ))
    }

    fn txn(&mut self, txn: &Txn, path: &str, depth: usize) -> Result<(), Problem> {
        if depth > self.most.depth {
            return Err(at(
                path,
                invalid(
                    format!("transactions nest deeper than {}", self.most.depth),
                    "use fewer levels of nested transactions",
                ),
            ));
        }
        let lists =
            [("compares", txn.compares.len()), ("then", txn.then.len()), ("else", txn.otherwise.len())];
        for (name, count) in lists {
            self.parts += count;
            if count > self.most.elements {
                return Err(at(
                    &format!("{path}{name}"),
                    invalid(
                        format!("there are {count} elements, more than the limit of {}", self.most.elements),
                        "split the transaction",
                    ),
                ));
            }
        }
        let bytes = std::mem::take(&mut self.bytes);
        for (number, compare) in txn.compares.iter().enumerate() {
            let path = || format!("{path}compares[{number}]");
            self.keys(&compare.keys).map_err(|problem| at(&format!("{}.key", path()), problem))?;
            if matches!(compare.target, Target::Digest(_))
                && !matches!((&compare.keys, compare.relation), (Keys::Range(_), Relation::Equal))
            {
                let message = format!("{}: a digest needs a range, and the result `equal`", path());
                return Err(invalid(message, "compare the listed range, or the `mod_revision` of one key"));
            }
            if let Target::Value(value) = &compare.target {
                self.value(value).map_err(|problem| at(&format!("{}.value", path()), problem))?;
            }
        }
        self.compared_bytes += std::mem::replace(&mut self.bytes, bytes);
        for (name, ops) in [("then", &txn.then), ("else", &txn.otherwise)] {
            for (number, op) in ops.iter().enumerate() {
                self.op(op, &format!("{path}{name}[{number}]."), depth)?;
            }
        }
        Ok(())
    }

    fn op(&mut self, op: &TxnOp, path: &str, depth: usize) -> Result<(), Problem> {
        match op {
            TxnOp::Put { key, value, lease, .. } => {
                if let PutLease::Ttl(ttl_ms) = lease
                    && !(1..=LEASE_TTL_MS_MAX).contains(ttl_ms)
                {
                    let message = format!("{path}put.ttl_ms: {ttl_ms} is not within 1 to {LEASE_TTL_MS_MAX}");
                    return Err(invalid(message, "use such a time, or omit it for a key that stays"));
                }
                if matches!(lease, PutLease::Given(Some(_))) {
                    validate_leased(key).map_err(|problem| at(&format!("{path}put.key"), problem))?;
                }
                self.key(key).map_err(|problem| at(&format!("{path}put.key"), problem))?;
                match value {
                    PutValue::Given(value) => {
                        let checked = self.value(value).and_then(|()| refuse_notice(value));
                        checked.map_err(|problem| at(&format!("{path}put.value"), problem))
                    }
                    PutValue::Keep => Ok(()),
                }
            }
            TxnOp::Increment { key, .. } => {
                self.key(key).map_err(|problem| at(&format!("{path}increment.key"), problem))
            }
            TxnOp::Get { key } => self.key(key).map_err(|problem| at(&format!("{path}get.key"), problem)),
            TxnOp::Range { range, limit, .. } => {
                if u64::from(*limit) > TXN_KEYS_MAX {
                    return Err(at(
                        &format!("{path}range.limit"),
                        invalid(
                            format!("a limit of {limit} items is above {TXN_KEYS_MAX}"),
                            "use at most this limit, or 0 for as many as the transaction may read",
                        ),
                    ));
                }
                self.range(range).map_err(|problem| at(&format!("{path}range.key"), problem))
            }
            TxnOp::Delete { keys, .. } => {
                self.keys(keys).map_err(|problem| at(&format!("{path}delete.key"), problem))
            }
            TxnOp::Txn(txn) => self.txn(txn, &format!("{path}txn."), depth + 1),
        }
    }

    fn keys(&mut self, keys: &Keys) -> Result<(), Problem> {
        match keys {
            Keys::One(key) => self.key(key),
            Keys::Range(range) => self.range(range),
        }
    }

    fn key(&mut self, key: &[u8]) -> Result<(), Problem> {
        self.bytes += key.len();
        validate_key(key)
    }

    fn range(&mut self, range: &KeyRange) -> Result<(), Problem> {
        self.bytes += range.start.len() + range.end.as_ref().map_or(0, Vec::len);
        validate_range(range)
    }

    fn value(&mut self, value: &[u8]) -> Result<(), Problem> {
        self.bytes += value.len();
        validate_value(value)
    }
}

/// Keys that a list of operations may change, whichever branches its nested transactions take.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: BTreeSet<&'a [u8]>,
    ranges: Vec<&'a KeyRange>,
}

impl<'a> WriteSet<'a> {
    /// The keys that `ops` may change. It is an error if two operations change the same key, unless both only
    /// delete it. The branches of one nested transaction exclude each other, so they may share keys.
    fn of(ops: &'a [TxnOp], path: &str) -> Result<WriteSet<'a>, Problem> {
        let mut touched = WriteSet::default();
        for (number, op) in ops.iter().enumerate() {
            let path = |field: &str| format!("{path}[{number}].{field}");
            match op {
                TxnOp::Put { key, .. } => touched.put(key, &|| path("put.key"))?,
                TxnOp::Increment { key, .. } => touched.put(key, &|| path("increment.key"))?,
                TxnOp::Delete { keys: Keys::One(key), .. } => touched.delete(key, &|| path("delete.key"))?,
                TxnOp::Delete { keys: Keys::Range(range), .. } => {
                    touched.delete_range(range, &|| path("delete.key"))?;
                }
                TxnOp::Get { .. } | TxnOp::Range { .. } => {}
                TxnOp::Txn(txn) => {
                    let mut inner = WriteSet::of(&txn.then, &path("txn.then"))?;
                    inner.join(WriteSet::of(&txn.otherwise, &path("txn.else"))?);
                    // Each branch is compared with the keys before the nested transaction. Both are added only
                    // afterwards.
                    let path = || path("txn");
                    inner.puts.iter().try_for_each(|key| touched.check_put(key, &path))?;
                    inner.deletes.iter().try_for_each(|key| touched.check_delete(key, &path))?;
                    inner.ranges.iter().try_for_each(|range| touched.check_range(range, &path))?;
                    touched.join(inner);
                }
            }
        }
        Ok(touched)
    }

    fn join(&mut self, other: WriteSet<'a>) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
        self.ranges.extend(other.ranges);
    }

    fn put(&mut self, key: &'a [u8], path: &dyn Fn() -> String) -> Result<(), Problem> {
        self.check_put(key, path)?;
        self.puts.insert(key);
        Ok(())
    }

    fn delete(&mut self, key: &'a [u8], path: &dyn Fn() -> String) -> Result<(), Problem> {
        self.check_delete(key, path)?;
        self.deletes.insert(key);
        Ok(())
    }

    fn delete_range(&mut self, range: &'a KeyRange, path: &dyn Fn() -> String) -> Result<(), Problem> {
        self.check_range(range, path)?;
        self.ranges.push(range);
        Ok(())
    }

    fn check_put(&self, key: &[u8], path: &dyn Fn() -> String) -> Result<(), Problem> {
        let twice = self.puts.contains(key)
            || self.deletes.contains(key)
            || self.ranges.iter().any(|range| holds(range, key));
        if twice { Err(duplicate(&path(), key)) } else { Ok(()) }
    }

    fn check_delete(&self, key: &[u8], path: &dyn Fn() -> String) -> Result<(), Problem> {
        if self.puts.contains(key) { Err(duplicate(&path(), key)) } else { Ok(()) }
    }

    fn check_range(&self, range: &KeyRange, path: &dyn Fn() -> String) -> Result<(), Problem> {
        match self.puts.range(range.start.as_slice()..).next().filter(|key| holds(range, key)) {
            Some(key) => Err(duplicate(&path(), key)),
            None => Ok(()),
        }
    }
}

fn holds(range: &KeyRange, key: &[u8]) -> bool {
    key >= range.start.as_slice() && range.end.as_ref().is_none_or(|end| key < end.as_slice())
}

fn duplicate(path: &str, key: &[u8]) -> Problem {
    at(
        path,
        invalid(
            format!("duplicate key given in txn request: {}", key.escape_ascii()),
            "change each key once in a transaction",
        ),
    )
}

fn at(path: &str, problem: Problem) -> Problem {
    let path = path.trim_end_matches('.');
    Problem { message: format!("{path}: {}", problem.message), ..problem }
}
