//! The limits of a script, and the accounts of the running script.
//!
//! Lua's hook counts instructions. Library functions run no instructions, so they charge their work themselves, in
//! units of one instruction.
//!
//! One instruction can pass a whole string, and no string is larger than Lua's memory. The hook's period therefore
//! shrinks as the memory grows. The memory cannot double unnoticed, since a check follows each cycle of the collector.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use mlua::{Error, HookTriggers, Lua, Result, Value, VmState};
use redis::{Failure, Stopped};
use rustix::time::{ClockId, clock_gettime};

/// Most instructions between two checks of the limits.
const PERIOD_MAX: u32 = 100;
/// Most bytes that the instructions of one period can pass for each 100 ms of the time limit, unless the period is 1.
const PERIOD_BYTES: u64 = 24 << 20;
/// Copied bytes that count as one instruction.
const BYTES_PER_INSTRUCTION: usize = 8;
/// Instructions that count for a value which enters or leaves Lua.
const VALUE_INSTRUCTIONS: u64 = 16;
const INSTRUCTIONS_PER_MICROSECOND: u64 = 200;

/// Limits of one run of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Lua's instructions, and the equivalent work of library functions.
    pub instructions: u64,
    /// CPU time of the thread, including the script's commands. With `None`, no clock is read.
    pub cpu_time: Option<Duration>,
    /// Time including waits for a processor. It needs `cpu_time`.
    pub real_time: Option<Duration>,
    /// Growth of Lua's memory, and the size of the reply or of one command.
    pub memory_bytes: usize,
}

impl Limits {
    /// The limits for this CPU time. They allow as many instructions as a fast processor runs in that time, and more
    /// memory if there is time to fill it.
    pub fn with_cpu_ms(cpu_ms: u64) -> Limits {
        Limits {
            instructions: cpu_ms.saturating_mul(400_000),
            cpu_time: Some(Duration::from_millis(cpu_ms)),
            real_time: None,
            memory_bytes: if cpu_ms < 1_000 { 32 << 20 } else { 128 << 20 },
        }
    }
}

/// The accounts of a Lua state. Only one thread uses them at a time.
pub(crate) struct Budget {
    limits: Limits,
    spent: AtomicU64,
    /// Value of `spent` at the next check of the limits.
    check_at: AtomicU64,
    /// Instructions between two calls of the hook.
    period: AtomicU32,
    /// Size of the command or reply that is being copied out of Lua's memory.
    copied_bytes: AtomicU64,
    marks: Mutex<Marks>,
    /// Never reset, because the state of a stopped script is discarded.
    stopped: OnceLock<Failure>,
}

/// Earlier readings of the clocks and the memory.
#[derive(Default)]
struct Marks {
    /// Monotonic time and CPU time at the start of the run.
    started: Option<(Instant, Duration)>,
    bytes_max: usize,
    collected_bytes: usize,
}

