//! Progress of an import or export: a bar on a terminal, otherwise a line every few seconds, and nothing with
//! `--json`.

use std::{
    io::IsTerminal,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::output::tell;

/// Interval between two progress lines without a terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Counts paths and bytes, and shows the progress.
pub struct Progress {
    bar: ProgressBar,
    doing: &'static str,
    /// Name of the counted things in messages.
    unit: &'static str,
    /// The number of all bytes, if the bar shows bytes.
    bytes_total: Option<u64>,
    lines: bool,
    last_line: Mutex<Instant>,
    /// Number of paths done.
    pub paths: AtomicU64,
    /// Number of value bytes done.
    pub bytes: AtomicU64,
}

impl Progress {
    /// Shows the progress towards the number of files, if that is known. `quiet` shows nothing.
    pub fn new(doing: &'static str, files: Option<u64>, quiet: bool) -> Progress {
        Progress::counting(doing, "files", files, quiet)
    }

    /// Shows the progress towards a number of things named `unit`, if the number is known. `quiet` shows nothing.
    pub fn counting(doing: &'static str, unit: &'static str, paths: Option<u64>, quiet: bool) -> Progress {
        let terminal = std::io::stderr().is_terminal();
        let target = if quiet || !terminal {
            ProgressDrawTarget::hidden()
        } else {
            ProgressDrawTarget::stderr_with_hz(10)
        };
        let bar = ProgressBar::with_draw_target(paths, target);
        let template = match paths {
            Some(_) => {
                format!("{{prefix}} [{{bar:30}}] {{pos}}/{{len}} {unit}  {{msg}}  {{elapsed}} (left {{eta}})")
            }
            None => format!("{{prefix}} {{spinner}} {{pos}} {unit}  {{msg}}  {{elapsed}}"),
        };
        let style = ProgressStyle::with_template(&template).expect("a valid template");
        bar.set_style(style.progress_chars("=> "));
        bar.set_prefix(doing);
        Progress {
            bar,
            doing,
            unit,
            bytes_total: None,
            lines: !quiet && !terminal,
            last_line: Mutex::new(Instant::now()),
            paths: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    /// Shows the progress towards a number of bytes. `quiet` shows nothing.
    pub fn of_bytes(doing: &'static str, bytes: u64, quiet: bool) -> Progress {
        let progress = Progress::counting(doing, "", Some(bytes), quiet);
        let template = "{prefix} [{bar:30}] {bytes}/{total_bytes}  {elapsed} (left {eta})";
        let style = ProgressStyle::with_template(template).expect("a valid template");
        progress.bar.set_style(style.progress_chars("=> "));
        Progress { bytes_total: Some(bytes), ..progress }
    }

    /// Shows work whose phases differ in their speed, so the bar has no estimate. [`Progress::show`] names the phase.
    pub fn in_phases(doing: &'static str, quiet: bool) -> Progress {
        let progress = Progress::counting(doing, "", Some(1), quiet);
        let style = ProgressStyle::with_template("{prefix} [{bar:12}] {elapsed:>3} {wide_msg}");
        progress.bar.set_style(style.expect("a valid template").progress_chars("=> "));
        progress
    }

    /// Counts bytes of a path.
    pub fn add_bytes(&self, bytes: u64) {
        let bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match self.bytes_total {
            Some(total) => self.bar.set_position(bytes.min(total)),
            None => self.bar.set_message(HumanBytes(bytes).to_string()),
        }
        self.line();
    }

    /// Counts one path as done.
    pub fn add_path(&self) {
        self.add_paths(1);
    }

    /// Counts several paths as done.
    pub fn add_paths(&self, paths: u64) {
        self.bar.set_position(self.paths.fetch_add(paths, Ordering::Relaxed) + paths);
        self.line();
    }

    /// Shows the position within a total that changes, and a text about it. Without a terminal, only the text is shown.
    pub fn show(&self, done: u64, total: u64, text: &str) {
        self.bar.set_length(total.max(1));
        self.bar.set_position(done);
        self.bar.set_message(text.to_owned());
        if self.is_line_due() {
            tell!("{}: {text}", self.doing);
        }
    }

    /// Prints a text above the progress bar.
    pub fn say(&self, text: &str) {
        self.bar.suspend(|| tell!("{text}"));
    }

    /// Awaits `work`, and prints `text` once if no bytes are counted for some seconds, unless the progress is quiet.
    pub async fn noting_stall<T>(&self, text: &str, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            let before = self.bytes.load(Ordering::Relaxed);
            if let Ok(result) = tokio::time::timeout(LINE_EVERY, &mut work).await {
                return result;
            }
            if self.bytes.load(Ordering::Relaxed) == before && (self.lines || !self.bar.is_hidden()) {
                self.say(&format!("{}: {text}", self.doing));
                return work.await;
            }
        }
    }

    /// Runs a function that prints, while the bar is hidden.
    pub fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    /// Removes the bar.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }

    fn is_line_due(&self) -> bool {
        self.lines && {
            let mut last = self.last_line.lock().expect("not poisoned");
            (last.elapsed() >= LINE_EVERY).then(|| *last = Instant::now()).is_some()
        }
    }

    fn line(&self) {
        if self.is_line_due() {
            let (paths, bytes) = (self.paths.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed));
            let done = match self.bytes_total {
                Some(total) => format!("{} of {}", HumanBytes(bytes), HumanBytes(total)),
                None if bytes == 0 => format!("{paths} {}", self.unit),
                None => format!("{paths} {}, {}", self.unit, HumanBytes(bytes)),
            };
            tell!("{}: {done}", self.doing);
        }
    }
}
