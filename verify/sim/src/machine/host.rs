//! One machine: its disk and clocks, which survive a crash, and the process on it, which does not.

use std::{collections::BTreeMap, sync::Arc};

use node::{Fatal, Node, NodeConfig, Roster};
use storage::{
    Files, Identity, IdentityError, MemFiles, Store, StoreError, StoreOptions,
    wal::{OpenError, Wal, WalOptions},
};
use types::{GroupId, LogPosition, NodeId, Replica, ReplicaId, WriteBatch, versions};
use wire::joining::InvitationClaim;

use crate::{
    checks::invariants::is_left_out,
    faults::{forget::StateBeforeLoss, rot::Rot},
    machine::{
        clock::Clock,
        disk::{Disk, DiskFaults},
        durable::DurableLog,
        network::Traffic,
        process::{LogResult, Process, StopReason, store_stop},
        releases::Release,
        rosters::Labels,
    },
    world::{counts::Counts, dice::Dice, event::Event, failure::Violation, plan::SECOND},
};

/// Space in the log that is reserved for votes and commits when the disk rejects entries.
const ENTRY_RESERVE_BYTES: u64 = 4 * 1024;

/// Longest time in which even a slow disk performs an operation.
const DISK_US_MAX: u64 = SECOND;

/// Returns the ID of the disk on which a group's member runs.
pub(crate) fn disk_of(member: ReplicaId) -> ReplicaId {
    ReplicaId(member.0 & u64::from(u32::MAX))
}

/// An earlier disk of a machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FormerDisk {
    /// The replica ID under which the disk ran.
    pub replica: ReplicaId,
    /// Whether the disk had handed over its data.
    pub is_drained: bool,
}

/// A machine with its disk, clocks and process.
#[derive(Debug)]
pub struct Host {
    /// ID of the member.
    pub id: NodeId,
    /// Content of the disk.
    pub files: MemFiles,
    /// The machine's clocks.
    pub clock: Clock,
    /// Number of starts so far. Events of an earlier boot are ignored.
    pub boot: u64,
    /// The running process, if any.
    pub process: Option<Process>,
    /// Whether the process is paused.
    pub paused: bool,
    /// Virtual time at which the process last continued after a pause, in microseconds.
    pub resumed_us: u64,
    /// Events held back for a paused process.
    pub held: Vec<Event>,
    /// The content that the log must have.
    pub durable: DurableLog,
    /// The append that was interrupted by the end of the process. The disk may or may not have it.
    pub interrupted: Vec<WriteBatch>,
    /// A damaged byte in the log.
    pub rot: Option<Rot>,
    /// The disk's other faults.
    pub troubles: DiskFaults,
    /// A file with damage that may stay unnoticed for a while.
    pub damaged: Option<String>,
    /// An older image of the disk that is about to replace its content, with the content that its log must have.
    pub(crate) image: Option<(MemFiles, DurableLog, Labels)>,
    /// The labels on the disk that identify it.
    pub(crate) labels: Labels,
    /// Knowledge of the present or last process about the other members' disks.
    pub(crate) roster: Option<Roster>,
    /// The member's state before it lost acknowledged data.
    pub(crate) forgot: Option<StateBeforeLoss>,
    /// Logs of the disks that the machine has lost.
    pub(crate) lost_disks: Vec<DurableLog>,
    /// The owners of those disks, in a world whose nodes change.
    pub(crate) former: Vec<FormerDisk>,
    /// The log of each member of a placed shard, at the moment at which its erasure was decided.
    pub(crate) retired: BTreeMap<GroupId, BTreeMap<ReplicaId, DurableLog>>,
    /// The messages that the machine has sent and received.
    pub(crate) traffic: Traffic,
    /// The replica ID under which the present disk runs.
    pub(crate) replica: ReplicaId,
    /// Whether the present disk was removed from the cluster after it had handed over its data.
    pub(crate) is_drained: bool,
    /// The claim in the machine's join token, with the ID 0 if it has no token. `None` if it is not configured to join.
    pub(crate) join: Option<InvitationClaim>,
    /// Release of the process from the next start on.
    pub release: Release,
    /// Whether the configuration names no other member.
    pub list_edited: bool,
    /// Whether the machine is out of service: lost, removed or spare.
    pub gone: bool,
    /// Virtual time until which the disk does nothing, in microseconds.
    pub stalled_until_us: u64,
    /// Virtual time at which the log's thread began the present append, in microseconds.
    pub writes_since_us: u64,
    /// Factor by which the disk is slower than usual.
    pub slowness: u64,
    /// Whether the disk is full through a fault.
    pub full: bool,
    /// Whether a fault has left room only for operations that free space.
    pub short: bool,
    /// Whether the next sync fails.
    pub sync_failure_armed: bool,
    /// Number of disk operations after which the next start ends, and whether the machine loses power then.
    pub halt_in_start: Option<(u64, bool)>,
    /// Number of disk operations after which the next installation of a snapshot loses power.
    pub halt_in_install: Option<u64>,
    /// Number of operations after which the next disk work loses power.
    pub halt_in_work: Option<u64>,
    /// Number of operations after which the next job of the store loses power.
    pub halt_in_job: Option<u64>,
    /// Whether a fault has damaged a segment of a stream.
    pub has_damaged_segments: bool,
}

