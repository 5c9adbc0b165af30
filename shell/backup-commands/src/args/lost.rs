//! Flags of `quorate lost-writes` and `quorate reapply`.

use std::{ffi::OsString, path::PathBuf};

use clap::Args;
use cli_support::args::{Connection, with_review_commands};

/// `quorate lost-writes`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("The same as --only")),
    after_help = with_review_commands("\
Examples:
  quorate lost-writes
  quorate lost-writes --only metrics --json
  quorate lost-writes --acknowledge write-64-3-17
  quorate lost-writes --acknowledge all
  quorate lost-writes --data-dir OLD --plan RECOVERY-PLAN-1.json

Writes with ack = leader are acknowledged before a majority has them, so a failover may lose them. \
Each lost write is listed when its old leader is back; until then, the list has a bound. Items stay \
listed until they are acknowledged. The list also names the losses of a recovery.

After a recovery or a promotion, --data-dir lists the lost keys, records, offsets and settings from the disk \
of a removed node, or from a survivor's earlier copy. The node must be stopped, and its disk is not changed. \
The list may have writes that were never acknowledged. Notes on standard error say where it is incomplete. \
With --json, each line is one write or note, and the last line has the counts. `quorate reapply` reads it."))]
pub struct LostWrites {
    /// Only writes of this keyspace
    #[arg(long, value_name = "KEYSPACE")]
    pub only: Option<String>,
    /// Remove this item from the list, or `all` that are shown
    #[arg(long, value_name = "ID|all")]
    pub acknowledge: Option<String>,
    /// Read the data directory of a stopped node from before a recovery, and ask no cluster
    #[arg(long, value_name = "DIR", requires = "plan", conflicts_with = "acknowledge")]
    pub data_dir: Option<PathBuf>,
    /// The plan of that recovery, which each survivor keeps in its data directory as RECOVERY-PLAN-N.json
    #[arg(long, value_name = "FILE", requires = "data_dir", conflicts_with = "acknowledge")]
    pub plan: Option<PathBuf>,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// `quorate reapply`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("keyspace", |keyspace| keyspace.default_value("").hide_default_value(true).help("Only writes of this keyspace")),
    after_help = "\
Examples:
  quorate lost-writes --data-dir OLD-0 --plan RECOVERY-PLAN-1.json --json > 0.jsonl   for each disk
  quorate reapply 0.jsonl 1.jsonl 2.jsonl                                             shows the plan
  quorate reapply 0.jsonl 1.jsonl 2.jsonl --yes
  quorate reapply 0.jsonl --keyspace shop --prefix order/ --stream orders --yes

A key gets its last lost value, unless it has changed since the recovery. Records are appended to their \
partitions in their old order, with new offsets. The parts of a lost transaction are written separately. \
Leave out the writes that your programs have repeated: select by the options, or remove lines from the list. \
Runs, workers and consumers repeat their lost transactions. Where a keyspace has lost their progress, only \
the writes that you select with --prefix and --stream are made.

Each write is made once, also after an interruption or with another disk's list, since the command keeps \
receipts in keys below quorate/reapplied/. Delete these keys once you need the lists no more.

Exit code 4 means that --yes has left writes out. The output names each of them, with its reason."
)]
pub struct Reapply {
    /// The output of `quorate lost-writes --data-dir DIR --plan FILE --json` for each disk; `-` is standard input
    #[arg(required = true, value_name = "LIST")]
    pub lists: Vec<PathBuf>,
    /// Select the keys with this prefix; repeat for each. Without --prefix and --stream, all writes are selected
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Vec<OsString>,
    /// Select the records of this stream; repeat for each
    #[arg(long, value_name = "NAME")]
    pub stream: Vec<String>,
    /// Also write what the recovery may have kept, the old nodes may never have committed, or a program may repeat
    #[arg(long)]
    pub include_doubtful: bool,
    /// Keyspace for the receipts of Paxos keyspaces and of typed values. Other keyspaces keep their own receipts
    #[arg(long, value_name = "KEYSPACE", default_value = "default")]
    pub receipts_in: String,
    /// Write. Without this option, the command only shows its plan
    #[arg(long)]
    pub yes: bool,
    /// Connection to the cluster.
    #[command(flatten)]
    pub connection: Connection,
}
