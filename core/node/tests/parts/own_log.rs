//! Own logs through crashes: durable entries survive whole, and other entries may survive.

use std::{collections::BTreeMap, sync::Arc};

use node::own_log::{OwnLogs, RowChange};
use storage::{Files, Identity, MemFiles, ReadRows, Store, StoreOptions, Wal, WalOptions};
use types::{ClusterId, GroupId, NodeId, WriteBatch, WriteSeq, limits::RESERVED_KEY_PREFIX};

const GROUPS: [GroupId; 2] = [GroupId(64), GroupId(128)];

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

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
    wal: Wal,
    store: Store,
    logs: OwnLogs,
}

/// Opens everything on these disks, as a node does when it starts.
fn open(files: &MemFiles, boot: u64) -> Machine {
    let disk: Arc<dyn Files> = Arc::new(files.clone());
    let identity = Identity { cluster: ClusterId([7; 16]), node: NodeId(0) };
    let options = WalOptions {
        segment_bytes: 64 * 1024,
        entry_reserve_bytes: 8 * 1024,
        boot_nonce: boot,
        #[cfg(feature = "planted")]
        planted: None,
    };
    let (wal, mut recovered) = Wal::open(disk.clone(), &identity, options).expect("the log opens");
    let mut store = Store::open(disk, StoreOptions { cache_bytes: 1 << 20 }).expect("the store opens");
    let mut logs = OwnLogs::default();
    for group in GROUPS {
        logs.start(&mut store, group, recovered.groups.remove(&group)).expect("log and checkpoint fit");
    }
    Machine { wal, store, logs }
}

fn read(store: &Store, group: GroupId) -> Rows {
    let mut rows = Rows::new();
    let taken = store.scan(group, &[], None, &mut |key, row| {
        rows.insert(key.to_vec(), row.value);
        true
    });
    taken.expect("the disk is good");
    rows
}

/// One to three changes: of clients' keys, and of records of the group's own.
fn changes(dice: &mut Dice) -> Vec<RowChange> {
    let mut changes = BTreeMap::new();
    for _ in 0..=dice.below(3) {
        let key = vec![b'a' + dice.below(6) as u8];
        let reserved = dice.below(3) == 0;
        let key = if reserved { [&RESERVED_KEY_PREFIX[..], b"q", &key].concat() } else { key };
        let bytes = if reserved { 16 } else { 1 + dice.below(900) };
        let value = vec![dice.below(256) as u8; bytes as usize];
        changes.insert(key, (dice.below(4) > 0).then_some(value));
    }
    changes.into_iter().map(|(key, value)| RowChange { key, value }).collect()
}

fn one_life(seed: u64) {
    let mut dice = Dice(seed);
    let files = MemFiles::new();
    let mut machine = open(&files, 1);
    // Each group's rows after each entry of its log.
    let mut past: BTreeMap<GroupId, Vec<Rows>> = GROUPS.map(|group| (group, vec![Rows::new()])).into();
    let mut unwritten = Vec::new();
    let mut seq = 0;
    for step in 0..200 {
        let group = GROUPS[dice.below(2) as usize];
        match dice.below(20) {
            0..=11 => {
                let changes = changes(&mut dice);
                let past = past.get_mut(&group).unwrap();
                let mut rows = past.last().unwrap().clone();
                for RowChange { key, value } in &changes {
                    match value {
                        Some(value) => rows.insert(key.clone(), value.clone()),
                        None => rows.remove(key),
                    };
                }
                past.push(rows);
                let ready = machine.logs.append(&mut machine.store, group, changes).unwrap();
                assert_eq!(ready.ready, past.len() as u64 - 1);
                unwritten.push(ready);
            }
            12..=15 => {
                for ready in unwritten.drain(..) {
                    seq += 1;
                    let (group, index) = (ready.write.group, ready.ready);
                    let batch = WriteBatch { seq: WriteSeq(seq), groups: vec![ready.write] };
                    machine.wal.append(&[batch]).expect("the log takes it");
                    machine.logs.written(group, index);
                }
            }
            16..=17 => {
                if let Some(job) = machine.store.begin_checkpoint() {
                    machine.store.finish_checkpoint(job.run().unwrap());
                }
                let needed = GROUPS.map(|group| (group, machine.store.checkpointed(group).applied_index + 1));
                machine.wal.retain(&needed.into()).unwrap();
            }
            _ => {
                let durable = GROUPS.map(|group| machine.logs.get(group).unwrap().durable_index());
                drop(machine);
                unwritten.clear();
                files.crash(&mut || dice.below(u64::MAX));
                machine = open(&files, 2 + step);
                for (group, durable) in GROUPS.into_iter().zip(durable) {
                    let last = machine.logs.get(group).unwrap().last_index();
                    assert!(last >= durable, "seed {seed}: group {group} lost entries up to {durable}");
                    let past = past.get_mut(&group).unwrap();
                    past.truncate(last as usize + 1);
                    assert_eq!(&read(&machine.store, group), past.last().unwrap(), "seed {seed}");
                }
            }
        }
    }
    for group in GROUPS {
        let state = machine.store.state(group);
        let kept = read(&machine.store, group);
        let own = |key: &[u8]| key.starts_with(&RESERVED_KEY_PREFIX);
        assert_eq!(state.keys, kept.keys().filter(|key| !own(key)).count() as u64);
        if let Some(job) = machine.store.begin_checkpoint() {
            machine.store.finish_checkpoint(job.run().unwrap());
        }
        assert_eq!(machine.store.scrub(group), Ok(machine.store.checkpointed(group).state_hash));
    }
}

#[test]
fn durable_entries_survive_every_crash() {
    (0..8).for_each(one_life);
}

#[test]
fn a_log_that_begins_after_the_checkpoint_is_refused() {
    let mut store = Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 1 << 20 })
        .expect("the store opens");
    let log = storage::RecoveredGroup {
        start: types::LogPosition { index: 3, term: 1 },
        ..storage::RecoveredGroup::default()
    };
    let refused = OwnLogs::default().start(&mut store, GROUPS[0], Some(log)).unwrap_err();
    assert_eq!(refused.to_string(), "the log begins after entry 3, and the checkpoint ends with 0");
}

#[test]
fn an_entry_of_another_format_is_refused() {
    let mut store = Store::open(Arc::new(MemFiles::new()), StoreOptions { cache_bytes: 1 << 20 })
        .expect("the store opens");
    // Field 1, the format, is 2.
    let entry = types::Entry { index: 1, term: 1, data: vec![0x08, 0x02].into() };
    let log = storage::RecoveredGroup { entries: vec![entry], ..storage::RecoveredGroup::default() };
    let refused = OwnLogs::default().start(&mut store, GROUPS[0], Some(log)).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "entry 1 cannot be replayed: it is of format 2, and this build reads format 1"
    );
}
