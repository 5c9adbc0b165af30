//! Standard output as a pipe, whose reader may stop at any record.
//!
//! A write succeeds once the pipe has buffered it, and a reader such as `head` discards the rest of its last read. Only
//! a record that was alone in the pipe, and has left it, has therefore reached the reader.

use std::{
    io,
    os::fd::AsFd,
    thread,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use rustix::fs::{FileType, fstat};
use tokio::{io::Interest, net::unix::pipe::Sender};

/// Time for which a wait only yields the processor. A reader that is ready empties the pipe within it.
const YIELD_TIME: Duration = Duration::from_micros(100);
/// Longest pause between two looks at the pipe, and so the longest delay that a slow reader sees.
const PAUSE_MAX: Duration = Duration::from_millis(10);

/// The pipe at standard output. It is only observed, and never written through this handle.
pub struct OutputPipe(Sender);

impl OutputPipe {
    /// `None` if standard output is no pipe.
    pub fn open() -> io::Result<Option<OutputPipe>> {
        let stdout = io::stdout();
        if FileType::from_raw_mode(fstat(&stdout)?.st_mode) != FileType::Fifo {
            return Ok(None);
        }
        // The checked constructor would make the pipe non-blocking for all of its writers.
        Ok(Some(OutputPipe(Sender::from_owned_fd_unchecked(stdout.as_fd().try_clone_to_owned()?)?)))
    }

    /// Blocks until the reader has taken all bytes. No event reports an empty pipe, so the wait looks repeatedly.
    ///
    /// # Errors
    /// `BrokenPipe` if the reader has closed the pipe before that.
    pub fn wait_until_empty(&self) -> io::Result<()> {
        let began = Instant::now();
        loop {
            let is_closed = self.0.ready(Interest::ERROR).now_or_never().is_some();
            if rustix::io::ioctl_fionread(&self.0)? == 0 {
                return Ok(());
            }
            if is_closed {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            match began.elapsed() {
                waited if waited < YIELD_TIME => thread::yield_now(),
                waited => thread::sleep((waited / 2).min(PAUSE_MAX)),
            }
        }
    }
}
