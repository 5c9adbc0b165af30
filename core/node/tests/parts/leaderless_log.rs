//! Leaderless replicas on real logs and stores, which lose unsynced data in a crash. All replicas converge, with every
//! change that was acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use leaderless::{Change, Config, Input, Limits, Output, Reply, Request};
use node::leaderless::log::{Replicas, Work};
use raft_group::GroupReady;
use storage::{Files, Identity, MemFiles, Store, StoreOptions, Wal, WalOptions};
use types::{
    ClusterId, GroupId, NodeId, Now, WriteBatch, WriteSeq,
    clock::VersionVector,
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
};
use values::{Body, Kind, Operation};

const GROUP: GroupId = GroupId(64);
const NODES: u64 = 3;

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }
}

struct Machine {
    files: MemFiles,
    wal: Wal,
    store: Store,
    replicas: Replicas,
    unwritten: Vec<GroupReady>,
}

struct Cluster {
    machines: Vec<Machine>,
    network: VecDeque<(usize, usize, Vec<u8>)>,
    replies: BTreeMap<u64, Reply>,
    now: Now,
    boots: u64,
    batches: u64,
    /// Size of its log's segment files.
    segment_bytes: u64,
    /// The key that all requests use.
    key: Vec<u8>,
}

/// Opens everything on these disks, as a node does when it starts.
fn open(files: &MemFiles, node: u64, boot: u64, segment_bytes: u64) -> (Machine, Work) {
    let disk: Arc<dyn Files> = Arc::new(files.clone());
    let identity = Identity { cluster: ClusterId([7; 16]), node: NodeId(node) };
    let options = WalOptions {
        segment_bytes,
        entry_reserve_bytes: segment_bytes / 8,
        boot_nonce: boot,
        #[cfg(feature = "planted")]
        planted: None,
    };
    let (wal, mut recovered) = Wal::open(disk.clone(), &identity, options).expect("the log opens");
    let mut store = Store::open(disk, StoreOptions { cache_bytes: 1 << 20 }).expect("the store opens");
    let config = Config {
        peers: (0..NODES).filter(|peer| *peer != node).map(NodeId).collect(),
        kind: Kind::Map,
        limits: Limits::default(),
        new_actor: boot,
        #[cfg(feature = "planted")]
        planted: None,
    };
    let mut replicas = Replicas::default();
    let log = recovered.groups.remove(&GROUP);
    let work = replicas.start(&mut store, GROUP, &config, log).expect("log and checkpoint fit");
    (Machine { files: files.clone(), wal, store, replicas, unwritten: Vec::new() }, work)
}

impl Cluster {
    fn new(segment_bytes: u64) -> Cluster {
        let mut cluster = Cluster {
            machines: Vec::new(),
            network: VecDeque::new(),
            replies: BTreeMap::new(),
            now: Now { mono_ms: 1_000, wall_ms: 1_700_000_000_000 },
            boots: 0,
            batches: 0,
            segment_bytes,
            key: b"k".to_vec(),
        };
        for node in 0..NODES {
            cluster.boots += 1;
            let (machine, work) = open(&MemFiles::new(), node, cluster.boots, segment_bytes);
            cluster.machines.push(machine);
            cluster.take(node as usize, work);
        }
        cluster
    }

