//! A Lua state whose globals no script can change. `sandbox.lua` chooses and guards them.

use std::sync::Arc;

use bytes::Bytes;
use mlua::{Function, Lua, LuaOptions, MultiValue, Result, StdLib, Table, Value};
use redis::{Failure, Reply, ScriptCall, ScriptCommands};

use crate::{
    Limits,
    budget::{Budget, Vm},
    commands::Commands,
    functions::not_registered,
    libraries::{self, Library, Settings},
};

pub(crate) struct Sandbox {
    environment: Table,
    /// The function `enter` of `sandbox.lua`.
    enter: Function,
    /// The function `register` of `sandbox.lua`.
    register: Function,
    budget: Arc<Budget>,
    lua: Lua,
}

impl Sandbox {
    pub(crate) fn new(limits: Limits) -> Result<Sandbox> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        lua.gc_stop();
        let budget = Budget::new(limits);
        let vm = Vm { lua: &lua, budget: &budget };
        libraries::install(vm)?;
        let host = Library::open(vm, "host")?;
        host.define("charge", |vm, arguments| vm.charge(arguments.number(1)? as u64))?;
        host.define("charge_bytes", |vm, arguments| vm.charge_bytes(arguments.number(1)? as usize))?;
        host.define("caught", |vm, arguments| vm.caught(arguments.get(1).cloned().unwrap_or(Value::Nil)))?;
        host.define("line", |vm, _| Ok(vm.place().map(|(_, line)| line)))?;
        // Unlike the functions of a library, this function must not check the limits itself.
        let accounts = Arc::clone(&budget);
        let request_check =
            lua.create_function(move |lua, ()| Vm { lua, budget: &accounts }.request_check())?;
        let (environment, enter, register) =
            lua.load(include_str!("sandbox.lua")).set_name("=sandbox").call(request_check)?;
        lua.gc_restart();
        Ok(Sandbox { environment, enter, register, budget, lua })
    }

    pub(crate) fn vm(&self) -> Vm<'_> {
        Vm { lua: &self.lua, budget: &self.budget }
    }

    /// Gives a compiled script the read-only globals.
    pub(crate) fn confine(&self, script: &Function) -> Result<()> {
        script.set_environment(self.environment.clone()).map(drop)
    }

    /// Runs a confined library, and returns its functions by name. The inner error is the library's own.
    pub(crate) fn register(&self, library: Function) -> Result<std::result::Result<Table, Failure>> {
        let vm = self.vm();
        *vm.settings() = Settings::new(0);
        Ok(match vm.in_lua(|| self.register.call::<(bool, Value)>(library))? {
            (true, Value::Table(functions)) => Ok(functions),
            (_, error) => Err(not_registered(vm.text_of_error(error)?)),
        })
    }

    /// Runs a confined script, or a function of a confined library. The script's own errors are replies.
    pub(crate) fn run(
        &self,
        mut script: Function,
        call: &ScriptCall<'_>,
        mut is_read_only: bool,
        commands: &mut ScriptCommands<'_>,
    ) -> Result<Reply> {
        let vm = self.vm();
        if let Some(function) = call.function {
            let registered = match self.register(script)? {
                Ok(all) => all.raw_get::<Option<Table>>(vm.string(function.name)?)?,
                Err(failure) => return Ok(failure.into()),
            };
            let Some(registered) = registered else {
                return Ok(Reply::Error("ERR Function not found".into()));
            };
            (script, is_read_only) = (registered.raw_get("callback")?, registered.raw_get("no-writes")?);
            if function.is_read_only && !is_read_only {
                return Ok(Reply::Error(
                    "ERR Can not execute a script with write flag using *_ro command.".into(),
                ));
            }
        }
        *vm.settings() = Settings::new(call.seed);
        let (keys, arguments) = (self.strings(call.keys)?, self.strings(call.arguments)?);
        let commands = Commands::new(vm, commands, is_read_only);
        let (succeeded, value, line): (bool, Value, Option<usize>) = self.lua.scope(|scope| {
            let raising = scope.create_function(|_, values: MultiValue| commands.call(values))?;
            let protected = scope.create_function(|_, values: MultiValue| commands.pcall(values))?;
            vm.in_lua(|| {
                self.enter.call((script, keys, arguments, raising, protected, call.function.is_some()))
            })
        })?;
        vm.begin_copy();
        if succeeded { vm.reply_of(&value, 0) } else { vm.error_reply(value, call, line) }
    }

    fn strings(&self, strings: &[Bytes]) -> Result<Table> {
        self.vm().sequence(strings.iter().map(|bytes| self.vm().string(bytes)))
    }
}
