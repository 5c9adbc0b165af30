//! `cargo bench -p keyspace --bench store [LOAD]...`: one replica's CPU time with the history at its limit.
//! Each load runs in a process of its own, on files in the temporary directory. Prints a table.
//!
//! Nothing is asserted about time. The limits are the defaults of a node. It needs Linux, and GNU's `find` and `dd`.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a benchmark uses real files and real time"
)]

use std::{
    env, fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process,
    sync::Arc,
};

use keyspace::{Command, Expect, KeyRange, Query, answer, apply, codec::encode_command, history};
use storage::{DiskError, File, Files, ReadRows, Store, StoreOptions};
use types::{GroupId, Limits, LogPosition};

/// The name, the groups, the keys, the length of a value, and the revisions of the history in all groups.
const LOADS: [(&str, u64, u64, usize, u64); 5] = [
    ("100k", 1, 100_000, 64, 300_000),
    ("1m", 1, 1_000_000, 64, 300_000),
    ("1kib", 1, 100_000, 1_024, 100_000),
    ("16kib", 1, 5_000, 16_384, 10_000),
    ("shards", 1_000, 200_000, 64, 200_000),
];
/// The only group of the load `1m`.
const GROUP: GroupId = GroupId(64);
/// The rounds of a measurement without the operating system's cache, and the overwrites in each round.
const ROUNDS_UNCACHED: u64 = 10;
const OVERWRITES_UNCACHED: u64 = 1_000;

fn main() {
    let names = Vec::from_iter(env::args().skip(1).filter(|argument| !argument.starts_with('-')));
    let mut loads =
        LOADS.into_iter().filter(|(name, ..)| names.is_empty() || names.iter().any(|own| own == name));
    if env::var_os("STORE_MEASURES").is_some() {
        return measure(loads.next().expect("a load"));
    }
    println!("| load | measure | figure |\n|---|---|---:|");
    for (name, ..) in loads {
        let mut child = process::Command::new(env::current_exe().expect("this program"));
        let output = child.arg(name).env("STORE_MEASURES", "1").output().expect("it starts");
        assert!(output.status.success(), "{}", output.stderr.escape_ascii());
        for line in String::from_utf8(output.stdout).expect("text").lines() {
            let (what, figure) = line.split_once(": ").expect("a figure");
            println!("| {name} | {what} | {:.2} |", figure.parse::<f64>().expect("a number"));
        }
    }
}

fn measure((name, groups, keys, value_bytes, revisions): (&str, u64, u64, usize, u64)) {
    let path = env::temp_dir().join(format!("quorate-store-{}", process::id()));
    fs::create_dir(&path).expect("a new directory");
    let open = |cache_bytes| {
        let files = Arc::new(Directory(path.clone()));
        Store::open(files, StoreOptions { cache_bytes }).expect("the store opens")
    };
    let cache_bytes = Limits::default().store_cache_bytes;
    let mut store = open(cache_bytes);
    let put_kept = |store: &mut Store, number: u64| {
        let group = GroupId(GROUP.0 + number % groups);
        run(store, group, &put(key(number), value_bytes));
        let (revision, kept) = (store.state(group).revision, revisions / groups);
        if revision > kept && revision.is_multiple_of(kept / 10) {
            run(store, group, &Command::Compact { revision: revision - kept, shard: None });
            while history::floor(store, group).expect("it can be read").has_garbage() {
                run(store, group, &Command::Reclaim { events_max: history::RECLAIM_EVENTS_MAX });
            }
        }
    };
    (0..keys)
        .chain((0..revisions).map(|number| scattered(!number) % keys))
        .for_each(|number| put_kept(&mut store, number));
    let (written_bytes, puts) = (own_figure("io", "wchar:"), revisions.max(keys * 3 / 4));
    time("overwrite", puts, |number| put_kept(&mut store, scattered(number) % keys));
    println!("bytes written: {}", (own_figure("io", "wchar:") - written_bytes) / puts);
    println!("peak memory, MiB: {}", own_figure("status", "VmHWM:") >> 10);
    println!("disk space, MiB: {}", (store.occupied_bytes() + store.run_bytes()) >> 20);
    if name == "1m" {
        measure_reads(&mut store, keys, revisions);
        checkpoint(&mut store);
        drop(store);
        // The caches hold the same share of the data as with 16 million keys.
        let (mut store, any) = (open(cache_bytes / 16), |number: u64| scattered(number << 24) % keys);
        time_uncached("get", &path, 500, |number| ask(&store, Query::Get { key: key(any(number)) }));
        time_uncached("list of 500", &path, 20, |number| ask(&store, list(key(any(!number)), 500)));
        time_uncached("overwrite", &path, OVERWRITES_UNCACHED, |number| {
            put_kept(&mut store, any(number + keys));
            if number + 1 == ROUNDS_UNCACHED * OVERWRITES_UNCACHED {
                checkpoint(&mut store);
            }
        });
    }
    fs::remove_dir_all(path).expect("the directory is this program's");
}

