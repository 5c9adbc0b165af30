//! The service `Cluster`: lists and changes the cluster's nodes.

mod members;

use std::time::Duration;

use access::{Action, Need};
use etcd::{error, pb::etcdserverpb as pb};
use gateway::kafka_users::entropy;
use keyspace::{Query, Txn};
use node::TopologyAnswer;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status, metadata::AsciiMetadataValue};
use types::{
    Applied, ErrorCode, NodeId, Problem, Receipt, Topology,
    topology::{Departure, NodeAddresses, TopologyChange},
};

use super::{
    api::{EtcdApi, mismatch, refused, status},
    call::Call,
    receipt::answer,
};
use crate::member_id::{member_id, node_of};

/// Metadata with the token that a new member joins with.
const JOIN_TOKEN: &str = "quorate-join-token";

/// The service `Cluster`.
#[derive(Debug)]
pub(super) struct Cluster {
    api: EtcdApi,
}

impl Cluster {
    pub fn new(api: EtcdApi) -> Cluster {
        Cluster { api }
    }

    /// Checks the permission for a change, and reads the newest topology.
    async fn begin<T: Sync>(&self, request: &Request<T>) -> Result<ChangeCall<'_>, Status> {
        let call = Call::of(request)?;
        self.api.check_role(&call, Need::Cluster(Action::Operate)).await?;
        let gateway = self.api.gateway();
        if !gateway.allows_etcd_member_changes() && !gateway.etcd_has_auth() {
            gateway.note_denial(&call.caller, "change nodes", "cluster".to_owned());
            return Err(Status::permission_denied(
                "quorate: the members were not changed, because authentication is off; enable it and call as root, \
                 set `etcd_member_changes = true`, or use `quorate node`",
            ));
        }
        let end = Instant::now() + call.time_limit;
        let before = self.newest(&call).await?;
        let members = members::listed(self.api.gateway(), Some(&before.topology));
        Ok(ChangeCall { api: &self.api, call, end, before, members })
    }

    async fn newest(&self, call: &Call) -> Result<TopologyAnswer, Status> {
        let shown = self.api.node(&call.caller)?.show_nodes(false, call.time_limit).await;
        Ok(shown.map_err(|problem| call.status(&problem))?.0)
    }

    fn members(&self, topology: &Topology) -> Vec<pb::Member> {
        members::listed(self.api.gateway(), Some(topology))
    }
}

/// A permitted call that changes the members.
struct ChangeCall<'a> {
    api: &'a EtcdApi,
    call: Call,
    end: Instant,
    before: TopologyAnswer,
    /// The members before the change.
    members: Vec<pb::Member>,
}

impl ChangeCall<'_> {
    fn member(&self, id: u64) -> Result<(NodeId, &pb::Member), Status> {
        let member = self.members.iter().find(|member| member.id == id);
        node_of(id).zip(member).ok_or_else(|| refused(error::MEMBER_NOT_FOUND))
    }

    /// The addresses for these peer URLs, unless another member than `own_id` has them.
    fn addresses(&self, urls: &[String], own_id: Option<u64>) -> Result<NodeAddresses, Status> {
        let (scheme, peer) = members::peer_address(urls).map_err(refused)?;
        let has_peer =
            |member: &pb::Member| members::peer_address(&member.peer_ur_ls).is_ok_and(|(_, it)| it == peer);
        if self.members.iter().any(|member| Some(member.id) != own_id && has_peer(member)) {
            return Err(refused(error::PEER_URL_EXISTS));
        }
        Ok(NodeAddresses {
            peer: Some(peer.to_owned()),
            peer_scheme: Some(scheme.to_owned()),
            ..NodeAddresses::default()
        })
    }

    fn time_left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    async fn submit(&self, change: TopologyChange) -> Result<(Topology, Receipt), Status> {
        let is_promotion = matches!(change, TopologyChange::Promote(_));
        let changed = self.api.node(&self.call.caller)?.change_nodes(change, false, self.time_left()).await;
        // A majority has just answered the read, so these errors concern the change itself.
        let refusal = |problem: Problem| match (problem.code, problem.applied) {
            (ErrorCode::NoQuorum, Applied::NotApplied) => refused(error::UNHEALTHY),
            (ErrorCode::Unavailable, Applied::NotApplied) if is_promotion => {
                refused(error::LEARNER_NOT_READY)
            }
            _ => self.call.status(&problem),
        };
        changed.map(|(answer, receipt)| (answer.topology, receipt)).map_err(refusal)
    }

    /// Waits for a part of the remaining time until a node has handed over its data, since etcd's users stop a member
    /// once its removal returns. A node does not wait for its own removal, which ends its process.
    async fn await_removal(&self, node: NodeId) {
        if let Some(view) = self.api.view().filter(|_| node != self.api.gateway().node_id()) {
            let (mut topology, end) = (view.topology().clone(), self.end - self.time_left() / 4);
            // The removal is recorded, and continues after the call.
            drop(timeout_at(end, topology.wait_for(|topology| !topology.nodes.contains_key(&node))).await);
        }
    }
}

