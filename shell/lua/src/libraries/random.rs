//! `math.random` on the program's seed. The generator is POSIX's `lrand48`, so a script that sets a seed gets the same
//! numbers as in Redis.

use mlua::Result;

use super::Library;
use crate::{arguments::Arguments, budget::Vm};

pub(super) struct Generator(u64);

impl Generator {
    /// Mixes the seed, so that neighbouring seeds give unrelated numbers.
    pub(super) fn new(seed: u64) -> Generator {
        let spread = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Generator(spread ^ (spread >> 29))
    }

    /// A number from 0 to below 1.
    fn fraction(&mut self) -> f64 {
        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48);
        f64::from((self.0 >> 17) as i32 % i32::MAX) / f64::from(i32::MAX)
    }
}

pub(super) fn install(math: &Library<'_>) -> Result<()> {
    math.define("random", random)?;
    math.define("randomseed", |vm, arguments| {
        let seed = arguments.integer(1)? as u32;
        vm.settings().random = Generator((u64::from(seed) << 16) | 0x330e);
        Ok(())
    })
}

fn random(vm: Vm<'_>, arguments: &Arguments<'_>) -> Result<f64> {
    let fraction = vm.settings().random.fraction();
    let (low, high) = match arguments.count() {
        0 => return Ok(fraction),
        1 => (1.0, arguments.integer(1)? as f64),
        2 => (arguments.integer(1)? as f64, arguments.integer(2)? as f64),
        _ => return Err(vm.error("wrong number of arguments")),
    };
    if low > high {
        return Err(arguments.invalid(arguments.count(), "interval is empty"));
    }
    Ok((fraction * (high - low + 1.0)).floor() + low)
}
