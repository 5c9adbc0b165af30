//! Version of the cluster: it decides which formats the nodes may write ([`types::versions`]).
//!
//! Guarantee G-VERSION: nothing is written in a format that the cluster's version does not allow. The version is never
//! lowered, and only raised to one that every member knows.
//!
//! The meta group has the version in a row. A release stops with [`Fatal::ClusterVersion`] where that version is above
//! its own. A lower version counts as [`versions::FLOOR`]. A node records the floor at once, so that the nodes of release
//! 0.7.0 agree, and no earlier release can return.
//!
//! Once a second every node sends its peers its release, and the newest version that it knows. Once all members have
//! run a newer version for [`NodeConfig::finalize_after_s`], the meta group's leader raises the cluster's version. The
//! leader measures this time itself and records it periodically, so that neither a change of leaders nor a change of
//! the clock matters. The measurement restarts when a member reports an older version. Two rows hold the time and
//! whether an operator holds the upgrade. They are facts ([`crate::catalog::facts`]).

use std::collections::BTreeMap;

use keyspace::Command;
use prost::Message;
use serde::Serialize;
use storage::{ReadRows, Row, Store};
use types::{ErrorCode, GroupId, NodeId, Now, Problem, Role, Topology, versions};
use wire::message::NodeHeartbeat;

use super::{Catalog, facts, records};
use crate::{
    api::{Fatal, NodeConfig, Op, Request},
    directory::META_NAME,
    raft::RaftGroups,
    request::{Origin, Submission},
};

pub use crate::api::catalog::UpgradeOp;

/// This node's release.
const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// Longest name of a release that is kept, in bytes.
const RELEASE_BYTES_MAX: usize = 64;
/// Age up to which a member's report counts, in milliseconds.
const REPORTED_WITHIN_MS: u64 = 10_000;
/// Interval of checks for a pending upgrade, in milliseconds.
const LOOK_EVERY_MS: u64 = 1_000;
/// Number of times that the elapsed time is recorded during the wait for finalization.
const RECORDS: u64 = 144;
/// Timeout of this node's own changes to the meta group, in milliseconds.
const CHANGE_TIMEOUT_MS: u64 = 3_000;
/// Name of the fact with the version at which the upgrade is held.
const HELD: &str = "upgrade/held";
/// Name of the fact that records how long all members have run a version.
const RAN: &str = "upgrade/ran";

/// The cluster's version, and the members' releases as far as they are known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UpgradeStatus {
    /// Formats up to this version are written.
    pub cluster_version: u32,
    /// The newest version that this node knows. An upgrade is pending while it is above the cluster's.
    pub newest_version: u32,
    /// Whether an operator holds the pending upgrade.
    pub held: bool,
    /// Seconds until the pending upgrade finalizes by itself, if all members keep running it. `None`: no upgrade is
    /// pending, it is held, or a member reported an older version.
    pub finalizes_in_s: Option<u64>,
    /// All members, by number.
    pub members: Vec<MemberRelease>,
}

/// A member's release as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberRelease {
    /// The member.
    pub node: NodeId,
    /// The newest cluster version that it knows; `None` while it has not reported since this node started.
    pub newest_version: Option<u32>,
    /// Release of the node; `None` if it has not reported one.
    pub release: Option<String>,
    /// Milliseconds since its last report.
    pub silent_ms: Option<u64>,
}

/// Stored value of the facts `HELD` and `RAN`. Fields are only ever added.
#[derive(Clone, Copy, PartialEq, Message)]
struct Record {
    /// The cluster version that the fact refers to.
    #[prost(uint32, tag = "1")]
    version: u32,
    #[prost(uint64, tag = "2")]
    ran_s: u64,
}

#[derive(Debug)]
struct Report {
    newest_version: u32,
    release: String,
    heard_ms: u64,
    /// The connection ended after the report, so the member may return with another release.
    is_down: bool,
}

/// The cluster's version, and how far the next upgrade is.
#[derive(Debug)]
pub(super) struct Upgrade {
    /// The version in this node's replica of the meta group, or the floor.
    version: u32,
    /// Whether the meta group has rows, but has not recorded the floor.
    is_below_floor: bool,
    /// Revision of the version's row; 0 if there is none.
    version_revision: u64,
    held: Record,
    ran: Record,
    /// Revision of the fact that `ran` was read from; 0 if there is none.
    ran_revision: u64,
    reports: BTreeMap<NodeId, Report>,
    looked_ms: u64,
    /// Time for which all members have run the newest version, and that is not recorded in `ran` yet.
    counted_ms: u64,
    /// A change is on its way to the meta group.
    changing: bool,
}

