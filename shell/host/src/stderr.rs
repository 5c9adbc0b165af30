//! Standard error behind a bounded queue, so that no state of its reader can block or end a thread of the node.
//!
//! Only this module's thread writes. Lines are dropped and counted while the queue is full or writes fail. The queue
//! is global, as standard error is.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

/// Most bytes of lines that wait for the reader.
const QUEUED_BYTES_MAX: usize = 1024 * 1024;
/// Time for which an ending process waits for the reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before the next write to a full pipe that another process has made non-blocking.
const FULL_PAUSE: Duration = Duration::from_millis(20);

static QUEUE: Mutex<Queue> =
    Mutex::new(Queue { lines: VecDeque::new(), bytes: 0, gap: 0, dropped: 0, has_thread: false });
static CHANGED: Condvar = Condvar::new();

struct Queue {
    /// Each line with the number of lines that were dropped just before it.
    lines: VecDeque<(u64, Vec<u8>)>,
    /// Bytes of `lines`, and of the line that is being written.
    bytes: usize,
    /// Lines that found no room since the last queued line.
    gap: u64,
    /// Lines that were dropped since the process started.
    dropped: u64,
    has_thread: bool,
}

/// A writer that never blocks or fails. Each write is queued or dropped as a whole, so it should be a whole line.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueuedStderr;

impl Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Queues a text and a line end.
pub fn write_line(text: &str) {
    push(format!("{text}\n").as_bytes());
}

/// Waits until the queue is empty. Returns false if the reader has not taken all lines within a second.
pub fn flush() -> bool {
    let waited = CHANGED.wait_timeout_while(lock(), FLUSH_TIMEOUT, |queue| queue.bytes > 0);
    waited.unwrap_or_else(PoisonError::into_inner).0.bytes == 0
}

/// Number of lines that were dropped since the process started.
pub(crate) fn dropped_lines() -> u64 {
    lock().dropped
}

fn push(line: &[u8]) {
    let mut queue = lock();
    if !queue.has_thread {
        queue.has_thread = thread::Builder::new().name("quorate-stderr".to_owned()).spawn(drain).is_ok();
    }
    if queue.bytes + line.len() > QUEUED_BYTES_MAX {
        queue.gap += 1;
        queue.dropped += 1;
        return;
    }
    let gap = std::mem::take(&mut queue.gap);
    queue.lines.push_back((gap, line.to_vec()));
    queue.bytes += line.len();
    CHANGED.notify_all();
}

/// Writes the queued lines. A notice takes the place of dropped lines.
fn drain() {
    let (mut queue, mut unreported) = (lock(), 0);
    loop {
        let Some((gap, line)) = queue.lines.pop_front() else {
            CHANGED.notify_all();
            queue = CHANGED.wait(queue).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        drop(queue);
        unreported += gap;
        if unreported > 0 && write_all(notice(unreported).as_bytes()) {
            unreported = 0;
        }
        let lost = u64::from(!write_all(&line));
        unreported += lost;
        queue = lock();
        queue.bytes -= line.len();
        queue.dropped += lost;
    }
}

fn notice(dropped: u64) -> String {
    format!("quorate: {dropped} lines of this log were dropped, because standard error did not accept them\n")
}

/// Returns whether all bytes were written.
fn write_all(mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        match io::stderr().write(bytes) {
            Ok(written @ 1..) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(FULL_PAUSE),
            Ok(0) | Err(_) => return false,
        }
    }
    true
}

fn lock() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
