//! Flags of `migrate`, `import` and `export`.

use std::{ffi::OsString, path::PathBuf};

use clap::Args;
use cli_support::args::{Connection, DEV_ENDPOINTS, DEV_HTTP_PORT, ETCD_PORT_OFFSET, units};

use crate::{etcd_client::Access, from_redis::args::RedisSides, undo::stored::StoredUndoAction};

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
  quorate migrate --from-etcd 10.0.0.1:2379 --cut-over        copies once, if etcd has no writers
  quorate migrate --from-etcd 10.0.0.1:2379 --until-idle-s 30 cuts over after 30 s without a change
  quorate migrate --from-etcd 10.0.0.1:2379 --resume          continues after an interruption
  quorate migrate --from-etcd 10.0.0.1:2379 --from-etcd-cacert ca.pem \\
    --from-etcd-cert me.pem --from-etcd-key me.key            with TLS and client certificates
  quorate migrate --from-redis 10.0.0.1:6379 --to-redis 10.0.1.1:6379
                                                              copies all databases of Redis
  quorate migrate --from-redis 10.0.0.1:6379/0 --to-redis 10.0.1.1:6379/2
                                                              copies database 0 into database 2

From etcd: copies every key and lease, then every change as it happens. The cut-over makes the copy equal to etcd's \
keys at one revision, and compares a hash of both. Stop etcd's writers first: a later write fails the command. \
Revisions continue above etcd's: see docs/operating/migrate-from-etcd.md.

From Redis: copies the keys that differ, then compares both sides. Stop the writers, and repeat it with --resume. \
See docs/operating/migrate-from-redis.md.")]
pub struct Migrate {
    /// Client addresses of etcd, HOST:PORT, separated by commas; the first that responds is used
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "HOST:PORT,HOST:PORT",
        required_unless_present = "from_redis"
    )]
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
    /// Write even if there are keys already: different keys are replaced, and copies whose original is gone are deleted
    #[arg(long)]
    pub resume: bool,
    /// Delete all keys that the source lacks, even if the migration has not copied them. Implies --trust-source
    #[arg(long, requires = "resume")]
    pub delete_surplus: bool,
    /// Delete and replace copies even if the source has lost writes, as after a restart without its files
    #[arg(long, requires = "resume")]
    pub trust_source: bool,
    /// Exit with code 0 although a warning names data that the copy may lack, such as the keys of etcd's v2 API
    #[arg(long)]
    pub partial: bool,
    /// Instead of migrating, fetch or delete the old values that runs without a writable directory left in the cluster
    #[arg(long, value_name = "ACTION")]
    pub stored_undo: Option<StoredUndoAction>,
    /// Cut over as soon as everything is copied, without following changes
    #[arg(long, conflicts_with = "until_idle_s")]
    pub cut_over: bool,
    /// Cut over once etcd has had no changes for this many seconds, instead of at Ctrl-C or SIGTERM
    #[arg(long, value_name = "S", value_parser = units::seconds(1..=86_400))]
    pub until_idle_s: Option<u64>,
    /// Connection to the target.
    #[command(flatten)]
    pub to: EtcdConnection,
    /// Connections for a migration from Redis.
    #[command(flatten)]
    pub redis: RedisSides,
}

impl Migrate {
    /// Whether the user accepts a source that has lost writes.
    pub(crate) fn trusts_source(&self) -> bool {
        self.trust_source || self.delete_surplus
    }

    /// User and TLS files for etcd.
    pub fn source_access(&self) -> Access<'_> {
        Access {
            user: self.from_etcd_user.as_deref(),
            authority: self.from_etcd_cacert.as_deref(),
            identity: self.from_etcd_cert.as_deref().zip(self.from_etcd_key.as_deref()),
        }
    }
}

/// `quorate import`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate import /usr/share/doc --prefix doc/
  quorate import ./site --retry-for-s 300

Regular files with any bytes and any names, symbolic links (as links) and empty directories. Files \
larger than 1.5 MiB are split over several keys. Other files are listed as not imported; the exit code is then 1. \
The import waits for failed nodes. If it gives up, run it again: it replaces existing files. \
Files in the store that are not in DIR are kept. docs/reference/files-as-keys.md describes the layout.")]
pub struct Import {
    /// The directory
    pub dir: PathBuf,
    /// Put this before every path; end it with a slash for a directory
    #[arg(long, value_name = "PREFIX", default_value = "")]
    pub prefix: OsString,
    /// Number of files written concurrently
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    pub concurrency: u16,
    /// Give up when a write is not acknowledged within this many seconds
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = units::seconds(units::ANY))]
    pub retry_for_s: u64,
    /// Write only while the lock NAME is held with this fencing token, otherwise fail with FENCED
    #[arg(long, value_name = "NAME:TOKEN", env = "QUORATE_FENCE", value_parser = cli_support::args::fence)]
    pub fence: Option<String>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate export`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  quorate export ./restored --prefix doc/
  quorate export --etcd-snapshot snapshot.db       a file for `etcdutl snapshot restore`

Nothing is written outside DIR. Keys that are not paths in it, such as `/x`, `a//b` or `../x`, are written to \
DIR/.quorate-keys, and an import restores them from there. A split file is exported completely or not at all. \
For backups, use `quorate backup`.")]
pub struct Export {
    /// The directory; created if it does not exist
    #[arg(required_unless_present = "etcd_snapshot")]
    pub dir: Option<PathBuf>,
    /// Write this file instead of a directory: a snapshot of the whole keyspace at one revision, with its leases,
    /// from which etcd can be restored. It is read from the nodes' etcd API, which must match --endpoints and
    /// --keyspace if they are given
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "prefix", "force"])]
    pub etcd_snapshot: Option<PathBuf>,
    /// Connection to the etcd API, for --etcd-snapshot.
    #[command(flatten)]
    pub etcd: EtcdConnection,
    /// Only keys with this prefix, which is removed from the paths
    #[arg(long, value_name = "PREFIX", default_value = "")]
    pub prefix: OsString,
    /// Also export the keys that have an expiry or a lease. Their files have neither, so an import keeps them forever
    #[arg(long, conflicts_with = "etcd_snapshot")]
    pub drop_expiries: bool,
    /// Write into a directory that is not empty, and replace files with the same names
    #[arg(long)]
    pub force: bool,
    /// Let other users of the machine read the files: leave the mode of an existing directory as it is
    #[arg(long, conflicts_with = "etcd_snapshot")]
    pub shared: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
