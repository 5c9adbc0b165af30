//! Time as an argument. The core never reads a clock: its caller passes the current time.

/// Readings of the caller's clocks at a call into the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Monotonic milliseconds since an arbitrary start in this process. They never go back. Deadlines and timers
    /// use them.
    pub mono_ms: u64,
    /// Milliseconds since the Unix epoch. They may jump in both directions, so no guarantee rests on them.
    pub wall_ms: u64,
}
