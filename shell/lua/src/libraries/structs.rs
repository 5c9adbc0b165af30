//! The library `struct`: numbers and strings in binary layouts. Sizes and byte order default to those of x86-64.

use mlua::{MultiValue, Result, Value};

use super::{Library, pattern::until_zero};
use crate::{
    arguments::{Arguments, as_number},
    budget::Vm,
};

const INTEGER_BYTES_MAX: usize = 32;

pub(super) fn install(library: &Library<'_>) -> Result<()> {
    library.define("pack", pack)?;
    library.define("unpack", unpack)?;
    library.define("size", size)
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A string of the field's size. The size 0 stands for a variable length.
    Chars,
    /// A string that ends with a zero byte.
    Terminated,
}

struct Field {
    kind: Kind,
    /// Offset after the alignment.
    start: usize,
    size: usize,
}

/// A reader of a format's fields.
struct Format<'a> {
    arguments: &'a Arguments<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(arguments: &'a Arguments<'a>, text: &'a [u8]) -> Format<'a> {
        Format { arguments, rest: until_zero(text), is_big_endian: false, alignment: 1 }
    }

    /// The next field, which starts at or after `offset`.
    fn field(&mut self, offset: usize) -> Result<Option<Field>> {
        let vm = self.arguments.vm;
        while let Some(&letter) = self.rest.split_off_first() {
            vm.charge_value()?;
            let integer = if letter.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, size) = match letter {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => match self.number_or(4)? {
                    size @ ..=INTEGER_BYTES_MAX => (integer, size),
                    size => {
                        return Err(vm.error(format!(
                            "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                        )));
                    }
                },
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Chars, self.number_or(1)?),
                b's' => (Kind::Terminated, 0),
                other => {
                    self.option(other)?;
                    continue;
                }
            };
            let unit = if kind == Kind::Chars { 1 } else { size.clamp(1, self.alignment) };
            let padding = (unit - (offset & (unit - 1))) & (unit - 1);
            return Ok(Some(Field { kind, start: offset + padding, size }));
        }
        Ok(None)
    }

    fn option(&mut self, letter: u8) -> Result<()> {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => match self.number_or(8)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => {
                    return Err(self.arguments.vm.error(format!("alignment {other} is not a power of 2")));
                }
            },
            _ => {
                return Err(self
                    .arguments
                    .invalid(1, &format!("invalid format option '{}'", char::from(letter))));
            }
        }
        Ok(())
    }

    fn number_or(&mut self, default: usize) -> Result<usize> {
        let (digits, rest) =
            self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let number = String::from_utf8_lossy(digits).parse::<i32>();
        number.map(|number| number as usize).map_err(|_| self.arguments.vm.error("integral size overflow"))
    }
}

fn pack(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<Value> {
    let text = arguments.bytes(1)?;
    let (mut format, mut out, mut position) = (Format::new(arguments, &text), Vec::new(), 1);
    while let Some(Field { kind, start, size }) = format.field(out.len())? {
        vm.check_buffer(start)?;
        out.resize(start, 0);
        position += usize::from(kind != Kind::Padding);
        match kind {
            Kind::Padding => out.push(0),
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                let number = arguments.number(position)?;
                let bits = match kind {
                    Kind::Float if size == 4 => (number as f32).to_bits().into(),
                    Kind::Float => number.to_bits(),
                    _ => number as i128 as u64,
                };
                out.extend(bits.to_le_bytes());
                out.resize(start + size, 0);
                if format.is_big_endian {
                    out[start..].reverse();
                }
            }
            Kind::Chars | Kind::Terminated => {
                let string = arguments.bytes(position)?;
                let part = if size == 0 { Some(&string[..]) } else { string.get(..size) };
                vm.append(&mut out, part.ok_or_else(|| arguments.invalid(position, "string too short"))?)?;
                out.extend((kind == Kind::Terminated).then_some(0));
            }
        }
    }
    vm.string(&out)
}

/// Returns the values, and the position after them.
fn unpack(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let (text, data) = (arguments.bytes(1)?, arguments.bytes(2)?);
    let mut offset = usize::try_from(arguments.integer_or(3, 1)?.saturating_sub(1))
        .map_err(|_| arguments.invalid(3, "offset must be 1 or greater"))?;
    let (mut format, mut values) = (Format::new(arguments, &text), MultiValue::new());
    let too_short = || arguments.invalid(2, "data string too short");
    while let Some(Field { kind, start, size }) = format.field(offset)? {
        let rest = data.get(start..).ok_or_else(too_short)?;
        let size = match kind {
            Kind::Terminated => {
                memchr::memchr(0, rest).ok_or_else(|| vm.error("unfinished string in data"))?
            }
            Kind::Chars if size == 0 => match values.pop_back().as_ref().and_then(as_number) {
                Some(size) => size as i64 as usize,
                None => return Err(vm.error("format 'c0' needs a previous size")),
            },
            _ => size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        offset = start + size + usize::from(kind == Kind::Terminated);
        match kind {
            Kind::Padding => {}
            Kind::Chars | Kind::Terminated => values.push_back(vm.string(bytes)?),
            _ => values.push_back(Value::Number(number(kind, bytes, format.is_big_endian))),
        }
    }
    values.push_back(Value::Number((offset + 1) as f64));
    Ok(values)
}

fn number(kind: Kind, bytes: &[u8], is_big_endian: bool) -> f64 {
    let push = |bits: u64, byte: &u8| (bits << 8) | u64::from(*byte);
    let bits = if is_big_endian { bytes.iter().fold(0, push) } else { bytes.iter().rfold(0, push) };
    let unused = 64 - 8 * bytes.len().clamp(1, 8);
    match kind {
        Kind::Float if bytes.len() == 4 => f32::from_bits(bits as u32).into(),
        Kind::Float => f64::from_bits(bits),
        Kind::Signed => ((bits << unused) as i64 >> unused) as f64,
        _ => bits as f64,
    }
}

fn size(_: Vm<'_>, arguments: &Arguments<'_>) -> Result<f64> {
    let text = arguments.bytes(1)?;
    let (mut format, mut offset) = (Format::new(arguments, &text), 0);
    while let Some(field) = format.field(offset)? {
        offset = match (field.kind, field.size) {
            (Kind::Terminated, _) => return Err(arguments.invalid(1, "option 's' has no fixed size")),
            (Kind::Chars, 0) => return Err(arguments.invalid(1, "option 'c0' has no fixed size")),
            (_, size) => field.start + size,
        };
    }
    Ok(offset as f64)
}
