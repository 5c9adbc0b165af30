//! The roster of the members' disks, shared by all connections, and the file that stores it.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Instant,
};

use node::{Mismatch, Participation, Roster};
use storage::{Files, PeerRecords, reserve};
use tokio::task::spawn_blocking;
use types::NodeId;
use wire::{Hello, Introduction};

use super::Refusal;

/// Free space that replacing the file `PEERS` needs, in bytes.
const RECORDS_BYTES: u64 = 256 * 1024;

/// Called when the node starts or stops taking part in the cluster.
pub type StandingSink = Box<dyn Fn(Participation) + Send + Sync>;

/// The roster: records that this node and its peers keep of each other's disks. No change is used before it is in
/// the file `PEERS`.
pub struct Disks {
    files: Arc<dyn Files>,
    started: Instant,
    tell: StandingSink,
    state: Mutex<State>,
}

struct State {
    roster: Roster,
    /// Records in the file.
    saved: PeerRecords,
    standing: Participation,
}

impl fmt::Debug for Disks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disks").field("roster", &self.state().roster).finish_non_exhaustive()
    }
}

impl Disks {
    /// The roster of a starting node. `tell` is called immediately if the node does not take part yet.
    pub fn new(files: Arc<dyn Files>, roster: Roster, tell: StandingSink) -> Disks {
        let standing = roster.standing();
        if standing != Participation::Member {
            log_standing(standing, &roster);
            tell(standing);
        }
        let state = Mutex::new(State { roster, saved: PeerRecords::default(), standing });
        Disks { files, started: Instant::now(), tell, state }
    }

    /// This node's introduction of itself to a peer.
    pub fn introduce(&self, to: NodeId) -> Introduction {
        self.state().roster.introduce(to)
    }

    /// Reads the roster.
    pub fn read<T>(&self, read: impl FnOnce(&Roster) -> T) -> T {
        read(&self.state().roster)
    }

    /// Time for the roster, in milliseconds of the monotonic clock.
    pub fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Whether messages may be exchanged with a peer that sent this hello.
    pub(super) async fn check(self: &Arc<Self>, peer: NodeId, hello: &Hello) -> Result<(), Refusal> {
        let (disks, hello) = (self.clone(), hello.clone());
        let checked =
            spawn_blocking(move || disks.change(|roster, now_ms| roster.check_peer(now_ms, peer, &hello)));
        let checked: Result<(), Mismatch> =
            checked.await.expect("the check does not panic").map_err(Refusal::Unrecorded)?;
        Ok(checked?)
    }

    /// Changes the roster, makes the change durable, and reports it. It blocks on the disk if something changed.
    ///
    /// # Errors
    /// If the disk fails. The change stays in memory and is written with the next one, but must not be used yet.
    pub fn change<T>(&self, change: impl FnOnce(&mut Roster, u64) -> T) -> Result<T, storage::DiskError> {
        let mut state = self.state();
        let state = &mut *state;
        let changed = change(&mut state.roster, self.now_ms());
        if *state.roster.records() != state.saved {
            let files = &*self.files;
            reserve::with_room(files, RECORDS_BYTES, || state.roster.records().save(files))??;
            state.saved = state.roster.records().clone();
        }
        let standing = state.roster.standing();
        if standing != state.standing {
            state.standing = standing;
            log_standing(standing, &state.roster);
            (self.tell)(standing);
        }
        Ok(changed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the roster")
    }
}

fn log_standing(standing: Participation, roster: &Roster) {
    match standing {
        Participation::Member => tracing::info!("this node participates in elections and replication"),
        Participation::Waiting => tracing::info!(
            "the data directory is new: this node votes when all other members have confirmed that they are new too"
        ),
        Participation::Refused => {
            let reason = roster.refusal().unwrap_or_default();
            tracing::error!(%reason, "this node's disk is refused: it neither votes nor serves");
        }
    }
}