impl Marks {
    /// The run's CPU time, if it is above `threshold`. The monotonic clock is cheaper, and never behind.
    fn cpu_time_above(&self, threshold: Duration) -> Option<Duration> {
        let (_, before) = self.started.filter(|(started, _)| started.elapsed() > threshold)?;
        Some(cpu_time().saturating_sub(before)).filter(|time| *time > threshold)
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Locks a value that stays valid when its holder panics.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The error of a script that was stopped.
pub(crate) fn stop_failure(reason: &str) -> Failure {
    Failure::new(format!(
        "ERR the script was stopped and had no effect: {reason}; split its work into several calls"
    ))
}

impl Budget {
    pub(crate) fn new(limits: Limits) -> Arc<Budget> {
        let (spent, check_at, period, copied_bytes, marks, stopped) = Default::default();
        Arc::new(Budget { limits, spent, check_at, period, copied_bytes, marks, stopped })
    }

    /// Stops the script, and returns the error that unwinds it. The first reason stays.
    pub(crate) fn stop(&self, failure: Failure) -> Error {
        self.check_at.store(0, Relaxed);
        Error::runtime(self.stopped.get_or_init(|| failure))
    }

    pub(crate) fn stop_for_memory(&self) -> Error {
        self.stop(stop_failure(&format!("it needs more than {} bytes of memory", self.limits.memory_bytes)))
    }

    pub(crate) fn stopped(&self) -> Option<Stopped> {
        self.stopped.get().cloned().map(Stopped)
    }

    /// The run's work in microseconds: estimated from its instructions, or measured if the run was long.
    pub(crate) fn work(&self) -> u64 {
        let estimate = self.spent.load(Relaxed).min(self.limits.instructions) / INSTRUCTIONS_PER_MICROSECOND;
        let measured = lock(&self.marks).cpu_time_above(Duration::from_millis(1));
        measured.map_or(estimate, |time| time.as_micros() as u64)
    }
}

/// A Lua state with its accounts.
#[derive(Clone, Copy)]
pub(crate) struct Vm<'a> {
    pub(crate) lua: &'a Lua,
    pub(crate) budget: &'a Arc<Budget>,
}

impl Vm<'_> {
    /// Opens the accounts of a run.
    pub(crate) fn start(self) -> Result<()> {
        let (limits, used) = (self.budget.limits, self.lua.used_memory());
        self.budget.spent.store(0, Relaxed);
        self.budget.check_at.store(PERIOD_MAX.into(), Relaxed);
        *lock(&self.budget.marks) = Marks {
            started: limits.cpu_time.map(|_| (Instant::now(), cpu_time())),
            bytes_max: used.saturating_add(limits.memory_bytes),
            collected_bytes: used,
        };
        self.set_hook(self.period())
    }

    /// The period for the present memory. Without a limit of time, it does not depend on the memory's varying size.
    fn period(self) -> u32 {
        let Some(limit) = self.budget.limits.cpu_time else { return PERIOD_MAX };
        let bytes = PERIOD_BYTES.saturating_mul((limit.as_millis() as u64).div_ceil(100));
        (bytes / self.lua.used_memory().max(1) as u64).clamp(1, PERIOD_MAX.into()) as u32
    }

    /// Makes the next instruction check the limits, and set the running coroutine's period. The collector calls this
    /// function anywhere, also during a check.
    pub(crate) fn request_check(self) -> Result<()> {
        if self.budget.limits.cpu_time.is_none() || self.budget.stopped.get().is_some() {
            return Ok(());
        }
        // The instructions since the last call of the hook would be lost.
        self.budget.spent.fetch_add(self.budget.period.load(Relaxed).into(), Relaxed);
        self.set_hook(1)
    }

    fn set_hook(self, period: u32) -> Result<()> {
        self.budget.period.store(period, Relaxed);
        let budget = Arc::clone(self.budget);
        self.lua.set_global_hook(HookTriggers::new().every_nth_instruction(period), move |lua, _| {
            budget.check_at.store(0, Relaxed);
            Vm { lua, budget: &budget }.charge(period.into()).map(|()| VmState::Continue)
        })
    }

    /// Runs Lua code, during which the allocator enforces the memory limit.
    pub(crate) fn in_lua<T>(self, run: impl FnOnce() -> Result<T>) -> Result<T> {
        let bytes_max = lock(&self.budget.marks).bytes_max;
        self.with_allocator_limit(bytes_max, run)
    }

    /// Runs Rust code, during which its charges enforce the memory limit. With a limit in the allocator, `mlua` would
    /// make a protected call for each new value.
    pub(crate) fn in_rust<T>(self, run: impl FnOnce() -> Result<T>) -> Result<T> {
        self.with_allocator_limit(0, run)
    }

    fn with_allocator_limit<T>(self, bytes: usize, run: impl FnOnce() -> Result<T>) -> Result<T> {
        let before = self.lua.set_memory_limit(bytes)?;
        let result = run();
        self.lua.set_memory_limit(before)?;
        result
    }

