//! The functions of `string` whose time is not bounded by the size of their arguments.

use std::ops::Range;

use mlua::{Either, IntoLuaMulti, MultiValue, Result, Value};

use super::{
    Library,
    pattern::{Matcher, until_zero},
};
use crate::{
    arguments::{Arguments, type_name},
    budget::Vm,
};

/// `sandbox.lua` completes `gmatch` and `gsub` from the functions in `host`.
pub(super) fn install(string: &Library<'_>, host: &Library<'_>) -> Result<()> {
    string.define("rep", rep)?;
    string.define("find", find)?;
    string.define("match", first_match)?;
    host.define("gmatch", next_match)?;
    host.define("gsub", substitute)
}

fn rep(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<Value> {
    let (text, count) = (arguments.bytes(1)?, usize::try_from(arguments.integer(2)?).unwrap_or(0));
    vm.charge_bytes(text.len().saturating_mul(count))?;
    vm.string(&text.repeat(count))
}

/// The offset of the third argument, a position that counts from the end if it is negative.
fn start(arguments: &Arguments<'_>, text: &[u8]) -> Result<usize> {
    let (position, length) = (arguments.integer_or(3, 1)?, text.len() as i64);
    Ok((if position < 0 { position + length } else { position - 1 }).clamp(0, length) as usize)
}

fn find(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let (text, pattern) = (arguments.bytes(1)?, arguments.bytes(2)?);
    let from = start(arguments, &text)?;
    vm.charge_bytes(pattern.len())?;
    let is_plain = arguments.get(4).is_some_and(|plain| plain.as_boolean() != Some(false))
        || !until_zero(&pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte));
    let mut matcher = Matcher::new(vm, &text, &pattern, true);
    let found = if is_plain {
        let offset = memchr::memmem::find(&text[from..], &pattern);
        vm.charge_bytes(offset.unwrap_or(text.len() - from))?;
        offset.map(|offset| from + offset..from + offset + pattern.len())
    } else {
        matcher.search(from)?
    };
    match found {
        Some(found) => (found.start + 1, found.end, matcher.captures(&found, 0)?).into_lua_multi(vm.lua),
        None => Value::Nil.into_lua_multi(vm.lua),
    }
}

fn first_match(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let (text, pattern) = (arguments.bytes(1)?, arguments.bytes(2)?);
    let mut matcher = Matcher::new(vm, &text, &pattern, true);
    match matcher.search(start(arguments, &text)?)? {
        Some(found) => matcher.captures(&found, 1),
        None => Value::Nil.into_lua_multi(vm.lua),
    }
}

/// The offset of the search that follows a match.
fn after(found: &Range<usize>) -> usize {
    found.end + usize::from(found.is_empty())
}

/// One step of `gmatch`: the next offset, and the captures.
fn next_match(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<(usize, MultiValue)> {
    let (text, pattern) = (arguments.bytes(1)?, arguments.bytes(2)?);
    let mut matcher = Matcher::new(vm, &text, &pattern, false);
    match matcher.search(arguments.number(3)? as usize)? {
        Some(found) => Ok((after(&found), matcher.captures(&found, 1)?)),
        None => Ok((text.len() + 1, MultiValue::new())),
    }
}

/// `gsub` with a template or a function. Both the function and this call return their results as `pcall` does.
fn substitute(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<(bool, Value, i64)> {
    let (text, pattern) = (arguments.bytes(1)?, arguments.bytes(2)?);
    let count_max = arguments.integer_or(4, i64::MAX)?;
    let replacement = match arguments.get(3) {
        Some(Value::Function(function)) => Either::Left(function),
        _ => Either::Right(
            arguments.bytes(3).map_err(|_| arguments.invalid(3, "string/function/table expected"))?,
        ),
    };
    let mut matcher = Matcher::new(vm, &text, &pattern, true);
    let count_max = if matcher.is_anchored { count_max.min(1) } else { count_max };
    let (mut out, mut copied, mut from, mut count) = (Vec::new(), 0, 0, 0);
    while count < count_max
        && let Some(found) = matcher.search(from)?
    {
        vm.append(&mut out, &text[copied..found.start])?;
        match &replacement {
            Either::Left(function) => {
                let captures = matcher.captures(&found, 1)?;
                match vm.in_lua(|| function.call::<(bool, Value)>(captures))? {
                    (false, error) => return Ok((false, error, count)),
                    (true, Value::Nil | Value::Boolean(false)) => {
                        vm.append(&mut out, &text[found.clone()])?
                    }
                    (true, value) => append_value(vm, &mut out, value)?,
                }
            }
            Either::Right(template) => {
                let mut rest = &template[..];
                while let Some(at) = memchr::memchr(b'%', rest) {
                    vm.append(&mut out, &rest[..at])?;
                    vm.charge(1)?;
                    match rest.get(at + 1).copied().unwrap_or(0) {
                        b'0' => vm.append(&mut out, &text[found.clone()])?,
                        digit @ b'1'..=b'9' => {
                            append_value(vm, &mut out, matcher.capture(usize::from(digit - b'1'), &found)?)?;
                        }
                        other => out.push(other),
                    }
                    rest = rest.get(at + 2..).unwrap_or_default();
                }
                vm.append(&mut out, rest)?;
            }
        }
        (copied, from, count) = (found.end, after(&found), count + 1);
    }
    vm.append(&mut out, &text[copied..])?;
    Ok((true, vm.string(&out)?, count))
}

fn append_value(vm: Vm<'_>, out: &mut Vec<u8>, value: Value) -> Result<()> {
    let kind = type_name(&value);
    let text = vm
        .lua
        .coerce_string(value)?
        .ok_or_else(|| vm.error(format!("invalid replacement value (a {kind})")))?;
    vm.append(out, &text.as_bytes())
}
