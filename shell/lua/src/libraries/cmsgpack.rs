//! The library `cmsgpack`: MessagePack without the types `bin` and `ext`, as in Redis.

use mlua::{MultiValue, Result, Table, Value};

use super::{Keys, Library};
use crate::{DEPTH_MAX, arguments::Arguments, budget::Vm};

/// Deeper tables are packed as `nil`, which also ends cycles.
const PACKED_DEPTH_MAX: usize = 16;

// A marker of the narrowest form is followed by the markers of the wider forms.
const SHORT_MAP: u8 = 0x80;
const SHORT_ARRAY: u8 = 0x90;
const SHORT_STRING: u8 = 0xa0;
const NIL: u8 = 0xc0;
const FALSE: u8 = 0xc2;
const TRUE: u8 = 0xc3;
const FLOAT_32: u8 = 0xca;
const FLOAT_64: u8 = 0xcb;
const UNSIGNED_8: u8 = 0xcc;
const SIGNED_8: u8 = 0xd0;
const SIGNED_64: u8 = 0xd3;
const STRING_8: u8 = 0xd9;
const ARRAY_16: u8 = 0xdc;
const MAP_16: u8 = 0xde;
const SHORT_NEGATIVE: u8 = 0xe0;

pub(super) fn install(library: &Library<'_>) -> Result<()> {
    library.define("pack", pack)?;
    library.define("unpack", |_, arguments| unpack(arguments, 0, 0))?;
    library.define("unpack_one", |_, arguments| unpack(arguments, 1, arguments.integer_or(2, 0)?))?;
    library.define("unpack_limit", |_, arguments| {
        unpack(arguments, arguments.integer(2)?, arguments.integer_or(3, 0)?)
    })
}

fn pack(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<Value> {
    if arguments.count() == 0 {
        return Err(arguments.invalid(0, "MessagePack pack needs input."));
    }
    let mut packer = Packer { vm, out: Vec::new() };
    arguments.values.iter().try_for_each(|value| packer.value(value, 0))?;
    vm.string(&packer.out)
}

struct Packer<'a> {
    vm: Vm<'a>,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.vm.charge_value()?;
        self.vm.check_buffer(self.out.len())?;
        match *value {
            Value::Boolean(value) => self.out.push(if value { TRUE } else { FALSE }),
            Value::Integer(number @ -32..128) => self.out.push(number as u8),
            Value::Integer(number @ 0..) => self.narrowest(UNSIGNED_8, 1, number as u64, number as u64),
            Value::Integer(number) => self.narrowest(SIGNED_8, 1, number as u64, (!number as u64) << 1),
            Value::Number(0.0) => self.out.push(0),
            Value::Number(number) if f64::from(number as f32) == number => {
                self.marked(FLOAT_32, 4, (number as f32).to_bits().into());
            }
            Value::Number(number) => self.marked(FLOAT_64, 8, number.to_bits()),
            Value::String(ref string) => {
                let bytes = string.as_bytes();
                match bytes.len() as u64 {
                    length @ ..32 => self.out.push(SHORT_STRING + length as u8),
                    length => self.narrowest(STRING_8, 1, length, length),
                }
                self.vm.append(&mut self.out, &bytes)?;
            }
            Value::Table(ref table) if depth < PACKED_DEPTH_MAX => self.table(table, depth + 1)?,
            _ => self.out.push(NIL),
        }
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let keys = Keys::of(self.vm, table)?;
        let is_array = keys.highest == Some(keys.count);
        let (short, long) = if is_array { (SHORT_ARRAY, ARRAY_16) } else { (SHORT_MAP, MAP_16) };
        match keys.count as u64 {
            count @ ..16 => self.out.push(short + count as u8),
            count => self.narrowest(long, 2, count, count),
        }
        if is_array {
            return table.sequence_values().try_for_each(|value| self.value(&value?, depth));
        }
        table.for_each(|key, value| self.value(&key, depth).and_then(|()| self.value(&value, depth)))
    }

    /// Writes `bits` in the first form that is wide enough for `magnitude`.
    fn narrowest(&mut self, mut marker: u8, mut width: usize, bits: u64, magnitude: u64) {
        while width < 8 && magnitude >> (8 * width) != 0 {
            (marker, width) = (marker + 1, width * 2);
        }
        self.marked(marker, width, bits);
    }

    fn marked(&mut self, marker: u8, width: usize, bits: u64) {
        self.out.push(marker);
        self.out.extend_from_slice(&bits.to_be_bytes()[8 - width..]);
    }
}

