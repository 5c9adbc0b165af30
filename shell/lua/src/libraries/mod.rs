//! Library functions in Rust: those that Redis adds to Lua, and those of Lua that need a budget or a seed.

mod bit;
mod cjson;
mod cmsgpack;
mod pattern;
mod random;
mod redis_helpers;
mod strings;
mod structs;

use std::sync::Arc;

use mlua::{AppDataRefMut, IntoLuaMulti, Result, Table, Value};
use redis::Protocol;

use crate::{arguments::Arguments, budget::Vm};

/// Everything that a script can change in the libraries. Each run starts with new settings.
pub(crate) struct Settings {
    /// The protocol of `redis.setresp`.
    pub(crate) protocol: Protocol,
    random: random::Generator,
    json: cjson::Options,
}

impl Settings {
    pub(crate) fn new(seed: u64) -> Settings {
        Settings {
            protocol: Protocol::Two,
            random: random::Generator::new(seed),
            json: cjson::Options::DEFAULT,
        }
    }
}

impl<'a> Vm<'a> {
    pub(crate) fn settings(self) -> AppDataRefMut<'a, Settings> {
        self.lua.app_data_mut().expect("the libraries are installed")
    }
}

/// Adds all functions to the state's own globals.
pub(crate) fn install(vm: Vm<'_>) -> Result<()> {
    vm.lua.set_app_data(Settings::new(0));
    bit::install(&Library::open(vm, "bit")?)?;
    cjson::install(&Library::open(vm, "cjson")?)?;
    cmsgpack::install(&Library::open(vm, "cmsgpack")?)?;
    random::install(&Library::open(vm, "math")?)?;
    redis_helpers::install(&Library::open(vm, "redis")?)?;
    strings::install(&Library::open(vm, "string")?, &Library::open(vm, "host")?)?;
    structs::install(&Library::open(vm, "struct")?)
}

/// A global table of functions.
pub(crate) struct Library<'a> {
    vm: Vm<'a>,
    table: Table,
}

impl<'a> Library<'a> {
    /// Opens the table, and creates it if Lua has none of this name.
    pub(crate) fn open(vm: Vm<'a>, name: &str) -> Result<Library<'a>> {
        let globals = vm.lua.globals();
        let table = globals.raw_get::<Option<Table>>(name)?.map_or_else(|| vm.lua.create_table(), Ok)?;
        globals.raw_set(name, &table)?;
        Ok(Library { vm, table })
    }

    pub(crate) fn define<R: IntoLuaMulti + 'static>(
        &self,
        name: &'static str,
        body: fn(Vm<'_>, &Arguments<'_>) -> Result<R>,
    ) -> Result<()> {
        let budget = Arc::clone(self.vm.budget);
        let function = self.vm.lua.create_function(move |lua, values| {
            let vm = Vm { lua, budget: &budget };
            vm.charge_value()?;
            vm.in_rust(|| body(vm, &Arguments { vm, function: name, values }))
        })?;
        self.table.raw_set(name, function)
    }
}

/// The keys of a table, which decide whether it is encoded as an array.
struct Keys {
    count: usize,
    /// The highest key, if all keys are positive integers.
    highest: Option<usize>,
}

impl Keys {
    fn of(vm: Vm<'_>, table: &Table) -> Result<Keys> {
        let mut keys = Keys { count: 0, highest: Some(0) };
        table.for_each(|key: Value, _: bool| {
            let index = key.as_usize().filter(|index| *index > 0);
            keys.count += 1;
            keys.highest = keys.highest.zip(index).map(|(highest, index)| highest.max(index));
            vm.charge(4)
        })?;
        Ok(keys)
    }
}
