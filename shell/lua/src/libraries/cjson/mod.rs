//! The library `cjson`, and its options.

mod decode;
mod encode;

use std::ops::RangeInclusive;

use mlua::{Result, Value};

use super::Library;
use crate::{DEPTH_MAX, arguments::Arguments};

const DIGITS_MAX: usize = 14;
const INTEGER_MAX: usize = i32::MAX as usize;
/// The letters that follow a backslash, with the bytes that they stand for.
const ESCAPES: [(u8, u8); 8] =
    [(b'"', b'"'), (b'/', b'/'), (b'\\', b'\\'), (b'b', 8), (b't', 9), (b'n', 10), (b'f', 12), (b'r', 13)];

#[derive(Clone, Copy)]
pub(super) struct Options {
    encode_depth_max: usize,
    decode_depth_max: usize,
    digits: usize,
    /// Whether infinities and NaN are encoded by name, or `None` to encode them as `null`.
    encodes_invalid_numbers: Option<bool>,
    decodes_invalid_numbers: bool,
    /// An array is sparse if its highest index exceeds `sparse_safe`, and `sparse_ratio` times its number of values.
    sparse_ratio: usize,
    sparse_safe: usize,
    /// A sparse array becomes an object instead of an error.
    converts_sparse: bool,
}

impl Options {
    pub(super) const DEFAULT: Options = Options {
        encode_depth_max: DEPTH_MAX,
        decode_depth_max: DEPTH_MAX,
        digits: DIGITS_MAX,
        encodes_invalid_numbers: Some(false),
        decodes_invalid_numbers: true,
        sparse_ratio: 2,
        sparse_safe: 10,
        converts_sparse: false,
    };
}

pub(super) fn install(cjson: &Library<'_>) -> Result<()> {
    cjson.table.raw_set("null", Value::NULL)?;
    cjson.define("encode", |vm, arguments| vm.string(&encode::encode(vm, only(arguments)?)?))?;
    cjson.define("decode", |vm, arguments| {
        only(arguments).and_then(|_| decode::decode(vm, &arguments.bytes(1)?))
    })?;
    cjson.define("encode_max_depth", |vm, arguments| {
        integer(arguments, 1, 1..=INTEGER_MAX, &mut vm.settings().json.encode_depth_max)
    })?;
    cjson.define("decode_max_depth", |vm, arguments| {
        integer(arguments, 1, 1..=INTEGER_MAX, &mut vm.settings().json.decode_depth_max)
    })?;
    cjson.define("encode_number_precision", |vm, arguments| {
        integer(arguments, 1, 1..=DIGITS_MAX, &mut vm.settings().json.digits)
    })?;
    cjson.define("encode_keep_buffer", |_, arguments| switch(arguments, &mut true))?;
    cjson.define("decode_invalid_numbers", |vm, arguments| {
        switch(arguments, &mut vm.settings().json.decodes_invalid_numbers)
    })?;
    cjson.define("encode_invalid_numbers", |vm, arguments| {
        let option = &mut vm.settings().json.encodes_invalid_numbers;
        match arguments.get(1) {
            Some(Value::String(word)) if *word == "null" => *option = None,
            Some(_) => *option = Some(switch(arguments, &mut false)?),
            None => {}
        }
        option.map_or_else(|| vm.string(b"null"), |is_on| Ok(Value::Boolean(is_on)))
    })?;
    cjson.define("encode_sparse_array", |vm, arguments| {
        let options = &mut vm.settings().json;
        Ok((
            switch(arguments, &mut options.converts_sparse)?,
            integer(arguments, 2, 0..=INTEGER_MAX, &mut options.sparse_ratio)?,
            integer(arguments, 3, 0..=INTEGER_MAX, &mut options.sparse_safe)?,
        ))
    })
}

fn only<'a>(arguments: &'a Arguments<'_>) -> Result<&'a Value> {
    let first = arguments.values.front().filter(|_| arguments.count() == 1);
    first.ok_or_else(|| arguments.invalid(1, "expected 1 argument"))
}

/// Sets an option if the argument is present, and returns the option.
fn integer(
    arguments: &Arguments<'_>,
    position: usize,
    range: RangeInclusive<usize>,
    option: &mut usize,
) -> Result<usize> {
    let value = arguments.integer_or(position, *option as i64)? as usize;
    if !range.contains(&value) {
        let reason = format!("expected integer between {} and {}", range.start(), range.end());
        return Err(arguments.invalid(position, &reason));
    }
    *option = value;
    Ok(value)
}

/// Sets an option if the first argument is present, and returns the option.
fn switch(arguments: &Arguments<'_>, option: &mut bool) -> Result<bool> {
    match arguments.get(1) {
        None => {}
        Some(Value::Boolean(is_on)) => *option = *is_on,
        Some(Value::String(word)) if *word == "on" || *word == "off" => *option = *word == "on",
        Some(_) => return Err(arguments.invalid(1, "invalid option")),
    }
    Ok(*option)
}
