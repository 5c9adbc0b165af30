//! `quorate lock` and `quorate election`: run a command while a lock is held.
//!
//! The lock has a lease that is kept alive until the work ends. The lock counts as lost in three cases: a read
//! finds another holder or none, a keep-alive reports that the lease does not exist, or the lease's time to live, less a
//! margin for clock differences, has passed since the last successful keep-alive was *sent*. This process can detect the
//! loss only while it runs. Late writes are made harmless by the fence that the command's writes carry.

use std::{process::Command, time::Duration};

use quorate::{
    Keyspace, Read, Response,
    api::{
        leases::{LeaseGrant, LeaseId},
        locks::{self, LockAcquire, LockGrant},
    },
    wire::AttemptError,
};
use rustix::process::{Signal, WaitStatus};
use tokio::{
    signal::unix::{self, SignalKind, signal},
    sync::watch,
    time::Instant,
};

use crate::{
    args::{Campaign, Connection, ElectionCommand, Lock, LockedCommand, Observe, Proclaim, Resign, bytes_of},
    client::{Call, beginning_at},
    commands,
    descendants::{Descendants, KILL_AGAIN_AFTER},
    failure::{Exit, Failure},
    output::{readable, say, say_result, tell},
};

/// Number of keep-alives in one time to live of the lease.
const KEEP_ALIVES_PER_TTL: u32 = 3;
/// Divisor of the safety margin: the client takes 1/50 off each time to live that a node promises, since the
/// monotonic clocks of two machines differ by far less than that.
const DRIFT_MARGIN: u32 = 50;
/// Time of one request that waits for the lock, in milliseconds: slightly below the 60 s that a node allows. The place
/// in the queue is kept between requests.
const WAIT_MS: u64 = 55_000;
/// Longest wait of a request for the lock until a node has responded, in milliseconds.
const FIRST_WAIT_MS: u64 = 3_000;
/// Longest time between the reads that check the lock's holder, in milliseconds.
const CHECK_EVERY_MS: u64 = 1_000;
/// Exit code when the lock was lost although the command reported success.
const LOST: u8 = 6;
/// Added to the number of the signal that ended the command, as shells do.
const SIGNALLED: i32 = 128;

/// Runs `quorate lock` and ends the process with the command's exit code.
///
/// # Errors
/// If the lock is not acquired, or the command cannot be started.
pub async fn lock(args: Lock, json: bool) -> Result<(), Failure> {
    let held = LockTarget { name: bytes_of(&args.name), value: None };
    run(held, &args.running, &args.connection, json).await
}

/// Runs `quorate election`.
///
/// # Errors
/// If the cluster rejects the request or does not answer.
pub async fn election(command: ElectionCommand, json: bool) -> Result<(), Failure> {
    match command {
        ElectionCommand::Campaign(Campaign { name, value, running, connection }) => {
            let held = LockTarget { name: bytes_of(&name), value: Some(value) };
            run(held, &running, &connection, json).await
        }
        ElectionCommand::Proclaim(args) => proclaim(&args, json).await,
        ElectionCommand::Leader(args) => leader(&args, json).await,
        ElectionCommand::Resign(args) => resign(&args, json).await,
    }
}

/// The lock or election to hold.
struct LockTarget {
    name: Vec<u8>,
    /// The value that a candidate of an election publishes; `None` for a lock.
    value: Option<String>,
}

async fn run(
    held: LockTarget,
    running: &LockedCommand,
    connection: &Connection,
    json: bool,
) -> Result<(), Failure> {
    let keyspace = connection.keyspace()?;
    let beside = String::from_utf8_lossy(&held.name).into_owned();
    let grant = LeaseGrant { ttl_ms: running.ttl_ms, id: None, beside };
    let sent = Instant::now();
    // A repeated request may grant a second lease, which expires unused.
    let id = keyspace.grant_lease(&grant).repeatable().send().await?.id;
    let (lost, watched) = watch::channel(false);
    let alive = LeaseRenewal {
        keyspace: keyspace.clone(),
        id,
        ttl: Duration::from_millis(running.ttl_ms),
        until: until(sent, running.ttl_ms),
    };
    let keeping = tokio::spawn(alive.keep(lost));
    let done = hold(&held, id, running, connection, watched, json).await;
    keeping.abort();
    // Revoking the lease releases the lock. If that fails, the lock is released when the lease expires.
    if let Err(error) = keyspace.revoke_lease(id).repeatable().send().await
        && error.code() != Some("LEASE_NOT_FOUND")
    {
        tell!("the lock was not released, and is held until its lease ends: {error}");
    }
    let code = done?;
    crate::accounts::renewals::finish().await;
    std::process::exit(code);
}

