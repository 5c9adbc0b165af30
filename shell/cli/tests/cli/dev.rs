//! `quorate dev add` and `quorate dev remove`.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::Stdio,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

/// A base below the ports of the other tests, with which the ports of five nodes are free.
fn free_base() -> u16 {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let has_ports = |base: &u16| (0..5).all(|api| (0..5).all(|node| is_free(base + 100 * api + node)));
    let first = 10_000 + (std::process::id() % 200) as u16 * 5;
    (first..11_500).step_by(5).find(has_ports).expect("free ports")
}

fn quorate(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(line.split(' ')).arg("--json").current_dir(dir).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs a command, checks its exit code, and returns the object that it prints.
async fn run(dir: &Path, code: i32, line: &str) -> Value {
    let output = quorate(dir, line).output().await.unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(if code == 0 { &output.stdout } else { &output.stderr }).unwrap()
}

fn voters(changed: &Value) -> Value {
    let nodes = changed["cluster"]["nodes"].as_array().unwrap().iter();
    nodes.filter(|node| node["membership"] == "voter").map(|node| node["node"].clone()).collect()
}

/// A running `quorate dev`.
struct Dev {
    child: Child,
    events: Lines<BufReader<ChildStdout>>,
}

impl Dev {
    fn start(dir: &Path, base: u16) -> Dev {
        let mut command = quorate(dir, &format!("dev --nodes 1 --data-dir cluster --http-port {base}"));
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        Dev { events: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    /// The nodes of the next events with this name. No node may die meanwhile.
    async fn next(&mut self, name: &str, count: usize) -> BTreeSet<u64> {
        let mut nodes = BTreeSet::new();
        while nodes.len() < count {
            let event: Value =
                serde_json::from_str(&self.events.next_line().await.unwrap().unwrap()).unwrap();
            assert_ne!(event["event"], "exited", "{event}");
            if event["event"] == name {
                nodes.insert(event["node"].as_u64().unwrap());
            }
        }
        nodes
    }

    async fn stop(mut self) {
        kill_process(Pid::from_raw(self.child.id().unwrap() as i32).unwrap(), Signal::TERM).unwrap();
        assert!(self.child.wait().await.unwrap().success());
    }
}

#[tokio::test]
async fn one_node_grows_loses_its_founder_and_comes_back_changed() {
    let (dir, base) = (tempfile::tempdir().unwrap(), free_base());
    let dir = dir.path();
    let at = |node: u16| format!("--endpoints http://127.0.0.1:{} --timeout-ms 30000", base + node);
    let absent = run(dir, 1, "dev add --data-dir cluster").await;
    assert!(absent["error"]["message"].as_str().unwrap().starts_with("no `quorate dev` runs"));

    let mut dev = Dev::start(dir, base);
    dev.next("ready", 1).await;
    run(dir, 0, &format!("put greeting hello {}", at(0))).await;
    for expected in [json!([0]), json!([0, 1, 2]), json!([0, 1, 2, 3])] {
        assert_eq!(voters(&run(dir, 0, "dev add --data-dir cluster").await), expected);
    }
    assert_eq!(voters(&run(dir, 0, "dev remove 0 --data-dir cluster").await), json!([1, 2, 3]));
    assert_eq!(dev.next("removed", 1).await, BTreeSet::from([0]));
    run(dir, 1, "dev remove 1 --data-dir cluster").await;
    run(dir, 2, "dev remove 9 --data-dir cluster").await;
    dev.stop().await;

    let mut dev = Dev::start(dir, base);
    assert_eq!(dev.next("ready", 3).await, BTreeSet::from([1, 2, 3]));
    assert_eq!(run(dir, 0, &format!("get greeting {}", at(3))).await["value"], "hello");
    dev.stop().await;
}
