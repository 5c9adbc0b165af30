//! The engine of one lane or job: a Lua state, and the scripts that it has compiled.

use std::collections::HashMap;

use bytes::Bytes;
use mlua::{Function, RegistryKey};
use redis::{Reply, ScriptCall, ScriptCommands, Scripts, Stopped};

use crate::{Limits, budget::stop_failure, sandbox::Sandbox, source::Source};

/// Bounds of the cache, which is emptied when it is full.
const CACHED_SCRIPTS_MAX: usize = 1_024;
const CACHED_TEXT_BYTES_MAX: usize = 4 << 20;
/// Most garbage that a run leaves behind. More would shorten the hook's period for later runs.
const GARBAGE_BYTES_MAX: usize = 1 << 20;
/// Estimated microseconds to create a state, and to start a run.
const STATE_WORK: u64 = 400;
const RUN_WORK: u64 = 5;
const COMPILED_BYTES_PER_MICROSECOND: usize = 20;
const COLLECTED_BYTES_PER_MICROSECOND: usize = 2_000;

/// Runs scripts. The first script creates the Lua state, so an unused engine costs nothing.
pub struct Engine {
    limits: Limits,
    state: Option<State>,
    work: u64,
}

struct State {
    sandbox: Sandbox,
    /// Compiled scripts by their hashes.
    cache: HashMap<Bytes, RegistryKey>,
    cached_text_bytes: usize,
}

impl Engine {
    /// An engine whose scripts have these limits.
    pub fn new(limits: Limits) -> Engine {
        Engine { limits, state: None, work: 0 }
    }
}

impl Scripts for Engine {
    fn run(&mut self, call: ScriptCall<'_>, commands: &mut ScriptCommands<'_>) -> Result<Reply, Stopped> {
        let mut state = match self.state.take() {
            Some(state) => state,
            None => {
                self.work += STATE_WORK;
                let sandbox = Sandbox::new(self.limits).map_err(stopped)?;
                State { sandbox, cache: HashMap::new(), cached_text_bytes: 0 }
            }
        };
        let bytes_before = state.sandbox.vm().lua.used_memory();
        // A stopped script may have been interrupted anywhere, so its state is dropped.
        let reply = state.run(&call, commands, &mut self.work)?;
        let lua = state.sandbox.vm().lua;
        let garbage_bytes = lua.used_memory().saturating_sub(bytes_before);
        if garbage_bytes > GARBAGE_BYTES_MAX {
            self.work += (garbage_bytes / COLLECTED_BYTES_PER_MICROSECOND) as u64;
            lua.gc_collect().map_err(stopped)?;
        }
        if lua.used_memory() <= self.limits.memory_bytes {
            self.state = Some(state);
        }
        Ok(reply)
    }

    fn take_work(&mut self) -> u64 {
        std::mem::take(&mut self.work)
    }
}

fn stopped(error: mlua::Error) -> Stopped {
    Stopped(stop_failure(&error.to_string()))
}

impl State {
    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        commands: &mut ScriptCommands<'_>,
        work: &mut u64,
    ) -> Result<Reply, Stopped> {
        let text = &call.script.text;
        let source = match call.function.map_or_else(|| Source::parse(text), |_| Ok(Source::of_library(text)))
        {
            Ok(source) => source,
            Err(failure) => return Ok(failure.into()),
        };
        self.sandbox.vm().start().map_err(stopped)?;
        let function = match self.cache.get(&call.script.sha) {
            Some(key) => self.sandbox.vm().lua.registry_value(key).map_err(stopped)?,
            None => {
                *work += (call.script.text.len() / COMPILED_BYTES_PER_MICROSECOND) as u64;
                match source.compile(self.sandbox.vm().lua) {
                    Ok(function) => self.keep(call, function).map_err(stopped)?,
                    Err(failure) => {
                        *work += self.sandbox.vm().budget.work();
                        return Ok(failure.into());
                    }
                }
            }
        };
        let result = self.sandbox.run(function, call, source.is_read_only, commands);
        let vm = self.sandbox.vm();
        // Errors of memory and stack become the reason of the stop here.
        let result = result.map_err(|error| vm.caught_in_rust(&error).err().unwrap_or(error));
        *work += RUN_WORK + vm.budget.work();
        vm.budget.stopped().map_or(result.map_err(stopped), Err)
    }

    fn keep(&mut self, call: &ScriptCall<'_>, function: Function) -> mlua::Result<Function> {
        let (lua, bytes) = (self.sandbox.vm().lua, call.script.text.len());
        if self.cache.len() == CACHED_SCRIPTS_MAX || self.cached_text_bytes + bytes > CACHED_TEXT_BYTES_MAX {
            self.cache.clear();
            self.cached_text_bytes = 0;
            lua.expire_registry_values();
        }
        self.sandbox.confine(&function)?;
        // The hash is copied, because it may be a part of a large request.
        self.cache.insert(Bytes::copy_from_slice(&call.script.sha), lua.create_registry_value(&function)?);
        self.cached_text_bytes += bytes;
        Ok(function)
    }
}