impl Default for Upgrade {
    fn default() -> Upgrade {
        Upgrade {
            version: versions::FLOOR,
            is_below_floor: false,
            version_revision: 0,
            held: Record::default(),
            ran: Record::default(),
            ran_revision: 0,
            reports: BTreeMap::new(),
            looked_ms: 0,
            counted_ms: 0,
            changing: false,
        }
    }
}

impl Catalog {
    /// Formats up to this version may be written.
    pub fn cluster_version(&self) -> u32 {
        self.upgrade.version
    }

    /// Records the release in a peer's heartbeat.
    pub fn on_heartbeat(&mut self, now: Now, from: NodeId, heartbeat: &NodeHeartbeat) {
        self.on_release(now, from, heartbeat.newest_version, &heartbeat.release);
    }

    /// Records the release that a peer runs now.
    pub fn on_release(&mut self, now: Now, from: NodeId, newest_version: u32, release: &str) {
        let release = if release.len() <= RELEASE_BYTES_MAX { release.to_owned() } else { String::new() };
        self.upgrade
            .reports
            .insert(from, Report { newest_version, release, heard_ms: now.mono_ms, is_down: false });
    }

    /// Notes that a peer is disconnected. No upgrade is finalized until the peer reports its release again.
    pub fn on_peer_down(&mut self, peer: NodeId) {
        if let Some(report) = self.upgrade.reports.get_mut(&peer) {
            report.is_down = true;
        }
    }

    /// Follows the cluster's version in the meta group.
    pub(crate) fn follow_version(&mut self, config: &NodeConfig, store: &Store) -> Result<(), Fatal> {
        let row = store.get(GroupId::META, &records::version_key())?;
        let recorded = records::recorded_version(row.as_ref());
        let found = recorded.map_err(|reason| Fatal::Recover { group: GroupId::META, reason })?;
        let newest = config.newest_version;
        if found > newest {
            return Err(Fatal::ClusterVersion { found, newest });
        }
        let held = store.get(GroupId::META, &facts::key(HELD))?;
        let ran = store.get(GroupId::META, &facts::key(RAN))?;
        self.upgrade.version = found.max(versions::FLOOR);
        self.upgrade.is_below_floor = found < versions::FLOOR && store.state(GroupId::META).revision > 0;
        self.upgrade.version_revision = revision_of(row.as_ref());
        self.upgrade.held = read(held.as_ref());
        self.upgrade.ran = read(ran.as_ref());
        self.upgrade.ran_revision = revision_of(ran.as_ref());
        Ok(())
    }

    /// Records the newest version as the first change in a new cluster's meta group, if this node is its first leader.
    /// Returns false if it could not do so yet. Nothing else may be recorded until then.
    pub(crate) fn record_first_version(
        &self,
        config: &NodeConfig,
        store: &Store,
        raft: &mut RaftGroups,
    ) -> bool {
        let newest = config.newest_version;
        let older = self.upgrade.reports.values().any(|report| report.newest_version < newest);
        if older || store.state(GroupId::META).revision > 0 {
            return true;
        }
        let meta = raft.meta().raft();
        if meta.role() != Role::Leader {
            return true;
        }
        let last = meta.last_index();
        // The empty entry that opens the term cannot be read before the group's next turn.
        let is_empty = |index| meta.entry(index).map_or(index == last, |entry| entry.data.is_empty());
        if !(1..=last).all(is_empty) {
            return true;
        }
        raft.propose_own(GroupId::META, &records::raise_version(newest, 0))
    }

