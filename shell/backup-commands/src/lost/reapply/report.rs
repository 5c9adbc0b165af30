//! The output of `quorate reapply`: a line for each write, the counts, and the exit code.

use std::cell::{Cell, RefCell};

use base64::{Engine, prelude::BASE64_STANDARD};
use cli_support::{
    failure::{Exit, Failure, note},
    output::{readable, say, tell, with_fields},
    progress::Progress,
};
use quorate::wire::encode;
use serde_json::{Value, json};
use survey::words::counted;

use super::lists::Lists;

/// The fate of a lost write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The write is made, or planned.
    Write,
    /// The cluster has the write already.
    Done,
    /// The key has changed or expired since the recovery.
    Changed,
    /// The write may be a duplicate, for this reason.
    Doubtful(&'static str),
    /// The command cannot make the write, for this reason.
    Manual(String),
}

impl Outcome {
    pub fn manual(reason: &str) -> Outcome {
        Outcome::Manual(reason.to_owned())
    }
}

/// A lost write without its content.
pub(super) enum WriteName<'a> {
    Key { key: &'a [u8], is_deletion: bool },
    Record { stream: &'a str, partition: u32, number: u64, is_delayed: bool },
}

impl WriteName<'_> {
    fn text(&self) -> String {
        match *self {
            WriteName::Key { key, is_deletion } => {
                format!("{} {}", if is_deletion { "delete" } else { "put" }, readable(key))
            }
            WriteName::Record { stream, partition, number, is_delayed } => {
                let unit = if is_delayed { "delayed record" } else { "offset" };
                format!(
                    "append to stream {}, partition {partition}: {unit} {number}",
                    readable(stream.as_bytes())
                )
            }
        }
    }

    fn fields(&self) -> Value {
        match *self {
            WriteName::Key { key, is_deletion } => json!({
                "kind": "key",
                "operation": if is_deletion { "delete" } else { "put" },
                "key": encode(key),
                "key_base64": BASE64_STANDARD.encode(key),
            }),
            WriteName::Record { stream, partition, number, is_delayed } => {
                let (kind, unit) = if is_delayed { ("delayed", "number") } else { ("record", "offset") };
                json!({"kind": kind, "stream": stream, "partition": partition, unit: number})
            }
        }
    }
}

#[derive(Clone, Copy, Default)]
struct Counts {
    write: u64,
    done: u64,
    changed: u64,
    doubtful: u64,
    manual: u64,
}

pub(super) struct Report {
    /// Whether the writes are made, and not only planned.
    writes: bool,
    json: bool,
    progress: Progress,
    counts: Cell<Counts>,
    other_lines: u64,
    notes: u64,
    run_lines: u64,
    /// Sentences about the writes of clients that the command cannot see.
    blind_spots: RefCell<Vec<String>>,
}

impl Report {
    pub fn new(lists: &Lists, writes: bool, json: bool) -> Report {
        let total = lists.keyspaces.values().map(|writes| writes.names().count() as u64).sum();
        let progress =
            Progress::counting(if writes { "writing" } else { "planning" }, "writes", Some(total), json);
        Report {
            writes,
            json,
            progress,
            counts: Cell::default(),
            other_lines: lists.other_lines,
            notes: lists.notes,
            run_lines: lists.run_lines,
            blind_spots: RefCell::default(),
        }
    }

    pub fn add_blind_spot(&self, sentence: String) {
        self.blind_spots.borrow_mut().push(sentence);
    }

