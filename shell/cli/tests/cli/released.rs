//! The data directories and backups of all releases open whole.
//!
//! `verify/process/upgrades/write_released_data.py` has written them with the released binaries. Half of a directory's
//! data is in its checkpoint, and half only in its log. `reads.toml` beside them lists the expected data.

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use reqwest::{Client, Method};
use serde::Deserialize;
use server::config::RedisDoor;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, sleep},
};
use types::versions::RELEASES;

use crate::{cluster::Cluster, ports};

/// The directories of a release whose successor was killed in the migration of the store.
const HALF_MIGRATED: [&str; 3] = ["0.5.0-to-0.6.0", "0.5.0-to-0.7.0", "0.6.0-to-0.7.0"];
/// Time for a start, or for a timer. Only a failing test reaches it.
const WAIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(20);

/// The values of the names in braces.
type Notes = BTreeMap<String, String>;

/// A row of `reads.toml`, which describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Read {
    ask: String,
    redis: Option<String>,
    body: Option<String>,
    header: Option<(String, String)>,
    status: Option<u16>,
    is: Option<String>,
    times: Option<usize>,
    has: Vec<String>,
    waits: bool,
    count: Option<u32>,
    since: u32,
    backup: u32,
}

impl Read {
    fn accepts(&self, status: u16, text: &str, notes: &Notes) -> bool {
        self.status.map_or(status < 300, |expected| status == expected)
            && self.is.as_ref().is_none_or(|part| text == fill(part, notes).repeat(self.times.unwrap_or(1)))
            && self.has.iter().all(|part| text.contains(&fill(part, notes)))
    }
}

fn fill(text: &str, notes: &Notes) -> String {
    notes.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("{{{name}}}"), value))
}

fn stored(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/tests/server/released").join(name)
}

fn unpack(from: &Path, to: &Path) {
    fs::write(to, zstd::decode_all(fs::File::open(from).unwrap()).unwrap()).unwrap();
}

/// The reads of the data that a cluster of this version has written.
fn reads(version: u32) -> Vec<Read> {
    let text = fs::read_to_string(stored("reads.toml")).unwrap();
    let mut tables: BTreeMap<String, Vec<Read>> = toml::from_str(&text).unwrap();
    tables.remove("reads").unwrap().into_iter().filter(|read| read.since <= version).collect()
}

/// A cluster of one node, with the ID of the stored directories.
struct Node {
    cluster: Cluster,
    redis: SocketAddr,
    http: Client,
}

impl Node {
    fn new() -> Node {
        let (mut cluster, [redis]) = (Cluster::new(), ports::free::<1>());
        cluster.endpoints.truncate(1);
        cluster.configure(0, |config| {
            (config.members, config.tls) = (Vec::new(), None);
            config.redis = Some(RedisDoor::with_defaults(redis.to_string()));
        });
        Node { cluster, redis, http: Client::new() }
    }

    async fn start(&mut self) {
        self.cluster.start(&[0]);
        let (url, deadline) = (format!("{}/readyz", self.cluster.endpoints[0]), Instant::now() + WAIT);
        while !self.http.get(&url).send().await.is_ok_and(|response| response.status() == 200) {
            assert!(Instant::now() < deadline, "the node does not become ready");
            sleep(PAUSE).await;
        }
    }

    async fn send(&self, read: &Read, notes: &Notes) -> (u16, String) {
        if let Some(command) = &read.redis {
            let (mut stream, mut replies) = (TcpStream::connect(self.redis).await.unwrap(), String::new());
            stream.write_all(format!("{}\r\nQUIT\r\n", fill(command, notes)).as_bytes()).await.unwrap();
            stream.read_to_string(&mut replies).await.unwrap();
            return (200, replies.trim_end_matches("+OK\r\n").to_owned());
        }
        let url = format!("{}/v1/{}", self.cluster.endpoints[0], fill(&read.ask, notes));
        let method = if read.body.is_some() { Method::PUT } else { Method::GET };
        let mut request = self.http.request(method, url).header("quorate-timeout-ms", "30000");
        if let Some((name, value)) = &read.header {
            request = request.header(name.as_str(), fill(value, notes));
        }
        if let Some(body) = &read.body {
            request = request.body(body.clone());
        }
        let response = request.send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    }

    async fn check(&self, name: &str, reads: &[Read]) {
        for round in ["saved", "logged"] {
            let key = Read { ask: format!("keyspaces/default/keys/notes/{round}"), ..Read::default() };
            let (status, text) = self.send(&key, &Notes::new()).await;
            assert_eq!(status, 200, "{name}, {round}: {text}");
            let mut notes: Notes = serde_json::from_str(&text).unwrap();
            notes.insert("round".to_owned(), round.to_owned());
            for read in reads {
                for number in 0..read.count.unwrap_or(1) {
                    notes.insert("n".to_owned(), number.to_string());
                    self.expect(name, read, &notes).await;
                }
            }
        }
    }

    async fn expect(&self, name: &str, read: &Read, notes: &Notes) {
        let deadline = Instant::now() + WAIT;
        loop {
            let (status, text) = self.send(read, notes).await;
            if read.accepts(status, &text, notes) {
                return;
            }
            assert!(read.waits && Instant::now() < deadline, "{name}: {read:?}, {notes:?}: {status} {text}");
            sleep(PAUSE).await;
        }
    }
}

/// Checks a directory as it is found, and again after the finalization and a kill.
async fn opens(name: &str) {
    let release = RELEASES.iter().find(|release| name.starts_with(release.name)).unwrap();
    let (mut node, reads) = (Node::new(), reads(release.version));
    let directory = node.cluster.path("node-0");
    fs::create_dir_all(&directory).unwrap();
    for file in fs::read_dir(stored(name)).unwrap() {
        let path = file.unwrap().path();
        unpack(&path, &directory.join(path.file_stem().unwrap()));
    }
    node.start().await;
    node.check(name, &reads).await;
    let finalize = node.http.post(format!("{}/v1/upgrade/finalize", node.cluster.endpoints[0]));
    let response = finalize.header("quorate-timeout-ms", "30000").send().await.unwrap();
    assert_eq!(response.status(), 200, "{name}");
    node.cluster.kill(&[0]).await;
    node.start().await;
    node.check(name, &reads).await;
}

#[tokio::test]
async fn the_directory_of_each_release_opens_whole() {
    for release in RELEASES {
        opens(release.name).await;
    }
}

#[tokio::test]
async fn a_directory_in_the_middle_of_a_migration_opens_whole() {
    for name in HALF_MIGRATED {
        opens(name).await;
    }
}

#[tokio::test]
async fn the_backup_of_each_release_is_restored_whole() {
    // The first release made no backups.
    for release in &RELEASES[1..] {
        let (mut node, mut reads) = (Node::new(), reads(release.version));
        reads.retain(|read| read.backup <= release.version);
        unpack(&stored(&format!("{}.qbk.zst", release.name)), &node.cluster.path("backup.qbk"));
        node.start().await;
        node.cluster.run(0, "restore backup.qbk").await;
        node.check(release.name, &reads).await;
    }
}