    /// Status of the cluster's version and its members.
    pub(crate) fn upgrade_status(&self, now: Now, config: &NodeConfig, topology: &Topology) -> UpgradeStatus {
        let Upgrade { version, held, ran, reports, counted_ms, .. } = &self.upgrade;
        let newest = config.newest_version;
        let member = |node: &NodeId| {
            if *node == config.node {
                let release = Some(RELEASE.to_owned());
                return MemberRelease {
                    node: *node,
                    newest_version: Some(newest),
                    release,
                    silent_ms: Some(0),
                };
            }
            let report = reports.get(node);
            let release = report.map(|report| report.release.clone()).filter(|release| !release.is_empty());
            MemberRelease {
                node: *node,
                newest_version: report.map(|report| report.newest_version),
                release,
                silent_ms: report.map(|report| now.mono_ms.saturating_sub(report.heard_ms)),
            }
        };
        let held = held.version == newest && *version < newest;
        let recorded_s = if ran.version == newest { ran.ran_s } else { 0 };
        let ran_s = recorded_s + counted_ms / 1_000;
        let pending = *version < newest && !held && !self.runs_older(config, topology);
        UpgradeStatus {
            cluster_version: *version,
            newest_version: newest,
            held,
            finalizes_in_s: pending.then(|| config.finalize_after_s.saturating_sub(ran_s)),
            members: topology.nodes.keys().map(member).collect(),
        }
    }

    /// Whether any member last reported an older version than the newest that this node knows.
    fn runs_older(&self, config: &NodeConfig, topology: &Topology) -> bool {
        types::planted!(if config.has_bug(types::Planted::FinalizedUnasked) {
            return false;
        });
        let newest = config.newest_version;
        let report = |node: &NodeId| self.upgrade.reports.get(node);
        topology.nodes.keys().filter_map(report).any(|report| report.newest_version < newest)
    }

    /// Why the cluster's version cannot be raised to this one now.
    fn refuse_version(
        &self,
        now: Now,
        config: &NodeConfig,
        topology: &Topology,
        version: u32,
    ) -> Option<Problem> {
        types::planted!(if config.has_bug(types::Planted::FinalizedUnasked) {
            return None;
        });
        let refused = |message: String, next_step: &str| {
            Some(Problem::not_applied(ErrorCode::UnsupportedVersion, message, next_step))
        };
        if version > config.newest_version {
            let message = format!("this node supports cluster versions up to {}", config.newest_version);
            return refused(message, "upgrade every node first: quorate upgrade status shows them");
        }
        for node in topology.peers_of(config.node) {
            let report = self.upgrade.reports.get(&node);
            if let Some(Report { newest_version, .. }) =
                report.filter(|report| report.newest_version < version)
            {
                let message = format!(
                    "node {node} supports cluster versions up to {newest_version}, and cannot run with version {version}"
                );
                return refused(message, "upgrade that node first: quorate upgrade status shows every node");
            }
            if report
                .is_none_or(|report| report.is_down || now.mono_ms > report.heard_ms + REPORTED_WITHIN_MS)
            {
                let message =
                    format!("node {node} is disconnected, or has not reported its release in the last 10 s");
                let next_step = "start that node, then finalize again: all members must run; a node whose disk is \
                                 lost counts once it runs on a new, empty data directory";
                return refused(message, next_step);
            }
        }
        None
    }

    /// Whether a change to the meta group raises the cluster's version, and if so, why it cannot be done now.
    pub(super) fn refuse_raise(
        &self,
        now: Now,
        config: &NodeConfig,
        topology: &Topology,
        command: &Command,
    ) -> Option<Option<Problem>> {
        let version = records::raises_version(command)?;
        Some(match version {
            // No member that lacks the floor is connected, and none must be waited for.
            Ok(versions::FLOOR) if self.upgrade.is_below_floor => None,
            Ok(version) if version > self.upgrade.version => {
                self.refuse_version(now, config, topology, version)
            }
            _ => Some(Problem::not_applied(
                ErrorCode::InvalidArgument,
                format!("the cluster's version is {}, and cannot be lowered", self.upgrade.version),
                "check the pending upgrade with quorate upgrade status",
            )),
        })
    }

