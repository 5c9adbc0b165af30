//! The store's jobs reach the disk in small steps.
//!
//! One sync of a whole checkpoint fills the disk's queue, and every write of a client waits behind it. Replicas begin
//! their checkpoints at about the same time, so a majority would wait at once. The store's thread therefore syncs after
//! each step. A checkpoint that has time to spare takes shorter steps, and pauses between them.

use std::{
    cell::RefCell,
    fs::File,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

/// Bytes between two syncs of a job without spare time.
const STEP_BYTES: usize = 2 * 1024 * 1024;
/// Bytes between two syncs of a job with spare time.
const SHORT_STEP_BYTES: usize = 256 * 1024;
/// Ratio of a pause to the step before it.
const PAUSE_RATIO: u32 = 4;
/// Longest pause, and thus the longest delay before a job notices that it must hurry.
const PAUSE_MAX: Duration = Duration::from_millis(25);

thread_local! {
    /// Set during a job. The same files are also written by threads that must not wait for a sync.
    static STEPS: RefCell<Option<Steps>> = const { RefCell::new(None) };
}

/// The progress of one job.
#[derive(Debug)]
pub(crate) struct Steps {
    spare: Duration,
    must_hurry: Arc<AtomicBool>,
    paused: Duration,
    step_bytes: usize,
    step_begun: Instant,
}

impl Steps {
    /// For a job that may pause for `spare` in all, until `must_hurry` is set.
    pub fn new(spare: Duration, must_hurry: Arc<AtomicBool>) -> Steps {
        Steps { spare, must_hurry, paused: Duration::ZERO, step_bytes: 0, step_begun: Instant::now() }
    }

    /// Runs the job. Returns the time for which it paused.
    pub fn run(self, job: impl FnOnce()) -> Duration {
        STEPS.set(Some(self));
        job();
        STEPS.take().map_or(Duration::ZERO, |steps| steps.paused)
    }

    /// The time for which this thread's job has paused so far.
    pub fn paused() -> Duration {
        STEPS.with_borrow(|steps| steps.as_ref().map_or(Duration::ZERO, |steps| steps.paused))
    }

    fn has_time(&self) -> bool {
        self.paused < self.spare && !self.must_hurry.load(Relaxed)
    }

    /// Counts a write. Returns whether it ends a step.
    fn add(&mut self, bytes: usize) -> bool {
        self.step_bytes += bytes;
        self.step_bytes >= if self.has_time() { SHORT_STEP_BYTES } else { STEP_BYTES }
    }

    /// Ends a step, and returns the pause after it.
    fn end(&mut self, took: Duration) -> Duration {
        let pause = if self.has_time() { (took * PAUSE_RATIO).min(PAUSE_MAX) } else { Duration::ZERO };
        (self.paused, self.step_bytes) = (self.paused + pause, 0);
        pause
    }
}

/// Counts a write of this thread's job, if it has one. An error is that of a sync, so the caller must make it final.
pub(super) fn after_write(file: &File, bytes: usize) -> io::Result<()> {
    STEPS.with_borrow_mut(|steps| {
        if let Some(steps) = steps
            && steps.add(bytes)
        {
            file.sync_data()?;
            thread::sleep(steps.end(steps.step_begun.elapsed()));
            steps.step_begun = Instant::now();
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes pages until a step of 5 ms ends. Returns its KiB, and the milliseconds of the pause.
    fn step(steps: &mut Steps) -> (usize, u128) {
        let pages = (1..10_000).find(|_| steps.add(4096)).unwrap();
        (pages * 4, steps.end(Duration::from_millis(5)).as_millis())
    }

    #[test]
    fn a_job_pauses_until_its_spare_time_is_used_up() {
        let mut steps = Steps::new(Duration::from_millis(40), Arc::default());
        assert_eq!([(); 3].map(|()| step(&mut steps)), [(256, 20), (256, 20), (2048, 0)]);
    }

    #[test]
    fn a_job_that_must_hurry_no_longer_pauses() {
        let must_hurry = Arc::new(AtomicBool::new(false));
        let mut steps = Steps::new(Duration::from_secs(10), must_hurry.clone());
        assert_eq!(step(&mut steps), (256, 20));
        must_hurry.store(true, Relaxed);
        assert_eq!(step(&mut steps), (2048, 0));
    }
}
