//! `cjson.encode`. Strings are bytes, and are not checked for UTF-8.

use mlua::{Error, Result, Table, Value};

use super::Options;
use crate::{
    DEPTH_MAX,
    arguments::{as_number, type_name},
    budget::Vm,
    libraries::Keys,
    number::general,
};

pub(super) fn encode(vm: Vm<'_>, value: &Value) -> Result<Vec<u8>> {
    let mut encoder = Encoder { vm, options: vm.settings().json, out: Vec::new() };
    encoder.value(value, 0)?;
    Ok(encoder.out)
}

struct Encoder<'a> {
    vm: Vm<'a>,
    options: Options,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn unfit(&self, kind: &str, reason: &str) -> Error {
        self.vm.error(format!("Cannot serialise {kind}: {reason}"))
    }

    fn write(&mut self, text: &str) -> Result<()> {
        self.vm.append(&mut self.out, text.as_bytes())
    }

    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.vm.charge_value()?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.write("null"),
            Value::Boolean(value) => self.write(if *value { "true" } else { "false" }),
            Value::Integer(number) => self.number(*number as f64),
            Value::Number(number) => self.number(*number),
            Value::String(string) => self.string(&string.as_bytes()),
            Value::Table(table) => self.table(table, depth + 1),
            other => Err(self.unfit(type_name(other), "type not supported")),
        }
    }

    fn number(&mut self, number: f64) -> Result<()> {
        match self.options.encodes_invalid_numbers {
            Some(false) if !number.is_finite() => Err(self.unfit("number", "must not be NaN or Inf")),
            None if !number.is_finite() => self.write("null"),
            _ if number.is_nan() => self.write("nan"),
            _ => self.write(&general(number, self.options.digits as u32)),
        }
    }

    fn string(&mut self, mut rest: &[u8]) -> Result<()> {
        self.out.push(b'"');
        while let Some(at) = rest.iter().position(|byte| matches!(byte, ..b' ' | b'"' | b'/' | b'\\' | 0x7f))
        {
            self.vm.append(&mut self.out, &rest[..at])?;
            match super::ESCAPES.iter().find(|(_, byte)| *byte == rest[at]) {
                Some((letter, _)) => self.vm.append(&mut self.out, &[b'\\', *letter])?,
                None => self.write(&format!("\\u{:04x}", rest[at]))?,
            }
            rest = &rest[at + 1..];
        }
        self.vm.append(&mut self.out, rest)?;
        self.write("\"")
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.options.encode_depth_max.min(DEPTH_MAX) {
            return Err(self.vm.error(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        if let Some(length) = self.array_length(table)? {
            for index in 1..=length {
                self.out.push(if index == 1 { b'[' } else { b',' });
                self.value(&table.raw_get(index)?, depth)?;
            }
            return self.write("]");
        }
        self.out.push(b'{');
        for (index, pair) in table.pairs().enumerate() {
            let (key, value) = pair?;
            if index > 0 {
                self.out.push(b',');
            }
            self.key(&key)?;
            self.value(&value, depth)?;
        }
        self.write("}")
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        match (key, as_number(key)) {
            (Value::String(name), _) => self.string(&name.as_bytes())?,
            (_, Some(number)) => {
                self.out.push(b'"');
                self.number(number)?;
                self.out.push(b'"');
            }
            _ => return Err(self.unfit(type_name(key), "table key must be a number or string")),
        }
        self.write(":")
    }

    /// `None` for a table that is encoded as an object, such as the empty table.
    fn array_length(&self, table: &Table) -> Result<Option<usize>> {
        let Keys { count, highest: Some(highest @ 1..) } = Keys::of(self.vm, table)? else { return Ok(None) };
        // Redis keeps the length in a C `int`, and takes its overflow for the sign of an object.
        if i32::try_from(highest).is_err() {
            return Ok(None);
        }
        let Options { sparse_ratio, sparse_safe, converts_sparse, .. } = self.options;
        if sparse_ratio == 0 || highest <= sparse_safe.max(count.saturating_mul(sparse_ratio)) {
            Ok(Some(highest))
        } else if converts_sparse {
            Ok(None)
        } else {
            Err(self.unfit("table", "excessively sparse array"))
        }
    }
}