impl Host {
    /// Creates a machine with an empty disk, and clocks with an error of at most `clock_drift_ppm`.
    pub fn new(id: NodeId, dice: &mut Dice, clock_drift_ppm: u64) -> Host {
        Host {
            id,
            files: MemFiles::new(),
            clock: Clock::draw(dice, clock_drift_ppm),
            boot: 0,
            process: None,
            paused: false,
            resumed_us: 0,
            held: Vec::new(),
            durable: DurableLog::default(),
            interrupted: Vec::new(),
            rot: None,
            troubles: DiskFaults::default(),
            damaged: None,
            image: None,
            labels: Labels::default(),
            roster: None,
            forgot: None,
            lost_disks: Vec::new(),
            former: Vec::new(),
            retired: BTreeMap::new(),
            traffic: Traffic::default(),
            replica: ReplicaId::of_founder(id),
            is_drained: false,
            join: None,
            release: Release::new(versions::NEWEST),
            list_edited: false,
            gone: false,
            stalled_until_us: 0,
            writes_since_us: 0,
            slowness: 1,
            full: false,
            short: false,
            sync_failure_armed: false,
            halt_in_start: None,
            halt_in_install: None,
            halt_in_work: None,
            halt_in_job: None,
            has_damaged_segments: false,
        }
    }

    /// Returns this node on its present disk.
    pub(crate) fn own(&self) -> Replica {
        Replica { node: self.id, id: self.replica }
    }

