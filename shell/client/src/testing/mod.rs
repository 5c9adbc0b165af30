//! A throw-away node for the tests of your program.
//!
//! ```no_run
//! # async fn test() -> Result<(), quorate::Error> {
//! let server = quorate::testing::Server::start()?;
//! let shop = server.keyspace().await?;
//! shop.put("stock/pen", "3").await?;
//! # Ok(()) }
//! ```

mod jobs;

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::{self, BufRead, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

pub use jobs::Workers;
use serde_json::Value;

use crate::{Applied, Client, Code, Error, Keyspace};

const START_MAX: Duration = Duration::from_secs(30);
const LOG_FILE: &str = "node.log";

/// One node on a free port of this machine. Dropping it stops the node, and removes its data. The node also stops if
/// this process dies.
#[derive(Debug)]
pub struct Server {
    directory: PathBuf,
    process: Option<Child>,
    endpoint: String,
}

impl Server {
    /// Starts the program that `QUORATE_BINARY` names, or else `quorate`, and blocks until the node is ready.
    ///
    /// # Errors
    /// If the node does not start. The error has its log.
    pub fn start() -> Result<Server, Error> {
        let named = env::var_os("QUORATE_BINARY").filter(|binary| !binary.is_empty());
        Server::start_binary(named.unwrap_or_else(|| "quorate".into()))
    }

    /// Like [`Server::start`], with this program.
    ///
    /// # Errors
    /// If the node does not start.
    pub fn start_binary(binary: impl AsRef<OsStr>) -> Result<Server, Error> {
        let failed = |reason: String| {
            let detail = format!("{} did not start a node: {reason}", binary.as_ref().display());
            let next_step = "install quorate, or name its path in QUORATE_BINARY";
            Error::new(Code::Unavailable, Applied::NotApplied, detail.trim_end(), next_step)
        };
        let id = unique_name().map_err(failed)?;
        let directory = env::temp_dir().join(format!("quorate-test-{id}"));
        fs::create_dir(&directory).map_err(|error| failed(error.to_string()))?;
        let mut server = Server { directory, process: None, endpoint: String::new() };
        if let Err(error) = server.launch(binary.as_ref(), &id) {
            let log = fs::read_to_string(server.directory.join(LOG_FILE)).unwrap_or_default();
            return Err(failed(format!("{error}\n{log}")));
        }
        Ok(server)
    }

    fn launch(&mut self, binary: &OsStr, cluster_id: &str) -> io::Result<()> {
        let mut command = Command::new(binary);
        // The node must not export its spans to the collector of the program's environment.
        for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"OTEL_")) {
            command.env_remove(name);
        }
        let process = command
            .args(["server", "--cluster-id", cluster_id, "--http", "127.0.0.1:0", "--log", "warn"])
            .args(["--ready-json", "--exit-on-stdin-close", "--data-dir"])
            .arg(self.directory.join("data"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(self.directory.join(LOG_FILE))?)
            .spawn()?;
        let output = self.process.insert(process).stdout.take().expect("the output is a pipe");
        let (sender, first_line) = mpsc::channel();
        thread::spawn(move || sender.send(BufReader::new(output).lines().next()));
        let not_ready = || io::Error::other("it did not become ready");
        let line = first_line.recv_timeout(START_MAX).ok().flatten().ok_or_else(not_ready)??;
        let ready: Value = serde_json::from_str(&line)?;
        self.endpoint = ready["http"].as_str().ok_or_else(not_ready)?.to_owned();
        Ok(())
    }

    /// The address of the node's HTTP API.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Creates an empty keyspace, with a client of its own.
    ///
    /// # Errors
    /// If the node has stopped, or already has 256 keyspaces.
    pub async fn keyspace(&self) -> Result<Keyspace, Error> {
        self.keyspace_with([("shards", 1)]).await
    }

    /// Like [`Server::keyspace`], with a contract as for [`Client::create_keyspace`].
    ///
    /// # Errors
    /// Also if the contract is invalid.
    pub async fn keyspace_with<K: Into<String>, V: Into<Value>>(
        &self,
        contract: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Keyspace, Error> {
        let name = unique_name().map_err(|reason| Error::invalid(reason, "check the operating system"))?;
        let (client, name) = (Client::new([&self.endpoint])?, format!("test-{name}"));
        client.create_keyspace(&name, contract).await?;
        Ok(client.keyspace(&name))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Nobody could act on a failure here.
        if let Some(process) = &mut self.process {
            drop(process.kill().and_then(|()| process.wait()));
        }
        drop(fs::remove_dir_all(&self.directory));
    }
}

/// 32 random hexadecimal digits, which no test's seed repeats.
fn unique_name() -> Result<String, String> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| error.to_string())?;
    Ok(format!("{:032x}", u128::from_be_bytes(random)))
}