    pub fn add(&self, keyspace: &str, write: &WriteName<'_>, outcome: &Outcome) {
        let mut counts = self.counts.get();
        let (count, name, reason) = match outcome {
            Outcome::Write => (&mut counts.write, "write", None),
            Outcome::Done => (&mut counts.done, "done", None),
            Outcome::Changed => {
                (&mut counts.changed, "changed", Some("the key has changed or expired since the recovery"))
            }
            Outcome::Doubtful(doubt) => (&mut counts.doubtful, "doubtful", Some(*doubt)),
            Outcome::Manual(reason) => (&mut counts.manual, "manual", Some(reason.as_str())),
        };
        *count += 1;
        self.counts.set(counts);
        if self.json {
            let fields = [("keyspace", json!(keyspace)), ("outcome", json!(name)), ("reason", json!(reason))];
            say!("{}", with_fields(write.fields(), fields));
        } else if let Some(reason) = reason {
            self.progress.suspend(|| say!("skip   {keyspace}  {}  ({reason})", write.text()));
        } else if *outcome == Outcome::Write && !self.writes {
            self.progress.suspend(|| say!("write  {keyspace}  {}", write.text()));
        }
        self.progress.add_path();
    }

    /// Prints the counts, also after a failure.
    pub fn finish(&self, result: Result<(), Failure>) -> Result<(), Failure> {
        self.progress.finish();
        let Counts { write, done, changed, doubtful, manual } = self.counts.get();
        if self.json {
            let counts = json!({
                "kind": "counts", "is_plan": !self.writes, "is_complete": result.is_ok(), "write": write, "done": done,
                "changed": changed, "doubtful": doubtful, "manual": manual, "other_lines": self.other_lines,
                "notes": self.notes, "run_lines": self.run_lines, "blind_spots": *self.blind_spots.borrow(),
            });
            say!("{counts}");
        } else {
            self.summarize(result.is_ok());
        }
        result.map_err(|failure| {
            let (effect, again) = match self.writes {
                true => ("the writes are made in part", "run the command again, which makes no write twice"),
                false => ("nothing was written", "run the command again"),
            };
            let next_step =
                failure.next_step.as_ref().map_or(again.to_owned(), |step| format!("{step}; then {again}"));
            let applied = self.writes.then_some(quorate::Applied::Unknown);
            Failure { message: format!("{failure}; {effect}"), applied, ..failure }.next(next_step)
        })?;
        match changed + doubtful + manual {
            skipped @ 1.. if self.writes => Err(Failure::new(
                Exit::Conflict,
                format!(
                    "{} left out, and the others are made",
                    counted(skipped, "write") + if skipped == 1 { " is" } else { " are" }
                ),
            )
            .next("review the skipped writes, and make those that you need by hand")),
            _ => Ok(()),
        }
    }

    fn summarize(&self, is_complete: bool) {
        let Counts { write, done, changed, doubtful, manual } = self.counts.get();
        tell!(
            "{}: {write}; there already: {done}; changed since: {changed}; doubtful: {doubtful}; only by hand: {manual}",
            if self.writes { "written" } else { "to write" }
        );
        self.blind_spots.borrow().iter().for_each(|sentence| note(sentence, None));
        if doubtful > 0 {
            note(
                "a doubtful write may take effect twice",
                Some(
                    "select the writes that no run, worker or consumer makes with --prefix and --stream; to write all \
                     doubtful writes, add --include-doubtful",
                ),
            );
        }
        if self.run_lines > 0 {
            let message = format!(
                "the lists also have {} about runs of durable functions, which this command does not repeat: a run whose \
                 start was lost does not exist, and the other runs repeat their lost steps, with the steps' writes",
                counted(self.run_lines, "line")
            );
            note(&message, Some("repeat the lost starts, signals and cancellations"));
        }
        if self.other_lines + self.notes > 0 {
            let message = format!(
                "the lists also have {} about offsets, settings, the audit log or provisional writes, which this command does \
                 not repeat, and {}",
                counted(self.other_lines, "line"),
                counted(self.notes, "note")
            );
            note(&message, Some("read them with `quorate lost-writes --data-dir` without --json"));
        }
        if is_complete && !self.writes && write > 0 {
            tell!("nothing was written; to write, repeat the command with --yes");
        }
    }
}
