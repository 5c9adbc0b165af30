//! Seeds that once revealed bugs, with a description of each. Their worlds change with the simulator, but the bugs
//! must not return.

use std::{path::Path, sync::Arc};

use sim::{Constraints, Options, Verdict, run_seed};

/// Scenario, seed, and the defect that the seed found.
const FOUND: &[(&str, u64, &str)] = &[
    ("fast/anything", 177, "a node denied a keyspace that a snapshot had just brought it"),
    ("fast/failing_disks", 701_609, "a disk that could not be read was told to be a log that does not fit"),
    (
        "fast/forgetful_members",
        90_270,
        "a second member was to forget while the first one's next write was misdirected",
    ),
    ("fast/forgetful_members", 701_212, "the same, with an old image of the disk"),
    (
        "fast/early_acks_in_short_lives",
        138,
        "a snapshot was installed after its keyspace had been deleted, and its rows stayed",
    ),
    (
        "fast/leaderless_sides",
        912_628,
        "a list had a value that a replica had taken from another, and not what it rests on",
    ),
    (
        "fast/leaderless_sides",
        101_173,
        "a read of several copies showed this replica's as it was when it began, and said the age that it had at the end",
    ),
    ("swarm/swarm_restored_leases", 158, "a restore of a resharded keyspace assigned lease IDs again"),
    ("swarm/swarm", 1485, "a delivery from before a restore was committed into another shard's short gap"),
    ("swarm/swarm", 410, "the retry of a transaction that a recovery had split was expected to count once"),
    ("swarm/swarm", 315, "a read that failed at a start was reported as a damaged list of free pages"),
    ("swarm/swarm_restored_guests", 980, "a restored lease was to end while its guest's shard was cut off"),
    ("swarm/swarm", 1645, "a full memtable on a full disk kept out the entries that let replicas leave"),
    ("swarm/swarm_repaired_disk", 2498, "a node stopped for a failed read only after its disk was repaired"),
    ("swarm/swarm_lagging_leader", 101, "a leader reported a block as damaged that it had not applied yet"),
    (
        "swarm/swarm_regions",
        1219,
        "a standby node held the checkpoint that a shard it led needed for a snapshot",
    ),
    ("swarm/swarm_regions", 1988, "a reshard waited for a standby side that copies only balanced keyspaces"),
    (
        "swarm/swarm_emptied_shard",
        262,
        "an old disk listed a wholly lost shard without the note about its compacted history",
    ),
    ("swarm/swarm_degrade_standby", 210, "a voter degraded although a standby node in reach knew the leader"),
    ("swarm/swarm", 698, "a lost payment that another client's retry brought back was reported as a surplus"),
    ("swarm/swarm_jobs", 1236, "a shard on its way to four replicas was judged by the zones of three"),
    (
        "swarm/swarm",
        865,
        "a take that had read a partition's end before an append was held to the job's turn",
    ),
    ("swarm/swarm", 889, "a field that release 0.7.0 writes was taken for a newer format"),
    (
        "degrade/degrade_lost_disk",
        7,
        "a replica was expected to degrade while its contract had said `reject`",
    ),
];

#[test]
fn bugs_found_earlier_do_not_come_back() {
    for &(name, seed, wrong) in FOUND {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/{name}.toml"));
        let scenario = Constraints::load(&file).unwrap_or_else(|error| panic!("{error}"));
        let options = Options { scenarios: vec![Arc::new(scenario)], untraced: true, ..Options::default() };
        assert_eq!(run_seed(seed, &options).verdict, Verdict::Passed, "{name}, seed {seed}: {wrong}");
    }
}
