//! `quorate stream work`: runs a program for each job, on the worker of the client library.

mod children;
mod printer;
mod program;

use std::{
    io,
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use children::Children;
use cli_support::streams::CommandKeyspace;
use printer::Printer;
use program::{END_MAX, Program};
use quorate::{
    Code,
    jobs::{Job, StopRequests, WorkerError},
};
use rustix::{io::Errno, process::Signal};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    args::jobs::Work,
    client::CallError,
    failure::{Failure, note},
    output::{readable, say, tell},
    provisional::words::counted,
};

/// The exit code with which a program rejects its job: `EX_DATAERR` of sysexits.
const REJECTED: i32 = 65;
/// The exit code with which a program snoozes its job: `EX_TEMPFAIL` of sysexits.
const POSTPONED: i32 = 75;
/// The wait of such a job, as in the clients' workers after an outage.
const SNOOZE: Duration = Duration::from_secs(5);
/// Time within which a working cluster answers a renewal.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Time after the grace period for the programs' end, the last results and the last output.
const EXIT_MAX: Duration = Duration::from_secs(8);
/// A shell reports the end of its child by a signal as this code plus the signal's number.
const SIGNALLED: i32 = 128;

/// The command passes these phases in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Working,
    /// No more jobs are taken.
    Stopping,
    /// The programs are ended, and their jobs released.
    Ending,
}

/// The state that the handlers share.
struct Runner {
    args: Work,
    json: bool,
    children: Children,
    printer: Printer,
    phase: watch::Sender<Phase>,
    /// The cause of the stop, if it is a failure.
    failure: Mutex<Option<Failure>>,
    succeeded: AtomicU64,
    failed: AtomicU64,
    rejected: AtomicU64,
}

/// Runs `quorate stream work`.
///
/// # Errors
/// If the program cannot be started, or the cluster rejects the worker. Failed jobs are no error.
pub async fn run(args: Work, json: bool) -> Result<(), Failure> {
    let (remote, signals) = (CommandKeyspace::of(&args.connection)?, StopRequests::listen()?);
    let (children, printer) = (Children::new(args.concurrency)?, Printer::start()?);
    // The handler ends its program in order, before the worker would drop the handler.
    let with_end = |ms| Duration::from_millis(ms) + END_MAX;
    let mut worker = (remote.keyspace.group(&args.group).worker(&args.streams))
        .concurrency(args.concurrency.into())
        .lease(Duration::from_millis(args.lease_ms))
        .time_limit(with_end(args.time_limit_ms))
        .grace(with_end(args.grace_ms));
    if let Some(member) = &args.member {
        worker = worker.member(member);
    }
    if args.until_idle {
        worker = worker.until_idle();
    }
    let (failure, succeeded, failed, rejected) = Default::default();
    let phase = watch::Sender::new(Phase::Working);
    let runner =
        Arc::new(Runner { args, json, children, printer, phase, failure, succeeded, failed, rejected });
    let (reporter, handler) = (Arc::clone(&runner), Arc::clone(&runner));
    let working = worker
        .on_error(move |error| reporter.report(error))
        .run(move |job| Arc::clone(&handler).handle(job), runner.reached(Phase::Stopping));
    let following = Arc::clone(&runner);
    tokio::spawn(async move {
        following.follow(signals).await;
        // A thread waits for a reader of the output, and would keep the runtime from ending.
        std::process::exit(1);
    });
    let result = working.await;
    runner.children.dismiss_guard();
    let failure = result.err().map(|error| Failure::from(CallError::of_read(&error)));
    let failure = failure.or_else(|| runner.failure.lock().expect("not poisoned").take());
    if failure.is_none() {
        runner.summarize();
    }
    runner.printer.flush().await;
    failure.map_or(Ok(()), Err)
}

/// Whether a signal that stops a worker has ended the program.
fn was_stopped(status: ExitStatus) -> bool {
    let number = status.signal().or(status.code().map(|code| code - SIGNALLED));
    [Signal::INT, Signal::TERM, Signal::HUP].iter().any(|signal| number == Some(signal.as_raw()))
}

/// The next step after a program has failed to start.
fn advice(error: &io::Error) -> &'static str {
    match Errno::from_io_error(error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::AGAIN | Errno::NOMEM) => {
            "lower --concurrency, or raise the limits of open files, processes and memory (`ulimit -a`)"
        }
        _ => "name an executable program after `--`",
    }
}

impl Runner {
    fn summarize(&self) {
        let [succeeded, failed, rejected] =
            [&self.succeeded, &self.failed, &self.rejected].map(|count| count.load(Ordering::Relaxed));
        if self.json {
            self.say(
                json!({"event": "stopped", "succeeded": succeeded, "failed": failed, "rejected": rejected}),
            );
        } else {
            let attempts = counted(succeeded + failed + rejected, "attempt");
            self.printer.print(move || {
                tell!("{attempts}: {succeeded} succeeded, {failed} failed, {rejected} rejected")
            });
        }
    }

    fn say(&self, document: Value) {
        self.printer.print(move || say!("{document}"));
    }

