//! Flags of every command that connects to a cluster.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Command, FromArgMatches};
use quorate::{Client, Keyspace, wire::Endpoint};

use super::{Credential, DEV_ENDPOINTS, DEV_HTTP_PORT, units};
use crate::{client, failure::Failure, saved_login};

/// The keyspace of a command without `--keyspace`.
pub const KEYSPACE_DEFAULT: &str = "default";

/// The variable in which `quorate lock` passes its fence.
pub const FENCE_VARIABLE: &str = "QUORATE_FENCE";

/// The fence of the lock under which the command runs.
pub fn inherited_fence() -> Option<String> {
    let fence = std::env::var_os(FENCE_VARIABLE).filter(|fence| !fence.is_empty())?;
    Some(fence.to_string_lossy().into_owned())
}

/// Options for the connection to a cluster.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Cluster")]
pub struct Connection {
    /// HTTP addresses of the cluster's nodes, separated by commas; tried in turn
    /// [default: http://127.0.0.1:7400 and the next two ports, as `quorate dev` serves them]
    #[arg(long, env = "QUORATE_ENDPOINTS", value_delimiter = ',', value_name = "URL,URL")]
    pub endpoints: Vec<String>,
    /// Certificate of the authority that signs the nodes' certificates. An endpoint HOST:PORT then means https://
    #[arg(long, env = "QUORATE_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// Client certificate, for nodes that request one
    #[arg(long, env = "QUORATE_TLS_CERT", value_name = "FILE", requires = "tls_key", requires = "tls_ca")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, env = "QUORATE_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// The login.
    #[command(flatten)]
    pub credential: Credential,
    /// Keyspace to read and write
    #[arg(long, default_value = KEYSPACE_DEFAULT, value_name = "NAME")]
    pub keyspace: String,
    /// Give up after this many milliseconds, including retries. A write that was sent and has no response by then
    /// is reported as having an unknown outcome
    #[arg(long, default_value_t = 5_000, value_name = "MS", value_parser = units::milliseconds(1..=3_600_000))]
    pub timeout_ms: u64,
}

impl Connection {
    /// The connection that the environment describes, for a command that lacks these options.
    ///
    /// # Errors
    /// If the variables contradict each other.
    pub fn of_environment() -> Result<Connection, Failure> {
        let matches = Connection::augment_args(Command::new("quorate")).try_get_matches_from(["quorate"]);
        matches.and_then(|matches| Connection::from_arg_matches(&matches)).map_err(|_| {
            Failure::usage("the environment describes no valid connection")
                .next("set QUORATE_TLS_CERT only together with QUORATE_TLS_KEY and QUORATE_TLS_CA")
        })
    }

    /// The named endpoints, or those of `quorate dev`.
    ///
    /// # Errors
    /// If one is malformed.
    pub fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        if self.is_default() {
            return Ok((0..DEV_ENDPOINTS).map(|node| dev_endpoint(DEV_HTTP_PORT + node)).collect());
        }
        // A comma in a password splits its URL, and the error about the first part would show that part.
        let with_login = self.endpoints.iter().find(|text| text.contains('@'));
        with_login
            .into_iter()
            .chain(self.endpoints.iter().filter(|text| !text.trim().is_empty()))
            .map(|text| {
                let advice = "for example: --endpoints http://127.0.0.1:7400,http://127.0.0.1:7401";
                Endpoint::of_client(text, self.tls_ca.is_some())
                    .map_err(|error| Failure::usage(format!("{error}")).next(advice))
            })
            .collect()
    }

    /// Whether no endpoints were named.
    pub fn is_default(&self) -> bool {
        self.endpoints.iter().all(|text| text.trim().is_empty())
    }

    /// The keyspace that `--keyspace` names, for a command whose default is all keyspaces.
    pub fn named_keyspace(&self) -> Option<&str> {
        Some(self.keyspace.as_str()).filter(|name| !name.is_empty())
    }

    /// Time limit of a call.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// A client of the cluster whose requests carry only what the flags set: no session token or idempotency key of its
    /// own.
    ///
    /// # Errors
    /// If an endpoint is malformed, or a certificate cannot be used.
    pub fn client(&self) -> Result<Client, Failure> {
        self.client_within(self.timeout())
    }

    /// A client with this time limit for its calls.
    ///
    /// # Errors
    /// As for [`Connection::client`].
    pub fn client_within(&self, timeout: Duration) -> Result<Client, Failure> {
        Ok(self.session_client(timeout)?.explicit())
    }

    /// A client with this time limit that keeps a session, and gives each write an idempotency key.
    ///
    /// # Errors
    /// As for [`Connection::client`].
    pub fn session_client(&self, timeout: Duration) -> Result<Client, Failure> {
        let shown = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
        let transport = self.login().transport(self.tls_ca.as_deref(), shown)?;
        Ok(client::connect(transport, &self.endpoints()?, timeout))
    }

    /// The named credential or certificate, or else the token of `quorate login` for these endpoints.
    pub fn login(&self) -> Credential {
        if !self.credential.is_absent() || self.tls_cert.is_some() {
            return self.credential.clone();
        }
        let token_file = self.endpoints().ok().and_then(|endpoints| saved_login::find(&endpoints));
        Credential { token_file, ..Credential::default() }
    }

    /// The keyspace, whose writes carry the [inherited fence](inherited_fence).
    ///
    /// # Errors
    /// If an endpoint is malformed.
    pub fn keyspace(&self) -> Result<Keyspace, Failure> {
        self.keyspace_of(&self.client()?)
    }

    /// Like [`Connection::keyspace`], through this client.
    ///
    /// # Errors
    /// If the fence is malformed.
    pub fn keyspace_of(&self, client: &Client) -> Result<Keyspace, Failure> {
        let keyspace = client.keyspace(&self.keyspace);
        let Some(fence) = inherited_fence() else { return Ok(keyspace) };
        keyspace.fenced(&fence).map_err(|error| Failure::usage(error.detail()))
    }

    /// The keyspace, for a command with the flag `--phases`.
    ///
    /// # Errors
    /// If an endpoint is malformed.
    pub fn timed_keyspace(&self, wants_phases: bool) -> Result<Keyspace, Failure> {
        let client = self.client()?;
        self.keyspace_of(&if wants_phases { client.with_phases() } else { client })
    }
}

/// The endpoint of a local node.
pub fn dev_endpoint(port: u16) -> Endpoint {
    format!("127.0.0.1:{port}").parse().expect("an address and a port")
}