/// Waits for the lock, runs the command while the lock is held, and returns the exit code.
async fn hold(
    held: &LockTarget,
    lease: LeaseId,
    running: &LockedCommand,
    connection: &Connection,
    mut lost: watch::Receiver<bool>,
    json: bool,
) -> Result<i32, Failure> {
    let mut terminate = signal(SignalKind::terminate())?;
    // After the signal, the caller revokes the lease, which frees its place in the queue.
    let acquired = tokio::select! {
        _ = terminate.recv() => return Ok(SIGNALLED + Signal::TERM.as_raw()),
        acquired = acquire(held, lease, running, connection) => acquired?,
        () = until_lost(&mut lost) => return Err(lost_while_waiting()),
    };
    if json {
        say!("{}", acquired.json());
    }
    let keyspace = connection.keyspace()?;
    let (program, arguments) = running.command.split_first().expect("clap demands a command");
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("QUORATE_LOCK", &acquired.name)
        .env("QUORATE_LEASE", lease.to_string())
        .env("QUORATE_FENCING_TOKEN", acquired.token.to_string())
        .env("QUORATE_FENCE", &acquired.fence);
    let work = Descendants::start(&mut command).map_err(|error| {
        Failure::error(format!("cannot run {}: {error}", program.to_string_lossy()))
            .next("name a command after `--`")
    })?;
    let is_replaced = || is_replaced(&keyspace, &held.name, acquired.token);
    let until_replaced = async {
        let pause =
            Duration::from_millis(CHECK_EVERY_MS.min(running.ttl_ms / u64::from(KEEP_ALIVES_PER_TTL)));
        loop {
            tokio::time::sleep(pause).await;
            match is_replaced().await {
                Some(true) => return,
                Some(false) => {}
                None => std::future::pending::<()>().await,
            }
        }
    };
    let loss = async {
        tokio::select! {
            () = until_lost(&mut lost) => "its lease has ended, or may have",
            () = until_replaced => "its key was deleted, or its lease has ended",
        }
    };
    let code = watch_command(work, running, loss, terminate).await?;
    // The command of an election's leader may resign as its last step.
    if code == 0 && held.value.is_none() && is_replaced().await == Some(true) {
        tell!("the lock was lost before the command ended");
        return Ok(LOST.into());
    }
    Ok(code)
}

/// Whether the lock is known to have another holder, or none. `None` if the user may not read the lock.
async fn is_replaced(keyspace: &Keyspace, name: &[u8], token: u64) -> Option<bool> {
    match keyspace.leader(name, None).read(Read::Strong).await {
        Ok(state) => Some(state.holder.is_none_or(|holder| holder.token != token)),
        Err(error) => (!error.is_denial()).then_some(false),
    }
}