    /// Whether the program's surroundings explain its failure, so that it must use no attempt.
    async fn is_excused(&self, job: &Job, status: ExitStatus) -> bool {
        // A service manager signals all processes, and the program may be the first to notice.
        let lag = if was_stopped(status) { StopRequests::LAG_MAX } else { Duration::ZERO };
        if timeout(lag, self.reached(Phase::Stopping)).await.is_ok() {
            return true;
        }
        if self.printer.is_output_closed() {
            let failure =
                Failure::error("a program has failed while standard output was closed; its job runs again");
            self.fail(failure.next("start the worker again with a reader for its output, or with a file"));
            return true;
        }
        // The program's own calls fail in an outage.
        timeout(ANSWER_MAX, job.renew()).await.is_err()
    }

    async fn handle(self: Arc<Self>, job: Job) -> Result<(), String> {
        let mut program = match Program::start(&self.args, &job, &self.children) {
            Ok(program) => program,
            Err(error) => {
                let name = readable(self.args.command[0].as_encoded_bytes());
                let failure =
                    Failure::error(format!("cannot run {name}: {error}; no job has lost an attempt"));
                self.fail(failure.next(advice(&error)));
                return job.release().await.map_err(|error| error.to_string());
            }
        };
        let time_limit = Duration::from_millis(self.args.time_limit_ms);
        let ended = tokio::select! {
            biased;
            status = program.wait() => Ok(status),
            () = job.lost() => Err(Some("the program was ended, because its lease is lost".to_owned())),
            () = sleep(time_limit) => Err(Some(format!("the program has exceeded its time limit of {time_limit:?}"))),
            () = self.reached(Phase::Ending) => Err(None),
        };
        let status = match ended {
            Ok(status) => status,
            Err(cause) => {
                program.end().await;
                return match cause {
                    Some(cause) => Err(program.error(&cause)),
                    None => job.release().await.map_err(|error| error.to_string()),
                };
            }
        };
        if status.stopped_signal().is_some() {
            program.kill().await;
            return Err(program
                .error("the program has tried to use the terminal, as for a prompt, which a job cannot"));
        }
        program.drain().await;
        if status.success() {
            program.leave();
            self.succeeded.fetch_add(1, Ordering::Relaxed);
            return Ok(());
        }
        let error = program
            .error(&status.code().map_or_else(|| status.to_string(), |code| format!("exit code {code}")));
        // The rest of a failed program must not run beside the job's next attempt.
        program.kill().await;
        if status.code() == Some(POSTPONED) {
            job.snooze(SNOOZE).await.map_err(|error| error.to_string())?;
            self.tell_about(&job, "snoozed", &error, &format!("job {job} waits for {SNOOZE:?}: {error}"));
            return Ok(());
        }
        if status.code() != Some(REJECTED) {
            return match self.is_excused(&job, status).await {
                true => job.release().await.map_err(|error| error.to_string()),
                false => Err(error),
            };
        }
        match job.reject(&error).await {
            Ok(()) => {
                self.rejected.fetch_add(1, Ordering::Relaxed);
                self.tell_about(&job, "rejected", &error, &format!("job {job} is rejected: {error}"));
                Ok(())
            }
            Err(refusal) if refusal.code() == Code::InvalidArgument => {
                Err(format!("{}: {error}", refusal.detail()))
            }
            Err(other) => Err(other.to_string()),
        }
    }

    fn report(&self, error: &WorkerError) {
        let text = error.to_string();
        match error {
            WorkerError::Handler { job, error } => {
                self.failed.fetch_add(1, Ordering::Relaxed);
                self.tell_about(job, "failed", error, &text);
            }
            WorkerError::Lease { job, error } => self.tell_about(job, "lost", error.detail(), &text),
            WorkerError::Request(error) if self.args.until_idle => {
                self.fail(CallError::of_read(error).into())
            }
            _ if self.json => self.say(json!({"event": "warning", "message": text})),
            _ => self.printer.print(move || note(&text, None)),
        }
    }

    fn tell_about(&self, job: &Job, event: &str, error: &str, text: &str) {
        if !self.json {
            let text = readable(text.as_bytes());
            return self.printer.print(move || note(&text, None));
        }
        let document = json!({
            "event": event,
            "stream": job.stream,
            "partition": job.partition,
            "offset": job.offset,
            "attempt": job.attempt(),
            "error": error,
        });
        self.say(document);
    }

    fn fail(&self, failure: Failure) {
        self.failure.lock().expect("not poisoned").get_or_insert(failure);
        self.enter(Phase::Stopping);
    }

    fn enter(&self, next: Phase) {
        self.phase.send_modify(|phase| *phase = next.max(*phase));
    }

    async fn reached(&self, wanted: Phase) {
        // The runner has the sender, so the channel stays open.
        drop(self.phase.subscribe().wait_for(|phase| *phase >= wanted).await);
    }

    /// Advances the phase at signals and at the end of the grace period. Returns once the process should have ended.
    async fn follow(&self, mut signals: StopRequests) {
        let grace = Duration::from_millis(self.args.grace_ms);
        tokio::select! {
            () = signals.recv() => if !self.json {
                self.printer.print(move || tell!("stopping: running programs have {grace:?} to finish; a second signal ends them"));
            },
            () = self.reached(Phase::Stopping) => {}
        }
        self.enter(Phase::Stopping);
        tokio::select! {
            () = signals.recv() => {}
            () = sleep(grace) => {}
        }
        self.enter(Phase::Ending);
        sleep(EXIT_MAX).await;
    }
}
