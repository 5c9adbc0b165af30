//! Three nodes that can be killed and started again, and commands that use them.

use std::{fs, path::PathBuf, process::Stdio, time::Duration};

use serde_json::Value;
use server::{
    ServerConfig,
    config::{Member, TlsFiles},
    tls::CertificateAuthority,
};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use types::{ClusterId, NodeId};

use crate::ports;

/// A cluster whose nodes are killed when it is dropped.
pub struct Cluster {
    pub endpoints: Vec<String>,
    nodes: [Option<Child>; 3],
    directory: TempDir,
}

impl Cluster {
    /// Configures the nodes, and starts none.
    pub fn new() -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let authority = CertificateAuthority::open_or_create(&directory.path().join("ca")).unwrap();
        let id: ClusterId = "00112233445566778899aabbccddeeff".parse().unwrap();
        let members: Vec<Member> = (ports::free::<3>().into_iter().zip(0..))
            .map(|(peer, node)| Member {
                node,
                peer: Some(peer.to_string()),
                http: None,
                etcd: None,
                kafka: None,
                zone: None,
            })
            .collect();
        let mut endpoints = Vec::new();
        for (http, node) in ports::free::<3>().into_iter().zip(0..) {
            let mut config = ServerConfig::single(id, directory.path().join(format!("node-{node}")));
            let files = authority.issue(id, NodeId(node)).unwrap();
            (config.node, config.members, config.http) = (node, members.clone(), http.to_string());
            config.tls =
                Some(TlsFiles { authority: files.authority, certificate: files.certificate, key: files.key });
            config.limits.segment_bytes = Some(8 * 1024 * 1024);
            config.limits.disk_free_bytes_min = Some(0);
            fs::write(directory.path().join(format!("{node}.toml")), toml::to_string(&config).unwrap())
                .unwrap();
            endpoints.push(format!("http://{http}"));
        }
        Cluster { endpoints, nodes: Default::default(), directory }
    }

    /// Changes the configuration of a node that is not started yet.
    pub fn configure(&self, node: usize, change: impl FnOnce(&mut ServerConfig)) {
        let path = self.path(&format!("{node}.toml"));
        let mut config = ServerConfig::from_file(&path).unwrap();
        change(&mut config);
        fs::write(path, toml::to_string(&config).unwrap()).unwrap();
    }

    /// Starts a cluster that consists of node 0 and has this ID. Returns it with the address of its etcd API.
    pub fn single(id: u8) -> (Cluster, String) {
        Cluster::single_with(id, |_| {})
    }

    /// Like [`Cluster::single`], with other settings.
    pub fn single_with(id: u8, change: impl FnOnce(&mut ServerConfig)) -> (Cluster, String) {
        let (mut cluster, [etcd]) = (Cluster::new(), ports::free::<1>());
        cluster.endpoints.truncate(1);
        cluster.configure(0, |config| {
            (config.members, config.tls) = (Vec::new(), None);
            (config.cluster, config.etcd) = (ClusterId([id; 16]).to_string(), Some(etcd.to_string()));
            change(config);
        });
        cluster.start(&[0]);
        (cluster, etcd.to_string())
    }

    pub fn start(&mut self, nodes: &[usize]) {
        for node in nodes {
            let log = fs::File::create(self.directory.path().join(format!("{node}.log"))).unwrap();
            let mut server = self.binary(&format!("server --config {node}.toml"));
            self.nodes[*node] = Some(server.stdout(Stdio::null()).stderr(log).spawn().unwrap());
        }
    }

    pub async fn kill(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.nodes[*node].take().unwrap().kill().await.unwrap();
        }
    }

    /// Writes a file into the directory in which commands run.
    pub fn write(&self, name: &str, content: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    /// The path of a file in the directory in which commands run.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a command, checks its exit code, and returns its standard output followed by its standard error.
    pub async fn run(&self, code: i32, line: &str) -> String {
        let (ended, text) = self.output(line).await;
        assert_eq!(ended, Some(code), "{line}: {text}");
        text
    }

    /// Runs a command with `--json`, and returns the first object that it prints.
    pub async fn json(&self, code: i32, line: &str) -> Value {
        serde_json::from_str(self.run(code, &format!("{line} --json")).await.lines().next().unwrap()).unwrap()
    }

    /// Repeats a command until it prints `wanted`. The test's own time limit ends it otherwise.
    pub async fn until(&self, line: &str, wanted: &str) {
        while !self.output(line).await.1.contains(wanted) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Runs a command, and returns its exit code and its output.
    pub async fn output(&self, line: &str) -> (Option<i32>, String) {
        let mut command = self.binary(line);
        if !line.contains("--timeout-ms") {
            command.args(["--timeout-ms", "30000"]);
        }
        let output = command.env("QUORATE_ENDPOINTS", self.endpoints.join(",")).output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("$ quorate {}\n{text}", line.escape_debug());
        (output.status.code(), text)
    }

    /// A command that is not started yet.
    pub fn binary(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command
            .args(line.split(' '))
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }
}

/// Prints the nodes' logs, which the test harness shows after a failure.
impl Drop for Cluster {
    fn drop(&mut self) {
        for node in 0..self.nodes.len() {
            let log = fs::read_to_string(self.directory.path().join(format!("{node}.log")));
            println!("log of node {node} since its last start:\n{}", log.unwrap_or_default());
        }
    }
}
