//! Markers of running backups and prunes. `shell/repository/FORMAT.md` has the protocol and its proof.
//!
//! A marker is an empty object whose name says who wrote it. Its owner writes it once and never again, so a marker that
//! still exists was not taken for dead.

use std::time::Duration;

use bytes::Bytes;
use rustix::{io::Errno, process::Pid};

use crate::{
    BackupId, Error, ErrorKind, Repository,
    names::sha256,
    store::{Folder, Object},
};

/// Time without a write after which a process counts as dead, by the storage's clock.
pub(crate) const SILENCE_MS_MAX: i64 = 3_600_000;
/// Time limit for a step of cleaning up, so that a dead server does not delay the report of its failure.
pub(crate) const CLEANUP_TIME: Duration = Duration::from_secs(4);

/// The operation that a marker announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Backup,
    Prune,
}

impl Activity {
    fn name(self) -> &'static str {
        match self {
            Activity::Backup => "backup",
            Activity::Prune => "prune",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Marker {
    pub activity: Activity,
    pub id: BackupId,
    /// Identity of the booted kernel and the namespace in which `pid` is valid.
    pub machine: String,
    pub pid: i32,
}

/// The markers of other processes.
#[derive(Default)]
pub(crate) struct OtherMarkers {
    pub alive: Vec<Marker>,
    pub dead: Vec<Marker>,
}

impl Marker {
    pub fn new(activity: Activity, id: BackupId) -> Marker {
        let machine = this_machine().unwrap_or_else(|| "unknown".to_owned());
        Marker { activity, id, machine, pid: std::process::id().cast_signed() }
    }

    pub fn name(&self) -> String {
        format!("{}_{}_{}_{}", self.activity.name(), self.id, self.machine, self.pid)
    }

    pub fn parse(name: &str) -> Option<Marker> {
        let [activity, id, machine, pid] = name.split('_').collect::<Vec<_>>()[..] else { return None };
        let activity =
            [Activity::Backup, Activity::Prune].into_iter().find(|known| known.name() == activity)?;
        let pid = pid.parse().ok().filter(|pid: &i32| *pid > 0)?;
        Some(Marker { activity, id: id.parse().ok()?, machine: machine.to_owned(), pid })
    }

    /// Whether the owner ran on this machine, and has ended.
    fn has_exited(&self) -> bool {
        this_machine().is_some_and(|machine| machine == self.machine)
            && Pid::from_raw(self.pid)
                .is_some_and(|pid| rustix::process::test_kill_process(pid) == Err(Errno::SRCH))
    }
}

fn this_machine() -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
    Some(sha256(format!("{boot}{}", namespace.display()).as_bytes())[..16].to_owned())
}

fn taken_for_dead() -> Error {
    let message = "a prune has removed this command's marker, because the command wrote nothing for an hour";
    Error::new(ErrorKind::Conflict, message, "run the command again")
}

impl Repository {
    pub(crate) async fn announce(&self, marker: &Marker) -> Result<(), Error> {
        self.store.put(Folder::Running, &marker.name(), Bytes::new()).await
    }

    /// Checks that no prune has taken the marker's owner for dead.
    pub(crate) async fn confirm(&self, marker: &Marker) -> Result<(), Error> {
        self.store.get(Folder::Running, &marker.name(), 0).await?.map(drop).ok_or_else(taken_for_dead)
    }

    /// Removes a marker if possible. A marker that stays only delays the deletion of pieces.
    pub(crate) async fn withdraw(&self, marker: &Marker) {
        let _ = tokio::time::timeout(CLEANUP_TIME, self.store.delete(Folder::Running, &marker.name())).await;
    }

    /// Lists the markers of others. A backup shows that it is alive by its `pieces`. The present is the time of the own
    /// marker, or `wall_ms` without one.
    pub(crate) async fn other_markers(
        &self,
        own: Option<&Marker>,
        wall_ms: u64,
        pieces: &[Object],
    ) -> Result<OtherMarkers, Error> {
        let mut objects = self.store.list(Folder::Running).await?;
        let now_ms = match own.map(Marker::name) {
            Some(own) => {
                let at = objects.iter().position(|object| object.name == own).ok_or_else(taken_for_dead)?;
                objects.swap_remove(at).written_ms
            }
            None => i64::try_from(wall_ms).unwrap_or(i64::MAX),
        };
        let mut others = OtherMarkers::default();
        for object in objects {
            let Some(marker) = Marker::parse(&object.name) else { continue };
            let id = marker.id.to_string();
            let written = pieces.iter().filter(|piece| piece.name.starts_with(&id));
            let last_ms = written.map(|piece| piece.written_ms).fold(object.written_ms, i64::max);
            if now_ms.saturating_sub(last_ms) > SILENCE_MS_MAX || marker.has_exited() {
                others.dead.push(marker);
            } else {
                others.alive.push(marker);
            }
        }
        Ok(others)
    }
}
