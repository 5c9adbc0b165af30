//! Arguments of library functions, with the coercions and error texts of Lua's own functions.

use mlua::{BorrowedBytes, Error, MultiValue, Result, Value};

use crate::budget::Vm;

/// The arguments of one call. Positions start at 1.
pub(crate) struct Arguments<'a> {
    pub(crate) vm: Vm<'a>,
    pub(crate) function: &'static str,
    pub(crate) values: MultiValue,
}

impl Arguments<'_> {
    pub(crate) fn count(&self) -> usize {
        self.values.len()
    }

    /// The argument, unless it is missing or `nil`.
    pub(crate) fn get(&self, position: usize) -> Option<&Value> {
        self.values.get(position - 1).filter(|value| !value.is_nil())
    }

    pub(crate) fn invalid(&self, position: usize, reason: &str) -> Error {
        self.vm.error(format!("bad argument #{position} to '{}' ({reason})", self.function))
    }

    fn expected(&self, position: usize, kind: &str) -> Error {
        let found = self.values.get(position - 1).map_or("no value", type_name);
        self.invalid(position, &format!("{kind} expected, got {found}"))
    }

    pub(crate) fn bytes(&self, position: usize) -> Result<BorrowedBytes> {
        let string = match self.get(position) {
            Some(Value::String(string)) => return Ok(string.as_bytes()),
            Some(other) => self.vm.lua.coerce_string(other.clone())?,
            None => None,
        };
        string.map(|string| string.as_bytes()).ok_or_else(|| self.expected(position, "string"))
    }

    pub(crate) fn number(&self, position: usize) -> Result<f64> {
        let number = match self.get(position) {
            Some(value @ Value::String(digits)) => {
                self.vm.charge_bytes(digits.as_bytes().len())?;
                self.vm.lua.coerce_number(value.clone())?
            }
            other => other.and_then(as_number),
        };
        number.ok_or_else(|| self.expected(position, "number"))
    }

    pub(crate) fn integer(&self, position: usize) -> Result<i64> {
        Ok(self.number(position)? as i64)
    }

    pub(crate) fn integer_or(&self, position: usize, default: i64) -> Result<i64> {
        self.get(position).map_or(Ok(default), |_| self.integer(position))
    }
}

/// Lua 5.1 has one type of numbers, which `mlua` splits in two.
pub(crate) fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// The result of Lua's `type`.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}
