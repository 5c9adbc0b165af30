//! A single `quorate server` in a process of its own, and plain requests to it.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};

const CLUSTER: &str = "000102030405060708090a0b0c0d0e0f";
const CONFIG: &str = "http = \"127.0.0.1:0\"\n[limits]\nsegment_bytes = \"8MiB\"\ndisk_free_bytes_min = 0\n";

/// Writes the configuration of a node whose data is in `dir/node`. `settings` are further keys, in one line each.
pub fn configure(dir: &Path, settings: &str) -> PathBuf {
    let (config, data_dir) = (dir.join("server.toml"), dir.join("node"));
    let text = format!("cluster = \"{CLUSTER}\"\nnode = 0\ndata_dir = {data_dir:?}\n{settings}\n{CONFIG}");
    fs::write(&config, text).expect("written");
    config
}

/// A node in its own process, which is killed when the value is dropped.
pub struct Node {
    pub child: Child,
    pub http: SocketAddr,
}

impl Node {
    /// Starts the node in a shell after the `limits` commands, and waits until the node leads.
    pub fn start(dir: &Path, limits: &str) -> Node {
        Node::start_with(&configure(dir, ""), limits)
    }

    /// Like [`Node::start`], with this configuration file.
    pub fn start_with(config: &Path, limits: &str) -> Node {
        let script = format!("{limits}; exec \"$0\" server --ready-json --config \"$1\"");
        let mut child = Command::new("sh")
            .args(["-c", &script, env!("CARGO_BIN_EXE_quorate")])
            .arg(config)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("a shell");
        let mut ready = String::new();
        let stdout = child.stdout.take().expect("a pipe");
        BufReader::new(stdout).read_line(&mut ready).expect("a line");
        let address = ready.split("http://").nth(1).and_then(|rest| rest.split('"').next());
        let http = address.unwrap_or_else(|| panic!("not ready: {ready:?}")).parse().expect("an address");
        let mut node = Node { child, http };
        let mut connection = node.connect();
        let deadline = Instant::now() + Duration::from_secs(30);
        while request(&mut connection, "GET", "/readyz", b"") != 200 {
            assert!(Instant::now() < deadline, "the node is not ready within 30 s");
            std::thread::sleep(Duration::from_millis(10));
        }
        node
    }

    pub fn connect(&mut self) -> TcpStream {
        let connection = TcpStream::connect(self.http).expect("connected");
        connection.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket option");
        connection
    }

    pub fn limit(&self, resource: Resource, current: u64) {
        let pid = Pid::from_child(&self.child);
        let limit = Rlimit { current: Some(current), maximum: None };
        prlimit(Some(pid), resource, limit).expect("a limit of our own child");
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a signal to our own child");
    }

    /// Waits for the node to end by itself. Returns its exit code and its messages.
    pub fn ended(mut self) -> (Option<i32>, String) {
        let mut said = String::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            stderr.read_to_string(&mut said).expect("text");
        }
        (self.child.wait().expect("an end").code(), said)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The node may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Sends one request on an open connection. Returns the status code, or 0 without a response.
pub fn request(connection: &mut TcpStream, method: &str, path: &str, body: &[u8]) -> u16 {
    request_with(connection, &format!("{method} {path}"), "", body)
}

/// Like [`request`], with further lines of headers.
pub fn request_with(connection: &mut TcpStream, line: &str, headers: &str, body: &[u8]) -> u16 {
    let head =
        format!("{line} HTTP/1.1\r\nhost: localhost\r\n{headers}content-length: {}\r\n\r\n", body.len());
    if connection.write_all(&[head.as_bytes(), body].concat()).is_err() {
        return 0;
    }
    let (mut answer, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let text = String::from_utf8_lossy(&answer).into_owned();
        if let Some((head, rest)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            if length.is_none_or(|length: usize| rest.len() >= length) {
                return head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
            }
        }
        match connection.read(&mut buffer) {
            Ok(count @ 1..) => answer.extend_from_slice(&buffer[..count]),
            _ => return 0,
        }
    }
}
