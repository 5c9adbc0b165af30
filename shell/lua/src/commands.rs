//! `redis.call` and `redis.pcall`, which exist only during a run.

use std::cell::RefCell;

use bytes::Bytes;
use mlua::{MultiValue, Result, Value};
use redis::{Reply, ScriptCommands, Stopped};

use crate::{arguments::as_number, budget::Vm, errors::coded, number::general};

/// Significant digits that identify every number.
const EXACT_DIGITS: u32 = 17;

pub(crate) struct Commands<'a, 'b> {
    vm: Vm<'a>,
    run: RefCell<&'a mut ScriptCommands<'b>>,
    /// The script has the flag `no-writes`.
    is_read_only: bool,
}

impl<'a, 'b> Commands<'a, 'b> {
    pub(crate) fn new(vm: Vm<'a>, run: &'a mut ScriptCommands<'b>, is_read_only: bool) -> Self {
        Commands { vm, run: RefCell::new(run), is_read_only }
    }

    /// Runs a command, and raises its error.
    pub(crate) fn call(&self, values: MultiValue) -> Result<Value> {
        match self.reply(values)? {
            Reply::Error(text) => Err(coded(text)),
            reply => self.value_of(&reply),
        }
    }

    /// Runs a command, and returns its error as a table.
    pub(crate) fn pcall(&self, values: MultiValue) -> Result<Value> {
        self.value_of(&self.reply(values)?)
    }

    fn value_of(&self, reply: &Reply) -> Result<Value> {
        let protocol = self.vm.settings().protocol;
        self.vm.in_rust(|| self.vm.value_of(reply, protocol))
    }

    fn reply(&self, values: MultiValue) -> Result<Reply> {
        let refused = |text: &'static str| Ok(Reply::Error(text.into()));
        let mut arguments = Vec::with_capacity(values.len());
        self.vm.begin_copy();
        for value in values {
            self.vm.charge_value()?;
            arguments.push(match (&value, as_number(&value)) {
                (Value::String(string), _) => self.vm.copy(string)?,
                (_, Some(number)) => Bytes::from(general(number, EXACT_DIGITS)),
                _ => return refused("ERR Lua redis lib command arguments must be strings or integers"),
            });
        }
        let Some(name) = arguments.first() else {
            return refused("ERR Please specify at least one argument for this redis lib call");
        };
        if self.is_read_only
            && redis::find(name).is_some_and(|command| command.writes || command.name == "publish")
        {
            return refused("ERR Write commands are not allowed from read-only scripts.");
        }
        let protocol = self.vm.settings().protocol;
        let reply = self.run.borrow_mut()(arguments, protocol);
        let reply = reply.map_err(|Stopped(failure)| self.vm.budget.stop(failure))?;
        self.vm.check_now()?;
        Ok(reply)
    }
}