    /// Counts for how long all members have run a pending upgrade. Returns the request that records this time, or that
    /// finalizes the upgrade, or that records the floor.
    pub fn tick_upgrade(
        &mut self,
        now: Now,
        config: &NodeConfig,
        topology: &Topology,
        raft: &RaftGroups,
    ) -> Option<Submission> {
        let newest = config.newest_version;
        let has_work = self.upgrade.version < newest || self.upgrade.is_below_floor;
        if !has_work || now.mono_ms < self.upgrade.looked_ms + LOOK_EVERY_MS {
            return None;
        }
        // Time in which this node was paused is not counted.
        let passed_ms = (now.mono_ms - self.upgrade.looked_ms).min(2 * LOOK_EVERY_MS);
        self.upgrade.looked_ms = now.mono_ms;
        if self.upgrade.changing {
            return None;
        }
        if self.upgrade.is_below_floor {
            let command = records::raise_version(versions::FLOOR, self.upgrade.version_revision);
            return Some(self.change_upgrade(now, command));
        }
        let ran = Some(self.upgrade.ran).filter(|ran| ran.version == newest).unwrap_or_default();
        if self.runs_older(config, topology) {
            self.upgrade.counted_ms = 0;
            if ran.ran_s > 0 {
                return Some(self.change_upgrade(now, record(RAN, newest, 0, self.upgrade.ran_revision)));
            }
            return None;
        }
        if raft.meta().raft().role() != Role::Leader {
            self.upgrade.counted_ms = 0;
            return None;
        }
        if self.refuse_version(now, config, topology, newest).is_some() {
            return None;
        }
        self.upgrade.counted_ms += passed_ms;
        let ran_s = ran.ran_s + self.upgrade.counted_ms / 1_000;
        if ran_s >= config.finalize_after_s {
            if self.upgrade.held.version != newest {
                return Some(
                    self.change_upgrade(now, records::raise_version(newest, self.upgrade.version_revision)),
                );
            }
        } else if self.upgrade.counted_ms >= 1_000 * config.finalize_after_s / RECORDS {
            self.upgrade.counted_ms = 0;
            return Some(self.change_upgrade(now, record(RAN, newest, ran_s, self.upgrade.ran_revision)));
        }
        None
    }

    fn change_upgrade(&mut self, now: Now, command: Command) -> Submission {
        self.upgrade.changing = true;
        let request = Request::new(META_NAME, Op::Command(command));
        Submission::new(Origin::Upgrade, request, now.mono_ms + CHANGE_TIMEOUT_MS)
    }

    /// Notes that the request from [`Catalog::tick_upgrade`] ended. A later tick repeats a failed change.
    pub(crate) fn on_upgrade_changed(&mut self) {
        self.upgrade.changing = false;
    }
}

/// The row that an operation is about.
pub(crate) fn key_of(op: UpgradeOp) -> Vec<u8> {
    match op {
        UpgradeOp::Finalize => records::version_key(),
        UpgradeOp::Hold(_) => facts::key(HELD),
    }
}

/// The change that an operation requires, given its row; `None` if nothing has to change.
///
/// # Errors
/// When the row cannot be read.
pub(crate) fn change_of(op: UpgradeOp, row: Option<&Row>, newest: u32) -> Result<Option<Command>, String> {
    let revision = revision_of(row);
    match op {
        UpgradeOp::Finalize => {
            let version = records::recorded_version(row)?;
            Ok((version < newest).then(|| records::raise_version(newest, revision)))
        }
        UpgradeOp::Hold(hold) => {
            let held = if hold { newest } else { 0 };
            Ok((read(row).version != held).then(|| record(HELD, held, 0, revision)))
        }
    }
}

fn record(name: &str, version: u32, ran_s: u64, revision: u64) -> Command {
    let value = Record { version, ran_s }.encode_to_vec();
    Command::Put { key: facts::key(name), value, expect: facts::expect(revision), lease: None }
}

/// The version whose finalization an operator holds; 0 if there is none.
pub(crate) fn held_version(store: &Store) -> Result<u32, Fatal> {
    Ok(read(store.get(GroupId::META, &facts::key(HELD))?.as_ref()).version)
}

fn revision_of(row: Option<&Row>) -> u64 {
    row.map_or(0, |row| row.mod_revision)
}

/// Decodes a fact; the default if there is none, or none that can be read.
fn read(row: Option<&Row>) -> Record {
    row.and_then(|row| Record::decode(row.value.as_slice()).ok()).unwrap_or_default()
}

/// Adds this node's release and newest version to a heartbeat.
pub(crate) fn with_release(config: &NodeConfig, heartbeat: NodeHeartbeat) -> NodeHeartbeat {
    NodeHeartbeat { newest_version: config.newest_version, release: RELEASE.into(), ..heartbeat }
}