    fn take(&mut self, at: usize, work: Work) {
        self.machines[at].unwritten.extend(work.writes);
        for output in work.outputs {
            match output {
                Output::Send { to, bytes } => self.network.push_back((at, to.0 as usize, bytes)),
                Output::Reply { id, reply } => {
                    drop(self.replies.insert(id, reply.expect("nothing is refused")))
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn handle(&mut self, at: usize, input: Input<'_>) {
        let Machine { replicas, store, .. } = &mut self.machines[at];
        let work = replicas.handle(store, self.now, GROUP, input).expect("the store works");
        self.take(at, work);
    }

    fn sync(&mut self, at: usize) {
        for ready in std::mem::take(&mut self.machines[at].unwritten) {
            self.batches += 1;
            let (index, seq) = (ready.ready, WriteSeq(self.batches));
            let Machine { wal, replicas, store, .. } = &mut self.machines[at];
            wal.append(&[WriteBatch { seq, groups: vec![ready.write] }]).expect("the log takes it");
            let work = replicas.written(store, self.now, GROUP, index).expect("the store works");
            self.take(at, work);
        }
    }

    fn checkpoint(&mut self, at: usize) {
        let Machine { wal, store, .. } = &mut self.machines[at];
        if let Some(job) = store.begin_checkpoint() {
            store.finish_checkpoint(job.run().expect("there is room"));
        }
        let needed = store.checkpointed(GROUP).applied_index + 1;
        wal.retain(&[(GROUP, needed)].into()).expect("the log frees segments");
    }

    fn crash(&mut self, at: usize, dice: &mut Dice) {
        self.boots += 1;
        let files = self.machines[at].files.clone();
        files.crash(&mut || dice.below(u64::MAX));
        let (machine, work) = open(&files, at as u64, self.boots, self.segment_bytes);
        self.machines[at] = machine;
        self.take(at, work);
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            (self.now.mono_ms, self.now.wall_ms) = (self.now.mono_ms + 100, self.now.wall_ms + 100);
            for at in 0..self.machines.len() {
                self.handle(at, Input::Tick { away: &[] });
            }
            while let Some((from, to, bytes)) = self.network.pop_front() {
                self.handle(to, Input::Message { from: NodeId(from as u64), bytes: &bytes });
                self.sync(to);
            }
            (0..self.machines.len()).for_each(|at| self.sync(at));
        }
    }

    fn put(&mut self, at: usize, id: u64, field: &str, value: Vec<u8>) {
        let change = Change::Operate(vec![Operation::Put { field: field.into(), value }]);
        let key = self.key.clone();
        let request = Request::Change { key, change, copies: 1, after: VersionVector::default() };
        self.handle(at, Input::Request { id, request, deadline_ms: u64::MAX });
    }

    /// The fields of the one key, on which all agree.
    fn agreed(&mut self) -> BTreeSet<String> {
        self.run(100);
        let status = |machine: &Machine| machine.replicas.get(GROUP).expect("it runs").status();
        let first = status(&self.machines[0]);
        assert!(first.missing.is_empty() && self.machines.iter().all(|machine| status(machine) == first));
        for at in 0..self.machines.len() {
            self.checkpoint(at);
            let store = &self.machines[at].store;
            assert_eq!(store.scrub(GROUP), Ok(store.checkpointed(GROUP).state_hash));
        }
        let request = Request::Read {
            key: self.key.clone(),
            copies: 1,
            age_ms_max: None,
            after: VersionVector::default(),
        };
        self.handle(1, Input::Request { id: 0, request, deadline_ms: u64::MAX });
        let Some(Reply::Value { value, .. }) = self.replies.remove(&0) else { panic!("it is there") };
        let Some(Body::Map(map)) = value.as_ref().map(|value| value.body()) else { return BTreeSet::new() };
        map.fields().map(|(name, _)| String::from_utf8(name.to_vec()).expect("tests write text")).collect()
    }
}

#[test]
fn acknowledged_changes_survive_every_crash() {
    for seed in 0..6 {
        let (mut dice, mut cluster) = (Dice(seed), Cluster::new(64 * 1024));
        for id in 1..150 {
            let at = dice.below(NODES) as usize;
            match dice.below(10) {
                0 => cluster.crash(at, &mut dice),
                1 => cluster.checkpoint(at),
                2..5 => cluster.sync(at),
                5 => cluster.run(1),
                _ => cluster.put(at, id, &format!("f{id}"), vec![7; dice.below(900) as usize]),
            }
        }
        let acknowledged: BTreeSet<String> = cluster.replies.keys().map(|id| format!("f{id}")).collect();
        let there = cluster.agreed();
        assert!(acknowledged.len() > 20 && acknowledged.is_subset(&there), "seed {seed}");
    }
}

#[test]
fn copies_that_merge_may_be_longer_than_a_row() {
    let (mut dice, mut cluster) = (Dice(1), Cluster::new(16 * 1024 * 1024));
    // The longest key of a leaderless keyspace. The rows that continue its value have even longer keys.
    cluster.key = vec![b'k'; KEY_BYTES_MAX - 4];
    for at in 0..3 {
        cluster.put(at, 1 + at as u64, &format!("f{at}"), vec![at as u8; VALUE_BYTES_MAX - 1_000]);
    }
    let all: BTreeSet<String> = (0..3).map(|at| format!("f{at}")).collect();
    assert_eq!(cluster.agreed(), all);
    (0..3).for_each(|at| cluster.crash(at, &mut dice));
    assert_eq!(cluster.agreed(), all);
    let change = Change::Delete;
    let request =
        Request::Change { key: cluster.key.clone(), change, copies: 1, after: VersionVector::default() };
    cluster.handle(2, Input::Request { id: 9, request, deadline_ms: u64::MAX });
    assert!(cluster.agreed().is_empty());
}
