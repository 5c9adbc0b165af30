//! A running cluster as the source of a backup: its nodes, and the data that is read before the first shard.

use std::collections::{BTreeMap, BTreeSet};

use backup::{Omission, Section, state_records::PendingWrites};
use cli_support::{
    client::{Call, only},
    failure::{Exit, Failure},
};
use quorate::{
    Client, Read,
    api::nodes::{Membership, Node},
    wire::{AttemptError, Endpoint},
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use types::contract::{OnPartition, RESERVED_NAME, Replication};

use super::{
    ExistingKeyspace, PATIENCE, PROBE_TIMEOUT,
    caveats::{self, CLUSTER_STATE, HIDDEN_KEYSPACE},
    cut::{self, CutAttempts, HeldCut},
    keyspaces,
    output::Output,
    partial::{self, ELECTION_TIME, ShardSets, shard_list},
    parts::{ShardCopier, ShardRequest, address_of, read_all, resharded},
    selected,
};

/// Number of times that the backup of a keyspace may begin with a new cut.
const CUTS_MAX: u32 = 8;

/// The selected data of a running cluster.
pub struct ClusterSource {
    /// The data that the backup will lack.
    pub omissions: Vec<Omission>,
    /// The stopped shards that the backup leaves out; `None` if it needs all shards.
    pub stopped: Option<ShardSets>,
    /// Whether a copy has failed because of a reshard, so that only a new source can succeed.
    pub is_outdated: bool,
    is_eventual: bool,
    client: Client,
    copier: ShardCopier,
    keyspaces: Vec<ExistingKeyspace>,
    /// The provisional writes of all nodes, by keyspace and shard.
    pending: BTreeMap<(String, u32), PendingWrites>,
    /// The sections of the whole cluster.
    cluster_state: Vec<Section>,
}

/// The nodes of a cluster, as far as they are known.
struct Survey {
    /// The members; `None` if no node has listed them.
    members: Option<Vec<Node>>,
    /// The members that are data nodes, and so accept no provisional writes.
    data_nodes: Vec<u64>,
    /// The given endpoints, then the other nodes. Those that did not respond are last.
    endpoints: Vec<Endpoint>,
    /// Number of the endpoints that responded.
    responding: usize,
}

impl ClusterSource {
    /// Prepares a backup of all keyspaces, or `only` of one. With `is_eventual`, it needs no majority. With
    /// `is_partial`, it leaves out the shards that have stopped.
    ///
    /// # Errors
    /// If the cluster does not respond, or lacks the keyspace.
    pub async fn open(
        client: Client,
        only: Option<&str>,
        is_eventual: bool,
        is_partial: bool,
    ) -> Result<ClusterSource, Failure> {
        let lacks_meta = is_partial
            && !is_eventual
            && client
                .keyspaces()
                .deadline(2 * ELECTION_TIME)
                .send()
                .await
                .is_err_and(|error| error.is_temporary());
        let (known, _) = keyspaces(&client, is_eventual || lacks_meta).await.map_err(|failure| {
            if is_eventual || failure.exit != Exit::Unavailable || failure.code.is_none() {
                return failure;
            }
            failure.next("wait for a majority, or save one node's copy with --read eventual")
        })?;
        let keyspaces = selected(known, only)?;
        let survey = Survey::of(&client).await;
        let mut source = ClusterSource {
            omissions: Vec::new(),
            copier: ShardCopier::new(client.clone(), survey.endpoints.clone(), is_eventual),
            stopped: is_partial.then(ShardSets::new),
            is_outdated: false,
            is_eventual,
            client,
            keyspaces,
            pending: BTreeMap::new(),
            cluster_state: Vec::new(),
        };
        if let Some(stopped) = source.stopped.as_mut().filter(|_| lacks_meta) {
            // The list of keyspaces may be outdated, and only Raft's shards can be confirmed without the list of voters.
            stopped.extend(only.is_none().then(|| (RESERVED_NAME.to_owned(), [0].into())));
            let unled = source.keyspaces.iter().filter(|it| it.contract.replication != Replication::Raft);
            stopped.extend(unled.map(|it| (it.name.clone(), (0..it.contract.shards).collect())));
        }
        source.find_stopped(&survey).await?;
        source.read_pending(&survey).await;
        let wants_all = only.is_none() && !lacks_meta;
        let cluster_state = if wants_all { source.copier.cluster_state().await? } else { None };
        if wants_all && cluster_state.is_none() {
            // Without the action `backup`, the list has only the keyspaces that the caller may see.
            source.omissions.push(caveats::uncounted("", HIDDEN_KEYSPACE));
        }
        match cluster_state {
            Some(sections) => source.cluster_state = sections,
            None => source.list_users().await,
        }
        Ok(source)
    }

    /// Adds the shards that have stopped by now, if the backup may leave them out.
    async fn find_stopped(&mut self, survey: &Survey) -> Result<(), Failure> {
        let Some(stopped) = &mut self.stopped else { return Ok(()) };
        if survey.responding < survey.endpoints.len() && !self.is_eventual {
            sleep(ELECTION_TIME).await;
        }
        let endpoints = &survey.endpoints[..survey.responding];
        for (name, shards) in
            partial::find_stopped(&self.client, endpoints, &self.keyspaces, self.is_eventual).await
        {
            stopped.entry(name).or_default().extend(shards);
        }
        let is_lost = |it: &ExistingKeyspace| {
            stopped.get(&it.name).is_some_and(|own| own.len() == it.contract.shards as usize)
        };
        if stopped.is_empty() || !self.keyspaces.iter().all(is_lost) {
            return Ok(());
        }
        let message = format!("nothing was saved, since all shards have stopped: {}", shard_list(stopped));
        Err(Failure::new(Exit::Unavailable, message)
            .next("save a remaining copy with --read eventual or --data-dir"))
    }

    /// Writes all data. If a further shard stops meanwhile, a partial backup has to begin again.
    ///
    /// # Errors
    /// If no node sends a shard, or the output fails.
    pub async fn copy(&mut self, output: &mut Output<'_>) -> Result<(), Failure> {
        for keyspace in &self.keyspaces.clone() {
            if let Err(failure) = Box::pin(self.copy_keyspace(keyspace, output)).await {
                self.is_outdated = self.has_other_shards(keyspace).await;
                return Err(if self.is_outdated { resharded(&keyspace.name) } else { failure });
            }
        }
        for section in &self.cluster_state {
            output.add(section.clone()).await?;
        }
        Ok(())
    }

    /// Whether a reshard has ended since the list of keyspaces was read. Without a quick response, it has not.
    async fn has_other_shards(&self, known: &ExistingKeyspace) -> bool {
        let Ok(Ok((present, _))) = timeout(ELECTION_TIME, keyspaces(&self.client, self.is_eventual)).await
        else {
            return false;
        };
        present.iter().any(|it| it.name == known.name && it.contract.sharding() != known.contract.sharding())
    }

    /// Writes a keyspace, from a cut if it has had a transaction across shards.
    async fn copy_keyspace(
        &mut self,
        keyspace: &ExistingKeyspace,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let ExistingKeyspace { name, contract } = keyspace;
        let has_stopped = self.stopped.as_ref().is_some_and(|all| all.contains_key(name));
        if contract.shards == 1
            || contract.replication != Replication::Raft
            || self.is_eventual
            || has_stopped
        {
            return self.copy_shards(keyspace, output).await;
        }
        let (mark, mut attempts) = (output.mark(), CutAttempts::default());
        let mut failure = Failure::error("its first transaction across shards came during the backup");
        if !cut::is_crossed(&self.client.keyspace(name)).await.unwrap_or(false) {
            self.copy_shards(keyspace, output).await?;
            // A shard with any part of a transaction says so itself.
            if cut::lacking(output.contents(), Some(name)).is_empty() {
                return Ok(());
            }
            output.rewind(&mark)?;
        }
        for _ in 0..CUTS_MAX {
            if output.is_spoiled() {
                break;
            }
            let text = format!(
                "waiting for a cut of keyspace {name:?}, for about {} s; see `quorate status`",
                PATIENCE.as_secs()
            );
            let Some(held) =
                output.progress().noting_stall(&text, Box::pin(self.take_cut(name, &mut attempts))).await?
            else {
                return self.copy_shards(keyspace, output).await;
            };
            let copied = self.copy_cut(keyspace, &held, output).await;
            held.release().await;
            let Some(cause) = copied? else { return Ok(()) };
            failure = cause;
            output.rewind(&mark)?;
        }
        let message = format!("keyspace {name} was not saved from one cut: {}", failure.message);
        Err(Failure { message, ..failure }
            .next("run the command again; the incomplete output cannot be restored"))
    }

    /// `None` if the cluster gives no cut in time.
    async fn take_cut(&self, name: &str, attempts: &mut CutAttempts) -> Result<Option<HeldCut>, Failure> {
        while !attempts.are_spent() {
            let survey = Survey::of(&self.client).await;
            let mut nodes = Vec::from_iter(survey.identified(&self.client).await);
            nodes.sort_by_key(|(_, own)| survey.endpoints.iter().position(|endpoint| endpoint == own));
            if let Some(held) = attempts.take(&self.client.keyspace(name), nodes).await? {
                return Ok(Some(held));
            }
        }
        Ok(None)
    }

    /// Writes all shards of a cut. Returns the failure of a node that does not send its shard.
    async fn copy_cut(
        &self,
        ExistingKeyspace { name, contract }: &ExistingKeyspace,
        held: &HeldCut,
        output: &mut Output<'_>,
    ) -> Result<Option<Failure>, Failure> {
        let none = PendingWrites::default();
        for shard in 0..held.cut.shards.len() as u32 {
            let pending = self.pending.get(&(name.to_owned(), shard)).unwrap_or(&none);
            if let Some(failure) = self
                .copier
                .of_cut(
                    ShardRequest { keyspace: name, shard, sharding: contract.sharding(), pending },
                    held,
                    output,
                )
                .await?
            {
                return Ok(Some(failure));
            }
            output.check_streams(name)?;
        }
        Ok(None)
    }

    /// Writes each shard of a keyspace as of a moment of its own.
    async fn copy_shards(
        &mut self,
        ExistingKeyspace { name, contract }: &ExistingKeyspace,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let none = PendingWrites::default();
        // Shard 0 has the committed offsets. It is first, so that no offset is ahead of its records.
        for shard in 0..contract.shards {
            if self.stopped.as_ref().and_then(|all| all.get(name)).is_some_and(|own| own.contains(&shard)) {
                continue;
            }
            let pending = self.pending.get(&(name.clone(), shard)).unwrap_or(&none);
            let request = ShardRequest { keyspace: name, shard, sharding: contract.sharding(), pending };
            let progress = output.progress();
            let advice = if self.stopped.is_none() { "; --partial leaves out stopped shards" } else { "" };
            let text = format!(
                "waiting for shard {shard} of keyspace {name:?}, for about {} s if it is stopped; see `quorate status`{advice}",
                PATIENCE.as_secs()
            );
            let copying = Box::pin(self.copier.copy(request, contract.replication, output));
            let copied = progress.noting_stall(&text, copying).await;
            if let (Err(Failure { exit: Exit::Unavailable, .. }), Some(stopped)) =
                (&copied, &mut self.stopped)
            {
                stopped.entry(name.clone()).or_default().insert(shard);
                let survey = Survey::of(&self.client).await;
                self.find_stopped(&survey).await?;
                output.spoil();
            }
            copied?;
            output.check_streams(name)?;
        }
        Ok(())
    }

    /// Tells the cluster that a complete backup has ended.
    ///
    /// # Errors
    /// If the cluster does not record that.
    pub async fn report(&self, has_cuts: bool) -> Result<(), Failure> {
        self.client
            .report_backup()
            .parameter("cuts", has_cuts.to_string())
            .deadline(2 * PROBE_TIMEOUT)
            .send()
            .await?;
        Ok(())
    }

    /// Reads every node's provisional writes. This precedes the shards, so a write that is reconciled meanwhile is in
    /// its shard.
    async fn read_pending(&mut self, survey: &Survey) {
        let degrades = |keyspace: &&ExistingKeyspace| keyspace.contract.on_partition == OnPartition::Degrade;
        if !self.keyspaces.iter().any(|keyspace| degrades(&keyspace)) {
            return;
        }
        let mut nodes = survey.identified(&self.client).await;
        nodes.retain(|node, _| !survey.data_nodes.contains(node));
        for ExistingKeyspace { name, contract } in self.keyspaces.iter().filter(degrades) {
            let (keyspace, mut read) = (self.client.keyspace(name), BTreeSet::new());
            'nodes: for (node, endpoint) in &nodes {
                for shard in 0..contract.shards {
                    let sections = read_all(keyspace.back_up_pending(endpoint, shard).await).await;
                    let pending = self.pending.entry((name.clone(), shard)).or_default();
                    if !sections.is_ok_and(|sections| sections.iter().all(|found| pending.add(found).is_ok()))
                    {
                        continue 'nodes;
                    }
                }
                read.insert(*node);
            }
            let missed = survey.members.iter().flatten().filter(|member| !read.contains(&member.node));
            let missed: Vec<u64> =
                missed.map(|member| member.node).filter(|node| !survey.data_nodes.contains(node)).collect();
            self.omissions.extend(caveats::pending_writes(name, &missed, survey.members.is_none()));
        }
    }

    /// Lists the users that a backup without the cluster's state lacks. Only a caller with `backup` gets those of the
    /// etcd API.
    async fn list_users(&mut self) {
        self.omissions.push(caveats::uncounted("", CLUSTER_STATE));
        let Ok(caller) = self.client.whoami().deadline(PROBE_TIMEOUT).send().await else { return };
        if !caller.root && !caller.enforced && caller.grants.iter().all(|grant| grant.action != "backup") {
            let users =
                self.keyspaces.iter().map(|keyspace| caveats::uncounted(&keyspace.name, caveats::ETCD_USER));
            self.omissions.extend(users);
        }
    }
}

