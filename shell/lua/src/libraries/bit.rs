//! The library `bit`: operations on 32 bits, with signed results.

use mlua::{Result, Value};

use super::Library;
use crate::{arguments::Arguments, budget::Vm};

pub(super) fn install(bit: &Library<'_>) -> Result<()> {
    bit.define("tobit", |_, arguments| bits(arguments, 1))?;
    bit.define("bnot", |_, arguments| Ok(!bits(arguments, 1)?))?;
    bit.define("bswap", |_, arguments| Ok(bits(arguments, 1)?.swap_bytes()))?;
    bit.define("band", |_, arguments| fold(arguments, |one, other| one & other))?;
    bit.define("bor", |_, arguments| fold(arguments, |one, other| one | other))?;
    bit.define("bxor", |_, arguments| fold(arguments, |one, other| one ^ other))?;
    bit.define("lshift", |_, arguments| shift(arguments, |bits, by| bits << by))?;
    bit.define("rshift", |_, arguments| shift(arguments, |bits, by| (bits as u32 >> by) as i32))?;
    bit.define("arshift", |_, arguments| shift(arguments, |bits, by| bits >> by))?;
    bit.define("rol", |_, arguments| shift(arguments, i32::rotate_left))?;
    bit.define("ror", |_, arguments| shift(arguments, i32::rotate_right))?;
    bit.define("tohex", tohex)
}

/// The argument modulo 2^32. The sum has the rounded integer in the low bits of its mantissa.
fn bits(arguments: &Arguments<'_>, position: usize) -> Result<i32> {
    Ok((arguments.number(position)? + (3_u64 << 51) as f64).to_bits() as i32)
}

fn fold(arguments: &Arguments<'_>, combine: fn(i32, i32) -> i32) -> Result<i32> {
    (2..=arguments.count())
        .try_fold(bits(arguments, 1)?, |all, position| Ok(combine(all, bits(arguments, position)?)))
}

fn shift(arguments: &Arguments<'_>, apply: fn(i32, u32) -> i32) -> Result<i32> {
    Ok(apply(bits(arguments, 1)?, bits(arguments, 2)? as u32 % 32))
}

/// The last digits of a number. A negative count requests capitals.
fn tohex(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<Value> {
    let number = bits(arguments, 1)?;
    let count = if arguments.count() < 2 { 8 } else { bits(arguments, 2)? };
    let digits = if count < 0 { format!("{number:08X}") } else { format!("{number:08x}") };
    vm.string(&digits.as_bytes()[8 - count.unsigned_abs().min(8) as usize..])
}