fn measure_reads(store: &mut Store, keys: u64, revisions: u64) {
    let any = |number| key(scattered(number << 32) % keys);
    checkpoint(store);
    time("hot get", 2_000_000, |number| ask(store, Query::Get { key: any(number % 100) }));
    time("cold get", 100_000, |number| ask(store, Query::Get { key: any(number) }));
    time("missing key", 200_000, |number| ask(store, Query::Get { key: [any(number), vec![0]].concat() }));
    time("list of 10", 10_000, |number| ask(store, list(any(number), 10)));
    time("list of 500", 1_000, |number| ask(store, list(any(number), 500)));
    let revision = store.state(GROUP).revision - revisions / 2;
    time("list at an old revision", 500, |number| {
        ask(store, Query::At { revision, query: list(any(number), 500).into() })
    });
    let item = |number: u64| format!("queue/{number:08}").into_bytes();
    let pop = |number| Command::Delete { key: item(number), expect: Expect::Anything };
    (0..60_000).for_each(|number| run(store, GROUP, &put(item(number), 64)));
    checkpoint(store);
    (0..50_000).for_each(|number| run(store, GROUP, &pop(number)));
    checkpoint(store);
    time("queue head behind 50,000 deletions", 50_000, |_| ask(store, list(item(0), 1)));
    time("pop of a busy queue", 5_000, |number| {
        ask(store, list(item(0), 1));
        run(store, GROUP, &pop(50_000 + number));
        if number % 500 == 499 {
            checkpoint(store);
        }
    });
}

/// Prints the CPU time of one call, in microseconds.
fn time(what: &str, calls: u64, call: impl FnMut(u64)) {
    let began_ns = own_figure("schedstat", "");
    (0..calls).for_each(call);
    println!("{what}, µs: {}", (own_figure("schedstat", "") - began_ns) as f64 / 1e3 / calls as f64);
}

/// Like [`time`], with the elapsed time too. Before each round of calls, the operating system's cache loses the files.
fn time_uncached(what: &str, path: &Path, calls: u64, mut call: impl FnMut(u64)) {
    let (mut cpu_ns, mut elapsed_s) = (0, 0.0);
    for round in 0..ROUNDS_UNCACHED {
        let evict = "-type f -exec dd if={} iflag=nocache count=0 status=none ;".split(' ');
        assert!(process::Command::new("find").arg(path).args(evict).status().expect("it starts").success());
        let (began_ns, began) = (own_figure("schedstat", ""), std::time::Instant::now());
        (round * calls..(round + 1) * calls).for_each(&mut call);
        elapsed_s += began.elapsed().as_secs_f64();
        cpu_ns += own_figure("schedstat", "") - began_ns;
    }
    let calls = (ROUNDS_UNCACHED * calls) as f64;
    println!("{what} from the device, µs: {}", cpu_ns as f64 / 1e3 / calls);
    println!("{what} from the device, elapsed µs: {}", elapsed_s * 1e6 / calls);
}

/// The number after a label in one of the kernel's files about this process.
fn own_figure(file: &str, label: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/self/{file}")).expect("Linux has the file");
    text.split_once(label)
        .and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok())
        .expect("a number")
}

fn scattered(number: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes())
}

fn key(number: u64) -> Vec<u8> {
    format!("key/{number:08}").into_bytes()
}

fn put(key: Vec<u8>, value_bytes: usize) -> Command {
    Command::Put { key, value: vec![b'x'; value_bytes], expect: Expect::Anything, lease: None }
}

fn list(start: Vec<u8>, limit: u32) -> Query {
    Query::Range { range: KeyRange { start, end: None }, limit, keys_only: false, descending: false }
}

fn ask(store: &Store, query: Query) {
    drop(answer(store, GROUP, &query).expect("it can be read"));
}

fn run(store: &mut Store, group: GroupId, command: &Command) {
    let position = LogPosition { index: store.state(group).applied_index + 1, term: 1 };
    apply(store, group, position, &encode_command(command)).expect("it applies");
    if store.memtable_bytes() >= Limits::default().overlay_bytes {
        checkpoint(store);
    }
}

/// Writes a checkpoint, and runs the merges that are due.
fn checkpoint(store: &mut Store) {
    if let Some(job) = store.begin_checkpoint() {
        store.finish_checkpoint(job.run().expect("there is room"));
    }
    while let Some(job) = store.begin_merge() {
        store.finish_reclaim(job.run().expect("there is room"));
    }
}

#[derive(Debug)]
struct Directory(PathBuf);

#[derive(Debug)]
struct OpenFile(fs::File);

fn failed(error: std::io::Error) -> DiskError {
    DiskError::Io(error.to_string())
}

impl Files for Directory {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        let entries = fs::read_dir(&self.0).map_err(failed)?;
        entries.map(|entry| Ok(entry.map_err(failed)?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        Ok(Arc::new(OpenFile(
            fs::File::options().read(true).write(true).open(self.0.join(name)).map_err(failed)?,
        )))
    }

    fn create(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
        fs::write(self.0.join(name), []).map_err(failed).and_then(|()| self.open(name))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        fs::rename(self.0.join(from), self.0.join(to)).map_err(failed)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        fs::remove_file(self.0.join(name)).map_err(failed)
    }

    fn free_bytes(&self) -> Result<u64, DiskError> {
        Ok(u64::MAX)
    }

    /// As in a node that may open 16,384 files.
    fn open_files_max(&self) -> usize {
        512
    }
}

impl File for OpenFile {
    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.0.metadata().map_err(failed)?.len())
    }

    fn hole_bytes(&self) -> Result<u64, DiskError> {
        let blocks = std::os::unix::fs::MetadataExt::blocks(&self.0.metadata().map_err(failed)?);
        Ok(self.len()?.saturating_sub(512 * blocks))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.0.read_exact_at(buffer, offset).map_err(failed)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.0.write_all_at(bytes, offset).map_err(failed)
    }

    fn set_len(&self, len: u64) -> Result<(), DiskError> {
        self.0.set_len(len).map_err(failed)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.0.sync_data().map_err(failed)
    }
}
