//! Sentinel's replies at the plain port: each node is a sentinel, and names the first database's leader as the master.
//!
//! Every node can run every command, so sentinels that disagree never change a result. They only move clients.

use std::{
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use gateway::Gateway;
use redis::{Answer, Failure, Reply};
use tokio::{sync::Notify, time::sleep};
use types::contract::Replication;

use super::{
    masters::{Master, Masters},
    role::Role,
};
use crate::{Channels, RedisApi, databases::check_serving};

const SWITCH_CHANNEL: &str = "+switch-master";
/// The channels whose messages make clients send their passwords to another address.
const ADDRESS_CHANNELS: [&str; 3] = [SWITCH_CHANNEL, "+sentinel", "+reboot"];
/// Interval at which the node looks for a new master.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The master that this node names.
#[derive(Clone, Debug)]
struct MasterChoice {
    master: Master,
    /// Whether this node cannot serve, and only guesses that the master can.
    is_cut_off: bool,
}

/// This node as a sentinel.
#[derive(Debug)]
pub(crate) struct Sentinel {
    name: String,
    gateway: Gateway,
    channels: Arc<Channels>,
    may_degrade: bool,
    /// Whether the nodes other than the master call themselves replicas.
    has_roles: bool,
    /// Set once the node runs.
    nodes: OnceLock<Masters>,
    choice: Mutex<Option<MasterChoice>>,
    cut_off: Notify,
}

impl Sentinel {
    pub(crate) fn new(
        name: String,
        gateway: Gateway,
        channels: Arc<Channels>,
        may_degrade: bool,
        has_roles: bool,
    ) -> Sentinel {
        channels.reserve(&ADDRESS_CHANNELS);
        let (nodes, choice, cut_off) = Default::default();
        Sentinel { name, gateway, channels, may_degrade, has_roles, nodes, choice, cut_off }
    }

    /// Follows the other nodes and the leader, until the future is dropped.
    pub(crate) async fn follow(&self, nodes: Masters) {
        let nodes = self.nodes.get_or_init(|| nodes);
        let follow_leader = async {
            nodes.await_peers().await;
            loop {
                self.refresh(nodes);
                sleep(CHECK_EVERY).await;
            }
        };
        tokio::select! {
            () = nodes.follow_peers() => {}
            () = follow_leader => {}
        }
    }

    /// Completes when this node is next cut off. Its connections must then close, since many clients ask for the master
    /// only when they connect.
    pub(crate) async fn until_cut_off(&self) {
        self.cut_off.notified().await;
    }

    /// Chooses the master again, and notifies the clients of a change.
    fn refresh(&self, nodes: &Masters) -> MasterChoice {
        let mut choice = self.choice.lock().unwrap_or_else(PoisonError::into_inner);
        let new = self.choose(nodes, choice.as_ref().map(|old| &old.master));
        if let Some(old) = choice.replace(new.clone()) {
            let [from, to] =
                [&old.master, &new.master].map(|master| format!("{} {}", master.host, master.port));
            if new.is_cut_off && !old.is_cut_off {
                self.cut_off.notify_waiters();
            } else if !new.is_cut_off && from != to {
                self.channels.announce(SWITCH_CHANNEL, format!("{} {from} {to}", self.name));
            }
        }
        new
    }

    fn choose(&self, nodes: &Masters, previous: Option<&Master>) -> MasterChoice {
        let keyspace = nodes.keyspace();
        // An error would not do: Lettuce asks only the first sentinel that accepts its connection.
        if check_serving(&self.gateway, keyspace, self.may_degrade).is_err()
            && let Some(master) = nodes.last_silenced()
        {
            return MasterChoice { master, is_cut_off: true };
        }
        let preferred = self.gateway.view().ok().and_then(|view| {
            // Clients stay where they are during an election, so that they move only once.
            let is_raft = view.contract(keyspace)?.replication == Replication::Raft;
            let interim = previous.filter(|_| is_raft && !view.lacks_leader(keyspace, Some(0)));
            view.leadership().leader(keyspace, 0).or(interim.map(|master| master.node))
        });
        let mut alive = nodes.list();
        let index = alive.iter().position(|master| Some(master.node) == preferred).unwrap_or(0);
        MasterChoice { master: alive.swap_remove(index), is_cut_off: false }
    }
}

impl RedisApi {
    /// The role of the client's port.
    pub(crate) async fn role(&self) -> Role {
        let sentinel = self.sentinel().filter(|sentinel| sentinel.has_roles);
        let Some((sentinel, nodes)) = sentinel.and_then(|sentinel| Some((sentinel, sentinel.nodes.get()?)))
        else {
            return Role::default();
        };
        Box::pin(nodes.await_peers()).await;
        let (MasterChoice { master, is_cut_off }, own) = (sentinel.refresh(nodes), self.gateway().node_id());
        if master.node != own {
            return Role { master: Some(Master { is_up: !is_cut_off, ..master }), replicas: Vec::new() };
        }
        Role { master: None, replicas: nodes.list().into_iter().filter(|other| other.node != own).collect() }
    }

    /// `SENTINEL subcommand ...`
    pub(crate) async fn sentinel_command(
        &self,
        arguments: &[Bytes],
        may_be_caching_redisson: bool,
    ) -> Answer {
        // Tools detect a sentinel by the absence of Redis' error.
        let sentinel = self.sentinel().ok_or(Failure::known(
            "ERR unknown command 'SENTINEL': only the plain port has it, with `sentinel` in the table [redis] or with \
             `quorate dev --redis-sentinel`",
        ))?;
        let nodes = sentinel.nodes.get().ok_or(Failure::known(
            "LOADING UNAVAILABLE not carried out: this node is starting; ask another sentinel",
        ))?;
        nodes.await_peers().await;
        let (MasterChoice { master, is_cut_off }, own) = (sentinel.refresh(nodes), self.gateway().node_id());
        let others = Vec::from_iter(nodes.known().into_iter().filter(|other| other.node != own));
        let show_master = || {
            let numbers =
                [("num-slaves", others.len()), ("num-other-sentinels", others.len()), ("quorum", 1)];
            self.show_instance(
                &sentinel.name,
                "master",
                &Master { is_up: !is_cut_off, ..master.clone() },
                &numbers.map(|(field, number)| (field, number.to_string())),
            )
        };
        let show_other =
            |other: &Master| self.show_instance(&self.master_id(other.node), "sentinel", other, &[]);
        let show_replica = |node: Master| {
            let node = Master { is_up: node.is_up && !(is_cut_off && node.node == own), ..node };
            let fields = [
                ("master-link-status", if node.is_up { "ok" } else { "err" }.to_owned()),
                ("master-host", master.host.clone()),
                ("master-port", master.port.to_string()),
                ("slave-priority", "100".to_owned()),
                ("slave-repl-offset", "0".to_owned()),
            ];
            self.show_instance(&format!("{}:{}", node.host, node.port), "slave", &node, &fields)
        };
        let is_known = arguments.get(2).is_some_and(|name| *name == sentinel.name);
        match (arguments[1].to_ascii_lowercase().as_slice(), &arguments[2..]) {
            (b"myid", []) => Ok(Reply::text(self.master_id(own))),
            (b"masters", []) => Ok(Reply::Array(vec![show_master()])),
            (b"get-master-addr-by-name", [_]) if !is_known => Ok(Reply::NullArray),
            (b"get-master-addr-by-name", [_]) => {
                Ok(Reply::Array(vec![Reply::text(master.host.clone()), Reply::text(master.port.to_string())]))
            }
            (b"ckquorum" | b"master" | b"replicas" | b"slaves" | b"sentinels", [_]) if !is_known => {
                Err(Failure::known("ERR No such master with that name"))
            }
            (b"master", [_]) => Ok(show_master()),
            // Redisson would read from replicas without tracking, so its cache would keep old values.
            (b"slaves", [_]) if may_be_caching_redisson && !sentinel.has_roles => {
                Ok(Reply::Array(Vec::new()))
            }
            (b"replicas" | b"slaves", [_]) => Ok(Reply::Array(
                nodes
                    .known()
                    .into_iter()
                    .filter(|other| other.node != master.node)
                    .map(show_replica)
                    .collect(),
            )),
            (b"ckquorum", [_])
                if self.gateway().view().is_ok_and(|view| !view.is_leaderless(nodes.keyspace())) =>
            {
                Ok(Reply::Status(
                    format!("OK {} usable Sentinels. A majority is connected", nodes.list().len()).into(),
                ))
            }
            (b"ckquorum", [_]) => {
                Err(Failure::known("NOQUORUM this node knows no leader; see `quorate status`"))
            }
            (b"sentinels", [_]) => Ok(Reply::Array(others.iter().map(show_other).collect())),
            _ => Err(Failure::known(
                "ERR quorate: SENTINEL has MASTERS and MYID, and with the master's name GET-MASTER-ADDR-BY-NAME, \
                 MASTER, REPLICAS, SLAVES, SENTINELS and CKQUORUM; the cluster fails over by itself",
            )),
        }
    }

    fn show_instance(
        &self,
        name: &str,
        role: &str,
        node: &Master,
        further: &[(&'static str, String)],
    ) -> Reply {
        let texts = [
            ("name", name.to_owned()),
            ("ip", node.host.clone()),
            ("port", node.port.to_string()),
            ("runid", self.master_id(node.node)),
            ("flags", if node.is_up { role.to_owned() } else { format!("s_down,{role},disconnected") }),
        ];
        let fields = texts.into_iter().chain(further.iter().cloned());
        Reply::Map(fields.map(|(field, value)| (Reply::text(field), Reply::text(value))).collect())
    }
}