/// The gRPC methods.
impl Cluster {
    pub async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let call = Call::of(&request)?.under(Need::Known);
        if !request.into_inner().linearizable {
            if self.api.gateway().etcd_has_auth() {
                self.api.check(&call, &call.needs).await?;
            }
            let topology = self.api.view().map(|view| view.topology().borrow().clone());
            let members = members::listed(self.api.gateway(), topology.as_deref());
            let header = Some(self.api.plain_header());
            return Ok(Response::new(pb::MemberListResponse { header, members }));
        }
        if self.api.shards_refusal().is_some() {
            let (header, members) =
                (Some(self.api.plain_header()), self.members(&self.newest(&call).await?.topology));
            return Ok(Response::new(pb::MemberListResponse { header, members }));
        }
        // The header has the keyspace's revision, and the members come from the meta group.
        let revision = self.api.query(&call, Query::Txn(Txn::default()));
        let ((_, receipt), newest) = tokio::try_join!(revision, self.newest(&call))?;
        let (header, members) = (Some(self.api.header(&receipt)), self.members(&newest.topology));
        Ok(answer(pb::MemberListResponse { header, members }, receipt))
    }

    pub async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let call = self.begin(&request).await?;
        let pb::MemberAddRequest { peer_ur_ls, is_learner } = request.into_inner();
        let addresses = call.addresses(&peer_ur_ls, None)?;
        let random = entropy().map_err(|problem| status(&problem))?;
        let invitation = u64::from_be_bytes(std::array::from_fn(|at| random[at])).max(1);
        let (topology, receipt) =
            call.submit(TopologyChange::AddNext { addresses, is_learner, invitation }).await?;
        let (node, _) =
            topology.invitations.iter().find(|(_, open)| open.id == invitation).ok_or_else(mismatch)?;
        let token = self.api.gateway().join_token(&call.call.caller, *node, &topology).await;
        let token = token.map_err(|problem| call.call.status(&problem))?;
        let mut token = AsciiMetadataValue::try_from(token.to_text().trim()).map_err(|_| mismatch())?;
        token.set_sensitive(true);
        let members = self.members(&topology);
        let member = members.iter().find(|member| member.id == member_id(*node)).cloned();
        let header = Some(self.api.plain_header());
        let mut response = answer(pb::MemberAddResponse { header, member, members }, receipt);
        response.metadata_mut().insert(JOIN_TOKEN, token);
        Ok(response)
    }

    pub async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let call = self.begin(&request).await?;
        let (node, _) = call.member(request.into_inner().id)?;
        // etcd removes a failed member, and shrinks to any size. The call has no field that could accept a loss.
        let is_lost = !call.before.facts.reachable.contains(&node);
        let departure = Departure { is_lost, accepts_data_loss: false, allows_below_three: true };
        let (topology, receipt) = call.submit(TopologyChange::Remove(node, departure)).await?;
        call.await_removal(node).await;
        let (header, members) = (Some(self.api.plain_header()), self.members(&topology));
        Ok(answer(pb::MemberRemoveResponse { header, members }, receipt))
    }

    pub async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let call = self.begin(&request).await?;
        let pb::MemberUpdateRequest { id, peer_ur_ls } = request.into_inner();
        let addresses = call.addresses(&peer_ur_ls, Some(id))?;
        let (node, _) = call.member(id)?;
        let (topology, receipt) = call.submit(TopologyChange::Update(node, addresses)).await?;
        let (header, members) = (Some(self.api.plain_header()), self.members(&topology));
        Ok(answer(pb::MemberUpdateResponse { header, members }, receipt))
    }

    pub async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let call = self.begin(&request).await?;
        let (node, member) = call.member(request.into_inner().id)?;
        if !member.is_learner {
            return Err(refused(error::MEMBER_NOT_LEARNER));
        }
        let (topology, receipt) = call.submit(TopologyChange::Promote(node)).await?;
        let (header, members) = (Some(self.api.plain_header()), self.members(&topology));
        Ok(answer(pb::MemberPromoteResponse { header, members }, receipt))
    }
}
