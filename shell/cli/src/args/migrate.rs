//! Flags of the commands that use etcd's API.

use std::{ffi::OsString, path::PathBuf};

use clap::Args;

use super::{DEV_HTTP_PORT, ETCD_PORT_OFFSET, units};
use crate::client::etcd::Access;

/// Number of endpoints that are tried if none are named: those of `quorate dev`.
const DEV_ENDPOINTS: u16 = 3;

/// Connection to the cluster's etcd API.
#[derive(Clone, Debug, Args)]
pub struct EtcdConnection {
    /// Addresses of the nodes' etcd APIs, HOST:PORT, separated by commas; the first that responds is used [default:
    /// 127.0.0.1:7600 and the next two ports, as in `quorate dev`]
    #[arg(long, env = "QUORATE_ETCD_ENDPOINTS", value_delimiter = ',', value_name = "HOST:PORT,HOST:PORT")]
    pub etcd_endpoints: Vec<String>,
    /// User and password for the etcd API, if it has users
    #[arg(long, env = "QUORATE_ETCD_USER", hide_env_values = true, value_name = "NAME:PASSWORD")]
    pub etcd_user: Option<String>,
    /// Use TLS for the etcd API: certificate of the cluster's authority, PEM
    #[arg(long, env = "QUORATE_ETCD_CACERT", value_name = "FILE")]
    pub etcd_cacert: Option<PathBuf>,
    /// Client certificate for the etcd API, PEM
    #[arg(long, env = "QUORATE_ETCD_CERT", value_name = "FILE", requires_all = ["etcd_cacert", "etcd_key"])]
    pub etcd_cert: Option<PathBuf>,
    /// Private key of the client certificate, PEM
    #[arg(long, env = "QUORATE_ETCD_KEY", value_name = "FILE", requires = "etcd_cert")]
    pub etcd_key: Option<PathBuf>,
}

impl EtcdConnection {
    /// User and TLS files.
    pub fn access(&self) -> Access<'_> {
        Access {
            user: self.etcd_user.as_deref(),
            authority: self.etcd_cacert.as_deref(),
            identity: self.etcd_cert.as_deref().zip(self.etcd_key.as_deref()),
        }
    }

    /// Whether no endpoints were named.
    pub fn is_default(&self) -> bool {
        self.etcd_endpoints.iter().all(|text| text.trim().is_empty())
    }

    /// The named endpoints, or those of `quorate dev`.
    pub fn endpoints(&self) -> Vec<String> {
        if !self.is_default() {
            return self.etcd_endpoints.iter().filter(|text| !text.trim().is_empty()).cloned().collect();
        }
        let first = DEV_HTTP_PORT + ETCD_PORT_OFFSET;
        (first..first + DEV_ENDPOINTS).map(|port| format!("127.0.0.1:{port}")).collect()
    }
}

/// `quorate migrate`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate migrate --from-etcd 10.0.0.1:2379,10.0.0.2:2379     follows until Ctrl-C, then cuts over
  quorate migrate --from-etcd 10.0.0.1:2379 --cut-over        copies once, for an etcd without writers
  quorate migrate --from-etcd 10.0.0.1:2379 --until-idle-s 30 cuts over after 30 s without a change
  quorate migrate --from-etcd 10.0.0.1:2379 --resume          continues after an interruption
  quorate migrate --from-etcd 10.0.0.1:2379 --from-etcd-cacert ca.pem --from-etcd-cert me.pem --from-etcd-key me.key
                                                              an etcd with TLS and client certificates

Copies every key and lease, then every change as it happens. The cut-over makes the copy equal to etcd's keys at
one revision, and compares a hash of both. Later writes to etcd are not copied, so stop its writers first.
Revisions are not preserved: see docs/operating/migrate-from-etcd.md.")]
pub struct Migrate {
    /// Client addresses of etcd, HOST:PORT, separated by commas; the first that responds is used
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,HOST:PORT", required = true)]
    pub from_etcd: Vec<String>,
    /// User and password for etcd, if it has users
    #[arg(long, env = "QUORATE_FROM_ETCD_USER", hide_env_values = true, value_name = "NAME:PASSWORD")]
    pub from_etcd_user: Option<String>,
    /// Use TLS for etcd: certificate of its authority, PEM
    #[arg(long, env = "QUORATE_FROM_ETCD_CACERT", value_name = "FILE")]
    pub from_etcd_cacert: Option<PathBuf>,
    /// Client certificate for etcd, PEM
    #[arg(long, env = "QUORATE_FROM_ETCD_CERT", value_name = "FILE", requires_all = ["from_etcd_cacert", "from_etcd_key"])]
    pub from_etcd_cert: Option<PathBuf>,
    /// Private key of the client certificate, PEM
    #[arg(long, env = "QUORATE_FROM_ETCD_KEY", value_name = "FILE", requires = "from_etcd_cert")]
    pub from_etcd_key: Option<PathBuf>,
    /// Only keys with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "")]
    pub prefix: OsString,
    /// Write even if there are keys already: keys that etcd does not have are deleted, and different ones are
    /// replaced
    #[arg(long)]
    pub resume: bool,
    /// Cut over as soon as everything is copied, without following changes
    #[arg(long, conflicts_with = "until_idle_s")]
    pub cut_over: bool,
    /// Cut over once etcd has had no changes for this many seconds, instead of at Ctrl-C or SIGTERM
    #[arg(long, value_name = "S", value_parser = units::seconds(1..=86_400))]
    pub until_idle_s: Option<u64>,
    /// Connection to the target.
    #[command(flatten)]
    pub to: EtcdConnection,
}

impl Migrate {
    /// User and TLS files for etcd.
    pub fn source_access(&self) -> Access<'_> {
        Access {
            user: self.from_etcd_user.as_deref(),
            authority: self.from_etcd_cacert.as_deref(),
            identity: self.from_etcd_cert.as_deref().zip(self.from_etcd_key.as_deref()),
        }
    }
}
