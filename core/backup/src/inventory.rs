//! Every kind of state that a node stores, and whether a backup has it. Clients' keys are always backed up.
//!
//! A new kind of row does not compile until it has its treatment here. The rows of the meta group, its facts and files
//! have names instead of letters, and tests of the crates `node` and `host` fail for a name that is not listed.

use Treatment::{BackedUp, LeftOut, OfOldCluster, Rebuilt};
use types::rows::{
    ClockRow, LeaderlessPart, LeaderlessRow, PaxosRow, ProvisionalLogRow, ProvisionalRow, RaftRow, StreamRow,
};

/// The place of stored state, which says how its names are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Reserved rows of a Raft group, after the reserved prefix.
    Raft,
    /// Reserved rows of a Paxos group, after the reserved prefix.
    Paxos,
    /// Rows of a leaderless replica.
    Leaderless,
    /// Rows of a node's provisional log.
    ProvisionalLog,
    /// Rows of the meta group, other than facts.
    Meta,
    /// Facts of the meta group.
    Fact,
    /// Files of the data directory.
    File,
}

/// The fate of stored state in a backup and its restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// The backup has it.
    BackedUp,
    /// The restore derives it from other state.
    Rebuilt,
    /// It describes the old cluster or one of its nodes, and means nothing elsewhere. The text gives the reason.
    OfOldCluster(&'static str),
    /// It is missing after a restore, and the commands say so.
    LeftOut(Gap),
}

/// Data that no backup has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The name in notes.
    pub name: &'static str,
    /// The consequence, or the next step.
    pub reason: &'static str,
}

/// The gaps that the commands name.
pub const GAPS: &[Gap] = &[HISTORY, AUDIT_LOG];

const HISTORY: Gap = Gap {
    name: "earlier revisions of keys",
    reason: "watches, reads of the past and `quorate rewind` begin at the restore",
};
const AUDIT_LOG: Gap = Gap { name: "the audit log", reason: "`quorate audit --json` saves it" };

const OWN_LOG: Treatment = OfOldCluster("it names positions in the old cluster's logs");
const OWN_CACHE: Treatment = OfOldCluster("it is a cache, which clients fill again after NOSCRIPT");
const OWN_NODES: Treatment = OfOldCluster("the new cluster has its own nodes and disks");
const OWN_CLOCK: Treatment = OfOldCluster("the backup has the remaining times instead");

/// The beginnings of names. The longest match counts.
const NAMES: &[(Place, &[&str], Treatment)] = &[
    (Place::Meta, &["keyspaces/", "lost/", "lost-bound/", "lost-more/", "lost-recovery/"], BackedUp),
    (Place::Meta, &["topology", "placement/", "placer/", "keyspaces/(cluster version)"], OWN_NODES),
    (Place::Meta, &["keyspaces/quorate.system"], LeftOut(AUDIT_LOG)),
    (Place::Meta, &["replaced/"], OWN_NODES),
    (Place::Meta, &["scripts/"], OWN_CACHE),
    (Place::Fact, &["redis-scripts-flushed"], OWN_CACHE),
    (Place::Fact, &["access", "etcd/", "kafka/users", "redis-functions"], BackedUp),
    (Place::Fact, &["redis-events"], OfOldCluster("it is a setting of the servers, as in Redis")),
    (Place::Fact, &["upgrade/"], OWN_NODES),
    (Place::Fact, &["keyspaces/deleted"], Rebuilt),
    (Place::Fact, &["restore/", "reshard/", "recovery/"], OWN_LOG),
    (Place::Fact, &["backup/last"], OfOldCluster("the new cluster has no backup yet")),
    (Place::File, &["state.redb", "run-", "wal-", "seg-"], BackedUp),
    (Place::File, &["IDENTITY", "DISK", "STARTS", "PEERS", "EVENTS", "SCRUB"], OWN_NODES),
    (Place::File, &["join.token", "peer-ca.pem", "peer.pem", "peer.key"], OWN_NODES),
    (Place::File, &["LOCK", "RESERVE", "probe.unfinished", "snapshot-", "differs-"], OWN_NODES),
    (Place::File, &["access.proof", "audit.open", "root-request", "root-answer"], OWN_NODES),
    (Place::File, &["RECOVERY", "recover-request", "recover-answer"], OWN_NODES),
];