impl Survey {
    /// Finds the nodes, since a single node may have no replica of a keyspace. No request needs `monitor`.
    async fn of(client: &Client) -> Survey {
        let listed = client.nodes().deadline(PROBE_TIMEOUT).send().await.ok();
        let data_nodes = listed.as_ref().map(|listed| listed.data_nodes.clone()).unwrap_or_default();
        let members: Option<Vec<Node>> = listed.map(|listed| {
            listed
                .into_result()
                .nodes
                .into_iter()
                .filter(|node| node.membership != Membership::Invited)
                .collect()
        });
        let mut endpoints = client.endpoints().to_vec();
        for endpoint in members.iter().flatten().filter_map(|member| address_of(client, member)) {
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        let mut probes = JoinSet::new();
        for (place, endpoint) in endpoints.into_iter().enumerate() {
            let client = client.clone();
            probes.spawn(async move {
                let answer = client.transport().open(&endpoint, "/v1/backup/last", &[], PROBE_TIMEOUT).await;
                (!matches!(answer, Ok(_) | Err(AttemptError::Problem(_))), place, endpoint)
            });
        }
        let mut probed = probes.join_all().await;
        probed.sort_by_key(|(is_silent, place, ..)| (*is_silent, *place));
        Survey {
            members,
            data_nodes,
            responding: probed.iter().filter(|(is_silent, ..)| !is_silent).count(),
            endpoints: probed.into_iter().map(|(.., endpoint)| endpoint).collect(),
        }
    }

    /// One endpoint of each responding node, by the node's number. A node's announced address may be unreachable here,
    /// so each node is asked for its number.
    async fn identified(&self, client: &Client) -> BTreeMap<u64, Endpoint> {
        let mut nodes = BTreeMap::new();
        for endpoint in &self.endpoints[..self.responding] {
            let call = only(client, endpoint).keyspaces().read(Read::Eventual);
            if let Ok(Ok(listed)) = timeout(PROBE_TIMEOUT, call.send()).await {
                nodes.entry(listed.into_result().receipt.served_by).or_insert_with(|| endpoint.clone());
            }
        }
        nodes
    }
}
