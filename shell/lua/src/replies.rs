//! Conversions between replies and Lua's values, by the rules of Redis 7.0. No conversion runs a metamethod.

use bytes::Bytes;
use mlua::{LuaString, Result, Table, Value};
use redis::{Protocol, Reply};

use crate::{DEPTH_MAX, arguments::as_number, budget::Vm, errors::error_text};

impl Vm<'_> {
    /// The table `{[tag] = value}`.
    pub(crate) fn tagged(self, tag: &str, value: Value) -> Result<Value> {
        let table = self.lua.create_table_with_capacity(0, 1)?;
        table.raw_set(tag, value)?;
        Ok(Value::Table(table))
    }

    pub(crate) fn sequence(self, values: impl Iterator<Item = Result<Value>>) -> Result<Table> {
        let table = self.lua.create_table_with_capacity(values.size_hint().0, 0)?;
        for (index, value) in values.enumerate() {
            self.charge_value()?;
            table.raw_seti(index + 1, value?)?;
        }
        Ok(table)
    }

    /// Copies a string out of Lua's memory, and charges it.
    pub(crate) fn copy(self, string: &LuaString) -> Result<Bytes> {
        let bytes = string.as_bytes();
        self.charge_bytes(bytes.len())?;
        self.count_copied(bytes.len())?;
        Ok(Bytes::copy_from_slice(&bytes))
    }

    /// The value that a script sees for a command's reply.
    pub(crate) fn value_of(self, reply: &Reply, protocol: Protocol) -> Result<Value> {
        let three = protocol == Protocol::Three;
        let list = |items: &mut dyn Iterator<Item = &Reply>| {
            self.sequence(items.map(|item| self.value_of(item, protocol))).map(Value::Table)
        };
        let keyed = |tag, pairs: &mut dyn Iterator<Item = (&Reply, &Reply)>| {
            let table = self.lua.create_table()?;
            for (key, value) in pairs {
                self.charge_value()?;
                table.raw_set(self.value_of(key, protocol)?, self.value_of(value, protocol)?)?;
            }
            self.tagged(tag, Value::Table(table))
        };
        match reply {
            Reply::Simple(text) => self.tagged("ok", self.string(text.as_bytes())?),
            Reply::Status(text) => self.tagged("ok", self.string(text)?),
            Reply::Error(text) => self.tagged("err", self.string(text.as_bytes())?),
            Reply::Int(number) => Ok(Value::Number(*number as f64)),
            Reply::Null | Reply::NullArray => Ok(if three { Value::Nil } else { Value::Boolean(false) }),
            Reply::Bool(value) => {
                Ok(if three { Value::Boolean(*value) } else { Value::Integer((*value).into()) })
            }
            Reply::Double(number) if three => self.tagged("double", Value::Number(*number)),
            Reply::Double(number) => self.string(redis::shortest(*number).as_bytes()),
            Reply::BigNumber(digits) if three => self.tagged("big_number", self.string(digits)?),
            Reply::Verbatim { format, text } if three => {
                let fields = [("format", self.string(format)?), ("string", self.string(text)?)];
                self.tagged("verbatim_string", Value::Table(self.lua.create_table_from(fields)?))
            }
            Reply::Bulk(text) | Reply::BigNumber(text) | Reply::Verbatim { text, .. } => self.string(text),
            Reply::Map(pairs) if three => keyed("map", &mut pairs.iter().map(|(key, value)| (key, value))),
            Reply::Set(items) if three => {
                keyed("set", &mut items.iter().map(|item| (item, &Reply::Bool(true))))
            }
            Reply::Pairs(pairs) if three => self
                .sequence(pairs.iter().map(|(one, other)| list(&mut [one, other].into_iter())))
                .map(Value::Table),
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                list(&mut pairs.iter().flat_map(|(one, other)| [one, other]))
            }
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) | Reply::Several(items) => {
                list(&mut items.iter())
            }
            Reply::Encoded(_) => Err(self.error("the command's reply is not available to scripts")),
        }
    }

    /// The reply for a value that a script returned, inside `depth` tables.
    pub(crate) fn reply_of(self, value: &Value, depth: usize) -> Result<Reply> {
        self.charge_value()?;
        self.count_copied(size_of::<Reply>())?;
        Ok(match value {
            Value::String(string) => Reply::Bulk(self.copy(string)?),
            Value::Boolean(value) if self.settings().protocol == Protocol::Three => Reply::Bool(*value),
            Value::Boolean(true) => Reply::Int(1),
            Value::Integer(number) => Reply::Int(*number),
            Value::Number(number) if number.abs() < i64::MAX as f64 => Reply::Int(*number as i64),
            // Redis on x86-64 returns this integer for each number that has none.
            Value::Number(_) => Reply::Int(i64::MIN),
            Value::Table(_) if depth == DEPTH_MAX => Reply::Error("ERR reached lua stack limit".into()),
            Value::Table(table) => match self.tagged_scalar(table)? {
                Some(reply) => reply,
                None => self.collection(table, depth + 1)?,
            },
            _ => Reply::Null,
        })
    }

    fn tagged_scalar(self, table: &Table) -> Result<Option<Reply>> {
        let text = |table: &Table, tag: &str| {
            self.charge_value()?;
            table.raw_get::<Value>(tag)?.as_string().map(|string| self.copy(string)).transpose()
        };
        let one_line = |text: Bytes| {
            text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect()
        };
        Ok(if let Some(text) = text(table, "err")? {
            Some(Reply::Error(error_text(&text).into()))
        } else if let Some(text) = text(table, "ok")? {
            Some(Reply::Status(one_line(text)))
        } else if let Some(number) = as_number(&table.raw_get("double")?) {
            Some(Reply::Double(number))
        } else if let Some(digits) = text(table, "big_number")? {
            Some(Reply::BigNumber(one_line(digits)))
        } else if let Value::Table(fields) = table.raw_get("verbatim_string")? {
            text(&fields, "format")?.zip(text(&fields, "string")?).map(|(format, text)| Reply::Verbatim {
                format: std::array::from_fn(|index| format.get(index).copied().unwrap_or(b' ')),
                text,
            })
        } else {
            None
        })
    }

    fn collection(self, table: &Table, depth: usize) -> Result<Reply> {
        if let Value::Table(map) = table.raw_get("map")? {
            let mut pairs = Vec::new();
            for pair in map.pairs() {
                let (key, value) = pair?;
                pairs.push((self.reply_of(&key, depth)?, self.reply_of(&value, depth)?));
            }
            return Ok(Reply::Map(pairs));
        }
        let mut items = Vec::new();
        if let Value::Table(set) = table.raw_get("set")? {
            for pair in set.pairs::<Value, Value>() {
                items.push(self.reply_of(&pair?.0, depth)?);
            }
            return Ok(Reply::Set(items));
        }
        for value in table.sequence_values() {
            items.push(self.reply_of(&value?, depth)?);
        }
        Ok(Reply::Array(items))
    }
}