    /// Counts work. Fails if the script is stopped.
    #[inline]
    pub(crate) fn charge(self, instructions: u64) -> Result<()> {
        let spent = self.budget.spent.load(Relaxed).saturating_add(instructions);
        self.budget.spent.store(spent, Relaxed);
        if spent < self.budget.check_at.load(Relaxed) { Ok(()) } else { self.check(spent) }
    }

    pub(crate) fn charge_value(self) -> Result<()> {
        self.charge(VALUE_INSTRUCTIONS)
    }

    /// Checks the size of a buffer outside Lua's memory.
    pub(crate) fn check_buffer(self, bytes: usize) -> Result<()> {
        if bytes > self.budget.limits.memory_bytes { Err(self.budget.stop_for_memory()) } else { Ok(()) }
    }

    /// Counts bytes that are about to be copied or searched.
    pub(crate) fn charge_bytes(self, bytes: usize) -> Result<()> {
        self.check_buffer(bytes)?;
        self.charge(bytes.div_ceil(BYTES_PER_INSTRUCTION) as u64)
    }

    /// Begins to copy a command or a reply out of Lua's memory.
    pub(crate) fn begin_copy(self) {
        self.budget.copied_bytes.store(0, Relaxed);
    }

    /// Counts the memory of that copy, which can repeat one string or table many times.
    pub(crate) fn count_copied(self, bytes: usize) -> Result<()> {
        let copied = self.budget.copied_bytes.load(Relaxed) + bytes as u64;
        self.budget.copied_bytes.store(copied, Relaxed);
        self.check_buffer(copied as usize)
    }

    /// Creates a string, and charges it.
    pub(crate) fn string(self, bytes: &[u8]) -> Result<Value> {
        let string = self.lua.create_string(bytes)?;
        self.charge_bytes(bytes.len())?;
        Ok(Value::String(string))
    }

    /// Appends bytes to a buffer, and charges them.
    pub(crate) fn append(self, out: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.check_buffer(out.len() + bytes.len())?;
        self.charge_bytes(bytes.len())?;
        out.extend_from_slice(bytes);
        Ok(())
    }

    /// Checks the limits after work that no instruction counts.
    pub(crate) fn check_now(self) -> Result<()> {
        self.check(self.budget.spent.load(Relaxed))
    }

    fn check(self, spent: u64) -> Result<()> {
        let (budget, limits) = (self.budget, self.budget.limits);
        if let Some(failure) = budget.stopped.get() {
            return Err(Error::runtime(failure));
        }
        if spent > limits.instructions {
            let reason = format!("it needs more than {} instructions", limits.instructions);
            return Err(budget.stop(stop_failure(&reason)));
        }
        let mut marks = lock(&budget.marks);
        if let Some(limit) = limits.cpu_time.filter(|limit| marks.cpu_time_above(*limit).is_some()) {
            let reason = format!("it needs more than {} ms of CPU time", limit.as_millis());
            return Err(budget.stop(stop_failure(&reason)));
        }
        if marks.started.zip(limits.real_time).is_some_and(|((started, _), limit)| started.elapsed() > limit)
        {
            return Err(budget.stop(stop_failure("it has occupied its thread for too long")));
        }
        let mut used = self.lua.used_memory();
        // The collector of Lua 5.1 waits until the memory has doubled, and does not run when an allocation fails.
        if used > marks.collected_bytes + limits.memory_bytes / 4 {
            self.lua.gc_collect()?;
            used = self.lua.used_memory();
            marks.collected_bytes = used;
        }
        if used > marks.bytes_max {
            return Err(budget.stop_for_memory());
        }
        if self.period() != budget.period.load(Relaxed) {
            self.set_hook(self.period())?;
        }
        budget.check_at.store(spent.saturating_add(4 * u64::from(PERIOD_MAX)), Relaxed);
        Ok(())
    }
}