/// The treatment of the state with this key or name; `None` if its kind is unknown.
pub fn treatment(place: Place, name: &[u8]) -> Option<Treatment> {
    Some(match place {
        Place::Raft => of_raft(RaftRow::of(name)?, &name[1..])?,
        Place::Paxos => match PaxosRow::of(name)? {
            PaxosRow::Ballots | PaxosRow::Topology => OWN_NODES,
            PaxosRow::Floor => Rebuilt,
        },
        Place::Leaderless => match LeaderlessPart::of(name)? {
            LeaderlessPart::First => of_leaderless(LeaderlessRow::of(&name[1..])?),
            LeaderlessPart::Continuation => BackedUp,
        },
        Place::ProvisionalLog => match ProvisionalLogRow::of(name)? {
            ProvisionalLogRow::Write => BackedUp,
            ProvisionalLogRow::Disk => OWN_NODES,
        },
        Place::Meta | Place::Fact | Place::File => {
            let here = NAMES.iter().filter(|(listed, ..)| *listed == place);
            let all = here.flat_map(|(_, prefixes, fate)| prefixes.iter().map(|prefix| (*prefix, *fate)));
            let matching = all.filter(|(prefix, _)| name.starts_with(prefix.as_bytes()));
            matching.max_by_key(|(prefix, _)| prefix.len())?.1
        }
    })
}

fn of_raft(row: RaftRow, rest: &[u8]) -> Option<Treatment> {
    use RaftRow::*;
    Some(match row {
        AutomaticKeyOrder | IdempotencyClock | IdempotencyKey | IdempotencyOrder | OutcomeChunk => BackedUp,
        Lease | Guests | LeaseFloor | LeasedKey | Queue | Page | KeyRecord | Journal => BackedUp,
        Expiry | RedisTotals => Rebuilt,
        Commit => OfOldCluster("a backup with a cut has all effects of the decided transactions"),
        Dropped => OfOldCluster("the backup lacks the pages of dropped collections"),
        Freeze | Passes | Incoming | Restore | Frontier | Term | EarlyAck => OWN_LOG,
        Members => OWN_NODES,
        Event | Version | HistoryFloor | RetiredJournal => LeftOut(HISTORY),
        DeadlineLease => OWN_CLOCK,
        Clock if rest.is_empty() => OWN_CLOCK,
        Clock => match ClockRow::of(rest)? {
            ClockRow::Outage | ClockRow::Deadlines => OWN_CLOCK,
            ClockRow::TimeMark | ClockRow::NextTimeMark | ClockRow::RevisionAge => LeftOut(HISTORY),
        },
        Provisional => of_provisional(ProvisionalRow::of(rest)?),
        Stream => of_stream(StreamRow::of(rest)?),
    })
}

fn of_provisional(row: ProvisionalRow) -> Treatment {
    use ProvisionalRow::*;
    match row {
        Pieces | Differences | Decisions | Forgotten | Writers | Reservations => BackedUp,
        Writes | Totals => Rebuilt,
        Revisions => OfOldCluster("only merges of the old cluster's writes need the authors of revisions"),
        Restore | RestoredWriters => OWN_LOG,
    }
}

fn of_stream(row: StreamRow) -> Treatment {
    use StreamRow::*;
    match row {
        Head | Stream | Partition | Segment | Block | Delayed | Named | DelayedId | Defaults => BackedUp,
        Producer | Sequence | Aborted | Group | Progress | Skipped | JobQueue | JobSpan | JobKeys => BackedUp,
        Epoch | Name | Timer | Transactional | Shard | Spread | Uncopied | Start => Rebuilt,
        Consumed | End | JobTurn | DelayedCounts | DelayedOrder => Rebuilt,
        Guest | Hosts => OfOldCluster("open transactions are aborted"),
        Restore | Hidden | HiddenPartition | HiddenDelayed => OfOldCluster("its restore was not finished"),
        Membership => OfOldCluster("consumers join their groups again"),
        Journal => OfOldCluster("only copies of the old list of streams need its changes"),
        Deleted | LastShards => OfOldCluster("the backup lacks the deleted streams"),
    }
}

fn of_leaderless(row: LeaderlessRow) -> Treatment {
    use LeaderlessRow::*;
    match row {
        Value | ValuePiece | Superseded => BackedUp,
        Key | Expiry | Floor => Rebuilt,
        Own | ConcurrentRules | RecordPiece => OWN_NODES,
    }
}
