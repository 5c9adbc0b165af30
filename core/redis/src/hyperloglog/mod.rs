//! Commands on HyperLogLogs.
//!
//! A HyperLogLog is a string in Redis' format, with Redis' hash and estimator. Both systems thus give the same counts,
//! and `GET` and `SET` move a value between them.

mod estimate;
mod registers;

use bytes::Bytes;

use crate::{Answer, Failure, Reply, Value, View};
use estimate::{cardinality, register_of};
use registers::Registers;

/// Estimated time to decode, merge or encode one register.
const REGISTER_NS: u64 = 4;

/// `PFADD key element ...`
pub(super) fn pfadd(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let stored = open(view, &arguments[1])?;
    let mut is_changed = stored.is_none();
    let mut registers = stored.unwrap_or_default();
    for element in &arguments[2..] {
        view.charge_bytes(element.len())?;
        is_changed |= registers.raise(register_of(element));
    }
    if is_changed {
        view.update(&arguments[1], Value::String(registers.encode()));
    }
    Ok(Reply::yes(is_changed))
}

/// `PFCOUNT key ...`. Redis also stores the count in the string, which here would turn the read into a write.
pub(super) fn pfcount(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    Ok(Reply::Int(cardinality(union(view, &arguments[1..])?.to_list())))
}

/// `PFMERGE destination source ...`
pub(super) fn pfmerge(view: &mut View<'_>, arguments: &[Bytes]) -> Answer {
    let merged = union(view, &arguments[1..])?;
    view.update(&arguments[1], Value::String(merged.encode()));
    Ok(Reply::OK)
}

fn open(view: &mut View<'_>, key: &Bytes) -> Result<Option<Registers>, Failure> {
    let Some(string) = view.string(key)? else { return Ok(None) };
    view.charge_bytes(string.len())?;
    let registers = Registers::decode(&string)?;
    if let Registers::Sparse(list) = &registers {
        view.spend(2 * REGISTER_NS * list.len() as u64);
    }
    Ok(Some(registers))
}

fn union(view: &mut View<'_>, keys: &[Bytes]) -> Result<Registers, Failure> {
    let mut merged: Option<Registers> = None;
    for key in keys {
        let Some(registers) = open(view, key)? else { continue };
        view.spend(REGISTER_NS * registers::COUNT as u64);
        match &mut merged {
            Some(merged) => merged.merge(&registers),
            None => merged = Some(registers),
        }
    }
    Ok(merged.unwrap_or_default())
}