    /// Starts a process with the content of the disk, and checks that all durable data is there.
    ///
    /// # Errors
    /// See [`StopReason`].
    pub fn start(
        &mut self,
        now_us: u64,
        mut config: NodeConfig,
        places_short_values: bool,
        counts: &mut Counts,
    ) -> Result<(), StopReason> {
        self.boot += 1;
        // A log that is rejected for a damaged byte is recovered later.
        let halt = if self.rot.is_some() { None } else { self.halt_in_start };
        if let Some((operations, _)) = halt {
            self.files.halt_after(operations);
        }
        let files: Arc<dyn Files> = Arc::new(Disk::new(self.files.clone(), self.troubles.clone()));
        let identity = Identity { cluster: config.cluster, node: config.node };
        Identity::load_or_create(&*files, &identity).map_err(|error| match error {
            IdentityError::Disk(error) => StopReason::Disk(error.to_string()),
            error => StopReason::Broken(Violation::crash("identity_is_accepted", error.to_string())),
        })?;
        let options = WalOptions {
            segment_bytes: config.limits.segment_bytes,
            entry_reserve_bytes: ENTRY_RESERVE_BYTES,
            boot_nonce: config.seed,
            #[cfg(feature = "planted")]
            planted: config.planted,
        };
        let (wal, recovered) = Wal::open(files.clone(), &identity, options).map_err(|error| match error {
            OpenError::Corrupt { file, offset, .. } => StopReason::Corrupt { file, offset },
            OpenError::Disk(error) => StopReason::Disk(error.to_string()),
            error => StopReason::Broken(Violation::crash("log_opens", error.to_string())),
        })?;
        let unsure = self.forgot.as_ref().is_some_and(|forgot| forgot.unsure);
        let (durable, survived) = match self.durable.recover(&self.interrupted, &recovered) {
            _ if unsure => (DurableLog::adopt(&recovered), false),
            Err(_) if is_left_out("durable_log_survives") => (self.durable.clone(), false),
            kept => kept
                .map_err(|message| StopReason::Broken(Violation::safety("durable_log_survives", message)))?,
        };
        self.durable = durable;
        counts.add("unsynced_appends_survived", survived.into());
        self.interrupted.clear();
        counts.add("torn_tails_truncated", recovered.truncated.is_some().into());
        let store_options = StoreOptions { cache_bytes: config.limits.store_cache_bytes };
        let mut store = Store::open(files, store_options).map_err(|error| match error {
            StoreError::Disk(error) => StopReason::Disk(error.to_string()),
            StoreError::Corrupt { file, reason } => StopReason::Damaged { file, reason },
            error => StopReason::Broken(Violation::crash("store_opens", error.to_string())),
        })?;
        if places_short_values {
            store.place_values_above(storage::rows::RECORD_BYTES_MAX as u64);
        }
        for group in store.groups() {
            let state = store.checkpointed(group);
            self.durable.stored(group, LogPosition { index: state.applied_index, term: state.applied_term });
        }
        if halt.is_some() {
            return Err(StopReason::Disk("power is lost as recovery ends".into()));
        }
        let has_data = !recovered.groups.is_empty() || !store.groups().is_empty();
        let (own, roster) = self.next_roster(&mut config, has_data);
        // No world lasts for the default interval.
        let scrubs = config.limits.scrub_every_s < types::Limits::default().scrub_every_s;
        let mut node =
            Node::recover(self.clock.now(now_us), config, recovered, store).map_err(|error| match error {
                Fatal::Store(error) => store_stop(error),
                error @ Fatal::ClusterVersion { .. } => StopReason::TooOld(error.to_string()),
                error @ Fatal::Recover { .. } if unsure => StopReason::Refused(error.to_string()),
                error => StopReason::Broken(Violation::crash("node_recovers", error.to_string())),
            })?;
        if scrubs {
            node.start_scrub(self.clock.now(now_us), wal.durable_frames());
        }
        self.process = Some(Process::new(node, wal));
        self.enrol(now_us, own, roster);
        Ok(())
    }

    /// Ends the process. With `power`, the machine loses its unsynced bytes. With `halt_after`, the disk work in
    /// progress first performs this number of further operations.
    pub fn stop(&mut self, dice: &mut Dice, power: bool, halt_after: Option<u64>) {
        let mut process = self.process.take();
        if let Some(process) = &mut process {
            self.interrupted.extend(process.take_in_flight());
            if let Some(operations) = halt_after {
                process.work_until_halt(&self.files, &self.interrupted, operations, dice.chance(500));
            }
        }
        let mut dice = dice.fork();
        match power {
            // The disk has none of the bytes that it claimed to have synced.
            true if self.troubles.lies() => self.files.crash(&mut || 0),
            true => self.files.crash(&mut || dice.next()),
            false => self.files.crash(&mut || 1),
        }
        drop(process);
        self.paused = false;
        self.sync_failure_armed = false;
        self.halt_in_work = None;
        self.halt_in_install = None;
        self.troubles.on_stop();
    }

    /// Ends the current round of the log's thread.
    ///
    /// # Errors
    /// [`StopReason::Disk`]: the process must stop.
    pub fn finish_write(&mut self) -> Result<LogResult, StopReason> {
        let Some(process) = &mut self.process else { return Ok(LogResult::NoSpace) };
        let logged = process.finish_write()?;
        if let LogResult::Written(batches) = &logged {
            self.durable.append(batches);
        }
        Ok(logged)
    }

    /// Returns the virtual time in which the disk performs an operation that usually takes `usual_us`.
    pub fn disk_us(&self, dice: &mut Dice, usual_us: u64) -> u64 {
        (dice.delay_us(usual_us) * self.slowness).min(DISK_US_MAX)
    }
}
