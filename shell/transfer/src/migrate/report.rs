//! Progress of a migration, as text or JSON.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    io::IsTerminal,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use cli_support::{
    failure::Failure,
    output::{say, say_result, tell},
};
use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Value, json};

/// Most names in one message.
const NAMES_MAX: usize = 20;

/// The first of these names, quoted and sorted.
pub fn some_names(names: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let names: BTreeSet<String> =
        names.into_iter().map(|name| name.as_ref().escape_ascii().to_string()).collect();
    let first: Vec<String> = names.iter().take(NAMES_MAX).map(|name| format!("\"{name:.200}\"")).collect();
    first.join(", ") + if names.len() > NAMES_MAX { " and more" } else { "" }
}

/// Counts the keys and changes done, and shows the progress as a bar or as JSON events.
pub struct Report {
    bar: ProgressBar,
    json: bool,
    started: Instant,
    bytes: AtomicU64,
    warnings: RefCell<BTreeSet<String>>,
    /// Whether a warning names data that the copy may lack.
    has_gaps: Cell<bool>,
}

impl Report {
    pub fn new(json: bool) -> Report {
        let hidden = json || !std::io::stderr().is_terminal();
        let target =
            if hidden { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr_with_hz(10) };
        let bar = ProgressBar::with_draw_target(None, target);
        Report {
            bar,
            json,
            started: Instant::now(),
            bytes: AtomicU64::new(0),
            warnings: RefCell::default(),
            has_gaps: Cell::new(false),
        }
    }

    /// Reports the start of a pass over `keys` keys.
    pub fn begin(&self, event: &str, words: &str, revision: i64, keys: u64) {
        self.restart(words, keys);
        self.tell(
            json!({ "event": event, "revision": revision, "keys": keys }),
            &format!("{words}: {keys} keys of revision {revision}"),
        );
    }

    /// Shows an empty bar for `keys` keys.
    pub fn restart(&self, words: &str, keys: u64) {
        let template = "{prefix} [{bar:30}] {pos}/{len} keys  {msg}  {elapsed} (left {eta})";
        let style = ProgressStyle::with_template(template).expect("a valid template");
        self.bar.set_style(style.progress_chars("=> "));
        self.bar.set_length(keys);
        self.bar.set_position(0);
        self.bar.reset_elapsed();
        self.bar.set_prefix(words.to_owned());
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// Counts one compared key.
    pub fn key(&self, bytes: usize) {
        let bytes = self.bytes.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64;
        self.bar.inc(1);
        if self.bar.position().is_multiple_of(256) {
            self.bar.set_message(HumanBytes(bytes).to_string());
        }
    }

    /// Shows the number of changes followed so far.
    pub fn following(&self, changes: u64, revision: i64) {
        let style =
            ProgressStyle::with_template("{prefix} {spinner} {msg}  {elapsed}").expect("a valid template");
        self.bar.set_style(style);
        self.bar.set_prefix("following");
        self.bar.set_message(format!("{changes} changes, revision {revision}"));
        self.bar.tick();
    }

    /// Reports an event: as JSON, or in words.
    pub fn tell(&self, event: Value, words: &str) {
        if self.json {
            say!("{event}");
        } else {
            self.bar.suspend(|| tell!("{words}"));
        }
    }

    /// Reports a fact that does not fail the run: at once in words, or in the last JSON event.
    pub fn warn(&self, words: impl Into<String>) {
        let words = words.into();
        if self.warnings.borrow_mut().insert(words.clone()) && !self.json {
            self.bar.suspend(|| tell!("warning: {words}"));
        }
    }

    /// Warns of data that the copy may lack, and whose lack no client would notice by an error.
    pub fn omit(&self, words: impl Into<String>) {
        self.has_gaps.set(true);
        self.warn(words);
    }

    /// Fails after an [omission](Report::omit), unless the user accepts a partial copy.
    pub fn check_complete(&self, is_partial: bool) -> Result<(), Failure> {
        if is_partial || !self.has_gaps.get() {
            return Ok(());
        }
        Err(Failure::error("the copy may lack the data that the warnings name, and all other keys are equal")
            .next(
                "if the applications need none of that data, run the command again with --resume --partial",
            ))
    }

    /// Removes the bar and reports the last event.
    pub fn finish(&self, mut event: Value, words: &str) {
        event["warnings"] = json!(self.warnings.take());
        self.bar.finish_and_clear();
        say_result!(self.json, event, "{words}");
    }

    /// Returns the seconds since the migration began.
    pub fn seconds(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }
}

/// The failure of a migration whose source has accepted writes that the copy may lack.
pub fn late_writes(source: &str) -> Failure {
    Failure::error(format!(
        "clients have written to {source} during the comparison, so the copy may be outdated"
    ))
    .next("stop the writers, and run the command again with --resume")
}