/// Returns the next offset, or -1 at the end, and up to `limit` values. Without a limit and an offset, it returns only
/// the values, and all of them.
fn unpack(arguments: &Arguments<'_>, limit: i64, offset: i64) -> Result<MultiValue> {
    let (vm, data) = (arguments.vm, arguments.bytes(1)?);
    if limit < 0 || offset < 0 {
        return Err(
            vm.error(format!("Invalid request to unpack with offset of {offset} and limit of {limit}."))
        );
    }
    let beyond = || vm.error(format!("Start offset {offset} greater than input length {}.", data.len()));
    let mut unpacker = Unpacker { vm, rest: data.get(offset as usize..).ok_or_else(beyond)? };
    let (wants_all, mut values) = (limit == 0 && offset == 0, MultiValue::new());
    while !unpacker.rest.is_empty() && (wants_all || values.len() < limit as usize) {
        values.push_back(unpacker.value(0)?);
    }
    if !wants_all {
        let next = if unpacker.rest.is_empty() { -1.0 } else { (data.len() - unpacker.rest.len()) as f64 };
        values.push_front(Value::Number(next));
    }
    Ok(values)
}

struct Unpacker<'a> {
    vm: Vm<'a>,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn take(&mut self, count: u64) -> Result<&'a [u8]> {
        self.rest.split_off(..count as usize).ok_or_else(|| self.vm.error("Missing bytes in input."))
    }

    fn unsigned(&mut self, width: u64) -> Result<u64> {
        Ok(self.take(width)?.iter().fold(0, |bits, byte| (bits << 8) | u64::from(*byte)))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.vm.charge_value()?;
        let marker = self.unsigned(1)? as u8;
        let (family, count) = match marker {
            SHORT_MAP..SHORT_ARRAY => (SHORT_MAP, (marker - SHORT_MAP).into()),
            SHORT_ARRAY..SHORT_STRING => (SHORT_ARRAY, (marker - SHORT_ARRAY).into()),
            SHORT_STRING..NIL => (SHORT_STRING, (marker - SHORT_STRING).into()),
            STRING_8..ARRAY_16 => (SHORT_STRING, self.unsigned(1 << (marker - STRING_8))?),
            ARRAY_16..MAP_16 => (SHORT_ARRAY, self.unsigned(2 << (marker - ARRAY_16))?),
            MAP_16..SHORT_NEGATIVE => (SHORT_MAP, self.unsigned(2 << (marker - MAP_16))?),
            NIL => return Ok(Value::Nil),
            FALSE | TRUE => return Ok(Value::Boolean(marker == TRUE)),
            _ => return self.number(marker).map(Value::Number),
        };
        if family == SHORT_STRING {
            return self.vm.string(self.take(count)?);
        }
        if depth == DEPTH_MAX {
            return Err(self.vm.error(format!("The input nests more than {DEPTH_MAX} tables.")));
        }
        let table = self.vm.lua.create_table()?;
        for index in 1..=count {
            match if family == SHORT_MAP { self.value(depth + 1)? } else { Value::Number(index as f64) } {
                Value::Nil => return Err(self.vm.error("table index is nil")),
                Value::Number(key) if key.is_nan() => return Err(self.vm.error("table index is NaN")),
                key => table.raw_set(key, self.value(depth + 1)?)?,
            }
        }
        Ok(Value::Table(table))
    }

    fn number(&mut self, marker: u8) -> Result<f64> {
        Ok(match marker {
            ..SHORT_MAP | SHORT_NEGATIVE.. => (marker as i8).into(),
            FLOAT_32 => f32::from_bits(self.unsigned(4)? as u32).into(),
            FLOAT_64 => f64::from_bits(self.unsigned(8)?),
            UNSIGNED_8..SIGNED_8 => self.unsigned(1 << (marker - UNSIGNED_8))? as f64,
            SIGNED_8..=SIGNED_64 => {
                let width = 1 << (marker - SIGNED_8);
                let unused = 64 - 8 * width;
                ((self.unsigned(width)? << unused) as i64 >> unused) as f64
            }
            _ => return Err(self.vm.error("Bad data format in input.")),
        })
    }
}
