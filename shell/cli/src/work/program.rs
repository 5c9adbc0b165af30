//! The program of one job, in a process group of its own. A terminal's Ctrl-C therefore reaches only the worker.
//!
//! Guarantee: no byte of a record is part of a command line, and a program that is dropped while it runs is killed
//! with its process group. A variable marks the processes that leave this group, as below `timeout`.

use std::{
    ffi::{OsStr, OsString},
    io::{self, Write},
    os::unix::{ffi::OsStrExt, process::CommandExt},
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};

use quorate::jobs::Job;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{ChildStderr, ChildStdin},
    sync::watch,
    time::timeout,
};

use super::children::{Children, Status};
use crate::args::jobs::Work;

/// Time between SIGTERM and SIGKILL.
const TERMINATION_MAX: Duration = Duration::from_secs(2);
/// Time for the rest of standard error after the program's end. A background process may keep the pipe open.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// Time within which [`Program::end`] returns, with a margin.
pub const END_MAX: Duration = Duration::from_secs(3);
/// Bytes of standard error in a job's error. With its cause, the error fits into the 512 bytes that a job keeps.
const TAIL_BYTES_MAX: usize = 400;
/// Longest key or header in a variable. Linux starts no program with a variable above 128 KiB.
const VARIABLE_BYTES_MAX: usize = 64 * 1024;

pub struct Program {
    children: Children,
    /// The entry in the environment of the program's processes.
    mark: OsString,
    status: Status,
    /// The process group, until the program has succeeded, or the group was ended.
    group: Option<Pid>,
    /// The end of standard error. The channel closes with the pipe.
    tail: watch::Receiver<Vec<u8>>,
}

impl Program {
    pub fn start(args: &Work, job: &Job, children: &Children) -> io::Result<Program> {
        let (name, arguments) = args.command.split_first().expect("clap demands a program");
        let mut command = Command::new(name);
        command.args(arguments).process_group(0).stdin(Stdio::piped()).stderr(Stdio::piped());
        command.envs([
            ("QUORATE_JOB_KEYSPACE", args.connection.keyspace.clone()),
            ("QUORATE_JOB_GROUP", args.group.clone()),
            ("QUORATE_JOB_STREAM", job.stream.clone()),
            ("QUORATE_JOB_PARTITION", job.partition.to_string()),
            ("QUORATE_JOB_OFFSET", job.offset.to_string()),
            ("QUORATE_JOB_ATTEMPT", job.attempt().to_string()),
            ("QUORATE_JOB_TOKEN", job.token().to_string()),
        ]);
        let given = [
            ("QUORATE_JOB_KEY", job.key.as_deref()),
            ("TRACEPARENT", job.header("traceparent")),
            ("TRACESTATE", job.header("tracestate")),
        ];
        for (name, value) in given {
            match value.filter(|value| value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0)) {
                Some(value) => command.env(name, OsStr::from_bytes(value)),
                None => command.env_remove(name),
            };
        }
        // The program's commands must not go to the default cluster.
        if std::env::var_os("QUORATE_ENDPOINTS").is_none() && !args.connection.endpoints.is_empty() {
            command.env("QUORATE_ENDPOINTS", args.connection.endpoints.join(","));
        }
        let variable = format!("QUORATE_PROGRAM_{:016X}", fastrand::u64(..));
        let (mut child, status) = children.spawn(command.env(&variable, "1"))?;
        let (sender, tail) = watch::channel(Vec::new());
        let (children, mark) = (children.clone(), format!("{variable}=1").into());
        let program = Program { children, mark, status, group: Some(Pid::from_child(&child)), tail };
        let mut input = ChildStdin::from_std(child.stdin.take().expect("a pipe"))?;
        let value = job.value.clone().unwrap_or_default();
        // The program need not read its input.
        tokio::spawn(async move { drop(input.write_all(&value).await) });
        tokio::spawn(pass_through(ChildStderr::from_std(child.stderr.take().expect("a pipe"))?, sender));
        Ok(program)
    }

    /// Waits until the program ends. It is safe to cancel.
    pub async fn wait(&mut self) -> ExitStatus {
        let ended = self.status.wait_for(Option::is_some).await.ok().and_then(|status| *status);
        ended.expect("the sender outlives the program")
    }

    /// Lets the program's background processes continue.
    pub fn leave(&mut self) {
        self.group = None;
    }

    /// Waits briefly for the end of standard error.
    pub async fn drain(&mut self) {
        let _ = timeout(DRAIN_MAX, self.until_closed()).await;
    }

    /// Ends the program and its other processes.
    pub async fn end(&mut self) {
        self.signal_all(Signal::TERM).await;
        // Children of the program have its standard error too, and so get their time.
        let _ = timeout(TERMINATION_MAX, async {
            self.until_closed().await;
            self.wait().await
        })
        .await;
        self.kill().await;
        let _ = timeout(DRAIN_MAX, self.wait()).await;
    }

    /// Kills the program and its other processes.
    pub async fn kill(&mut self) {
        self.signal_all(Signal::KILL).await;
        self.group = None;
    }

    /// The cause, followed by the end of standard error.
    pub fn error(&self, cause: &str) -> String {
        let tail = String::from_utf8_lossy(&self.tail.borrow()).into_owned();
        match tail[tail.ceil_char_boundary(tail.len().saturating_sub(TAIL_BYTES_MAX))..].trim() {
            "" => cause.to_owned(),
            tail => format!("{cause}: {tail}"),
        }
    }

    async fn until_closed(&mut self) {
        while self.tail.changed().await.is_ok() {}
    }

    async fn signal_all(&self, signal: Signal) {
        // The table is read first, since the end of a parent hides a child that has cleared its environment.
        let marked = self.children.marked(&self.mark).await;
        // A second SIGTERM makes some programs skip their orderly end.
        if marked.is_empty() || signal == Signal::KILL {
            self.signal(signal);
        }
        for pid in marked {
            // The process may have ended by itself.
            let _ = kill_process(pid, signal);
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            // The group may be empty already.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// Copies a program's standard error to that of this process, and keeps its end.
async fn pass_through(mut pipe: ChildStderr, tail: watch::Sender<Vec<u8>>) {
    let mut buffer = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
        let bytes = buffer[..count].to_vec();
        tail.send_modify(|tail| {
            tail.extend_from_slice(&bytes);
            tail.drain(..tail.len().saturating_sub(TAIL_BYTES_MAX));
        });
        // A slow reader must not block the thread that renews the leases.
        drop(tokio::task::spawn_blocking(move || io::stderr().write_all(&bytes)).await);
    }
}
