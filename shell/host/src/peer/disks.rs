//! The roster of the members' disks, shared by all connections, and the file that stores it.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard},
    time::Instant,
};

use node::{Input, Mismatch, Participation, Roster};
use storage::{Files, OwnDisk, OwnDiskError, PeerRecords, reserve};
use tokio::{sync::watch, task::spawn_blocking};
use types::{KnownStart, NodeId, ReplicaId};
use wire::{Hello, Introduction};

use super::Refusal;

/// Free space that replacing the file `PEERS` needs, in bytes.
const RECORDS_BYTES: u64 = 256 * 1024;

/// Passes the roster's decisions to the node: its standing, its admission, and applicants.
pub type InputSink = Box<dyn Fn(Input) + Send + Sync>;

/// The roster: records that this node and its peers keep of each other's disks. No change is used before it is in
/// the file `PEERS`.
pub struct Disks {
    files: Arc<dyn Files>,
    started: Instant,
    tell: InputSink,
    state: Mutex<State>,
    changes: watch::Sender<()>,
}

struct State {
    roster: Roster,
    /// Records in the file.
    saved: PeerRecords,
    standing: Participation,
    /// The ID with which the node runs.
    replica: ReplicaId,
}

impl fmt::Debug for Disks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disks").field("roster", &self.state().roster).finish_non_exhaustive()
    }
}

impl Disks {
    /// The roster of a starting node. `tell` is called immediately if the node does not take part yet.
    pub fn new(files: Arc<dyn Files>, roster: Roster, tell: InputSink) -> Disks {
        let standing = roster.standing();
        if standing != Participation::Member {
            log_standing(standing, &roster);
            tell(Input::Standing(standing));
        }
        let replica = roster.replica();
        let state = Mutex::new(State { roster, saved: PeerRecords::default(), standing, replica });
        Disks { files, started: Instant::now(), tell, state, changes: watch::Sender::new(()) }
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
        let (disks, copy) = (self.clone(), hello.clone());
        let checked =
            spawn_blocking(move || disks.change(|roster, now_ms| roster.check_peer(now_ms, peer, &copy)));
        let checked: Result<(), Mismatch> =
            checked.await.expect("the check does not panic").map_err(Refusal::Unrecorded)?;
        if let (Err(Mismatch::PeerDisk { .. }), Some(said)) = (&checked, &hello.introduction)
            && said.is_new
        {
            (self.tell)(Input::EmptyPeer {
                peer,
                newest_version: said.cluster_version,
                release: hello.build.clone(),
            });
        }
        Ok(checked?)
    }

    /// Notes that a peer has sent no hello, if a first election waits for that peer.
    pub(super) async fn report_absent(self: &Arc<Self>, peer: NodeId) {
        if self.read(|roster| roster.awaits(peer)) {
            let disks = self.clone();
            // After an error, the next hello or the next peer's absence repeats the write.
            let _ = spawn_blocking(move || disks.change(|roster, _| roster.on_absent(peer))).await;
        }
    }

    /// Asks the node to bind the disk of a dialled peer, if that peer is invited.
    pub(super) fn report_applicant(&self, hello: &Hello) {
        if let Some(applicant) = self.read(|roster| roster.applicant(hello)) {
            (self.tell)(applicant);
        }
    }

    /// Notifies the receiver after each hello and each topology.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Completes when the sender of an accepted hello is no longer a member.
    pub(super) async fn until_outdated(&self, hello: &Hello) {
        let mut changes = self.changes();
        while !self.read(|roster| roster.is_outdated(hello)) {
            changes.changed().await.expect("this value has the sender");
        }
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
            let save = || reserve::with_room(files, RECORDS_BYTES, || state.roster.records().save(files))?;
            match save() {
                // Only the refusal has revealed that the reserve is needed.
                Err(storage::DiskError::NoSpace) => save()?,
                saved => saved?,
            }
            state.saved = state.roster.records().clone();
        }
        let replica = state.roster.replica();
        if replica != state.replica
            && let Some(admitted) = state.roster.admitted()
        {
            state.replica = replica;
            tracing::info!(%replica, "the cluster has admitted this node");
            (self.tell)(admitted);
        }
        let standing = state.roster.standing();
        if standing != state.standing {
            state.standing = standing;
            log_standing(standing, &state.roster);
            (self.tell)(Input::Standing(standing));
        }
        self.changes.send_replace(());
        Ok(changed)
    }

    /// Gives this node's disk a further durable mark, unless the node takes no part. It blocks on the disk.
    ///
    /// # Errors
    /// If the disk fails. No peer learns of the mark then.
    pub fn mark(&self) -> Result<Option<KnownStart>, OwnDiskError> {
        let mut state = self.state();
        let Some(own) = state.roster.markable_disk() else { return Ok(None) };
        let KnownStart { disk, boot, .. } = own.starts.last();
        let own = OwnDisk::start(&*self.files, Some(own), &[], disk, boot)?;
        let mark = own.starts.last();
        state.roster.on_own_mark(own);
        Ok(Some(mark))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics while it holds the roster")
    }
}

fn log_standing(standing: Participation, roster: &Roster) {
    match standing {
        Participation::Member => tracing::info!("this node participates in elections and replication"),
        Participation::Waiting if roster.replica() == ReplicaId::UNADMITTED => {
            tracing::info!(
                "the data directory is new: this node waits until a member of the cluster admits it"
            );
        }
        Participation::Waiting => tracing::info!(
            "the data directory is new: this node votes when all other members have confirmed that they are new too"
        ),
        Participation::Refused if roster.records().is_removed => {
            tracing::info!("this node is no longer a member: it neither votes nor serves");
        }
        Participation::Refused => {
            let reason = roster.refusal().unwrap_or_default();
            tracing::error!(%reason, "this node's disk is refused: it neither votes nor serves");
        }
    }
}