/// Requests the lock under one lease until it is held or the time is up.
async fn acquire(
    held: &LockTarget,
    lease: LeaseId,
    running: &LockedCommand,
    connection: &Connection,
) -> Result<Response<LockGrant>, Failure> {
    let deadline = running.wait_ms.map(|wait_ms| Instant::now() + Duration::from_millis(wait_ms));
    let request = LockAcquire {
        lease: Some(lease),
        // Other users of a lock can then see which process holds it.
        value: Some(held.value.clone().unwrap_or_else(quorate::process_name)),
        keep_place: true,
        ..LockAcquire::default()
    };
    // The first wait is short, so that a node that hangs costs little.
    let (mut patience_ms, mut first_endpoint) = (FIRST_WAIT_MS, 0);
    loop {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        // With no time left to wait, one request without waiting is still sent.
        let wait = left.map_or(patience_ms, |left| (left.as_millis() as u64).min(patience_ms));
        let timeout = Duration::from_millis(wait).max(connection.timeout().min(Duration::from_secs(1)));
        let client = beginning_at(&connection.client_within(timeout)?, first_endpoint);
        let keyspace = client.keyspace(&connection.keyspace);
        let call = match held.value {
            Some(_) => keyspace.campaign(&held.name, &request),
            None => keyspace.acquire_lock(&held.name, &request),
        };
        // Repeating the request under the same lease has no further effect.
        match call.send().await {
            Ok(acquired) => return Ok(acquired),
            Err(error) if error.code() == Some("LEASE_NOT_FOUND") => return Err(lost_while_waiting()),
            Err(error) if error.is_temporary() => {
                // A node that hangs says nothing about the lock, so the next node is tried even after the deadline.
                let tries_next = matches!(error.error, AttemptError::TimedOut)
                    && first_endpoint + 1 < client.endpoints().len();
                if !tries_next && deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    let mut failure = Failure::from(error);
                    failure.message = format!("the lock was not acquired in time: {}", failure.message);
                    return Err(failure);
                }
                match error.error {
                    AttemptError::TimedOut => first_endpoint += 1,
                    _ => patience_ms = WAIT_MS,
                }
                tokio::time::sleep(Duration::from_millis(fastrand::u64(50..250))).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits for the end of the command and its descendants, or ends them once the lock is lost. Returns the exit code.
async fn watch_command(
    mut work: Descendants,
    running: &LockedCommand,
    loss: impl Future<Output = &'static str>,
    mut terminate: unix::Signal,
) -> Result<i32, Failure> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut loss = std::pin::pin!(loss);
    // After a stop, the lock is held until the daemons have ended too.
    let mut is_stopped = false;
    let reason = loop {
        tokio::select! {
            status = work.ended(is_stopped) => return Ok(code(status)),
            // A terminal sends Ctrl-C to the command as well, and the command decides what to do.
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {
                is_stopped = true;
                work.signal(Signal::TERM);
            }
            reason = &mut loss => break reason,
        }
    };
    tell!("the lock is lost: {reason}; ending the command");
    work.signal(Signal::TERM);
    let mut patience = Duration::from_millis(running.grace_ms);
    let status = loop {
        match tokio::time::timeout(patience, work.ended(true)).await {
            Ok(status) => break status,
            Err(_) => work.signal(Signal::KILL),
        }
        patience = KILL_AGAIN_AFTER;
    };
    Ok(match code(status) {
        0 => LOST.into(),
        code => code,
    })
}

fn code(status: WaitStatus) -> i32 {
    status.exit_status().unwrap_or_else(|| SIGNALLED + status.terminating_signal().unwrap_or(0))
}

/// Completes once the lock is lost. Never completes if the sender was dropped.
async fn until_lost(lost: &mut watch::Receiver<bool>) {
    if lost.wait_for(|lost| *lost).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// A lease, with the task that keeps it alive.
struct LeaseRenewal {
    keyspace: Keyspace,
    id: LeaseId,
    ttl: Duration,
    /// The lease certainly lives until this instant.
    until: Instant,
}

impl LeaseRenewal {
    /// Sends keep-alives until the lease may have expired, then reports the loss.
    async fn keep(mut self, lost: watch::Sender<bool>) {
        let pause = self.ttl / KEEP_ALIVES_PER_TTL;
        loop {
            tokio::time::sleep_until((Instant::now() + pause).min(self.until)).await;
            if Instant::now() >= self.until {
                break;
            }
            let sent = Instant::now();
            let keepalive = self.keyspace.renew_lease(self.id).send();
            match tokio::time::timeout_at(self.until, keepalive).await {
                Ok(Ok(kept)) => {
                    self.until = self.until.max(until(sent, kept.remaining_ms));
                }
                Ok(Err(error)) if error.code() == Some("LEASE_NOT_FOUND") => break,
                // The next keep-alive may succeed.
                Ok(Err(_)) | Err(_) => {}
            }
        }
        // The receiver was dropped if the command has ended meanwhile.
        let _ = lost.send(true);
    }
}

/// Returns the instant until which a lease certainly lives, given the remaining time that the node promised and the
/// instant at which the request was sent.
fn until(sent: Instant, remaining_ms: u64) -> Instant {
    let remaining = Duration::from_millis(remaining_ms);
    sent + (remaining - remaining / DRIFT_MARGIN)
}

fn lost_while_waiting() -> Failure {
    Failure::new(Exit::Unavailable, "the lease ended while waiting for the lock; the command did not run")
        .next("run it again, with a longer --ttl-ms if the cluster is slow")
}

async fn proclaim(args: &Proclaim, json: bool) -> Result<(), Failure> {
    let value = Some(args.value.clone());
    let request = locks::Proclaim { lease: args.lease, token: args.token, value, value_base64: None };
    let call = |keyspace: &Keyspace| keyspace.proclaim(bytes_of(&args.name), &request);
    let answer = commands::write(args.connection.keyspace()?, &args.writing, None, call).await?;
    say_result!(json, answer.json(), "proclaimed at revision {}", answer.mod_revision);
    Ok(())
}

async fn leader(args: &Observe, json: bool) -> Result<(), Failure> {
    let known = args.known_token.zip(args.known_mod_revision);
    let answer = args.connection.keyspace()?.leader(bytes_of(&args.name), known).send().await?;
    if json {
        say!("{}", answer.json());
        return Ok(());
    }
    let Some(holder) = &answer.holder else {
        say!("nobody leads");
        return Ok(());
    };
    let value = readable(&holder.value);
    say!("{value}\ttoken {}, lease {}, {} waiting", holder.token, holder.lease, answer.waiters);
    Ok(())
}

async fn resign(args: &Resign, json: bool) -> Result<(), Failure> {
    let answer = args.connection.keyspace()?.resign(bytes_of(&args.name), args.lease).send().await?;
    if json {
        say!("{}", answer.json());
    } else if answer.released {
        say!("resigned");
    } else {
        say!("was no candidate");
    }
    Ok(())
}
