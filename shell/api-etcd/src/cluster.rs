//! The service `Cluster`: lists the members from the configuration. Changing them at run time is not supported yet;
//! such calls get an error.

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::cluster_server;
use gateway::member::Member;
use keyspace::{Query, Txn};
use node::Op;
use tonic::{Request, Response, Status};

use super::{call::Call, door::Door, receipt::answer};
use crate::member_id::member_id;

/// The service `Cluster`.
#[derive(Debug)]
pub(super) struct Cluster {
    door: Door,
}

impl Cluster {
    pub fn new(door: Door) -> Cluster {
        Cluster { door }
    }

    fn members(&self) -> Vec<pb::Member> {
        let state = self.door.gateway();
        let scheme = if state.etcd_tls() { "https" } else { "http" };
        let shown = |member: &Member| {
            pb::Member {
                id: member_id(types::NodeId(member.node)),
                name: format!("node-{}", member.node),
                // Peers always use TLS.
                peer_ur_ls: member.peer.iter().map(|address| format!("https://{address}")).collect(),
                client_ur_ls: member.etcd.iter().map(|address| format!("{scheme}://{address}")).collect(),
                is_learner: false,
            }
        };
        self.door.members().iter().map(shown).collect()
    }
}

#[tonic::async_trait]
impl cluster_server::Cluster for Cluster {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let call = Call::of(&request)?;
        let members = self.members();
        if !request.into_inner().linearizable {
            let header = Some(self.door.plain_header());
            return Ok(Response::new(pb::MemberListResponse { header, members }));
        }
        // Every member has the same list. A linearizable request also confirms that a majority is reachable.
        let reply = self.door.ask(&call, Op::Query(Query::Txn(Txn::default()))).await?;
        let header = Some(self.door.header(&reply.receipt));
        Ok(answer(pb::MemberListResponse { header, members }, reply.receipt))
    }

    async fn member_add(
        &self,
        _: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        Err(fixed("adding a member"))
    }

    async fn member_remove(
        &self,
        _: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        Err(fixed("removing a member"))
    }

    async fn member_update(
        &self,
        _: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        Err(Status::unimplemented(
            "quorate: members' addresses can only be changed in the configuration; change `members` in every \
             member's file, and restart the members one after the other",
        ))
    }

    async fn member_promote(
        &self,
        _: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        Err(Status::unimplemented(
            "quorate: there are no learners to promote: every member votes; `etcdctl member list` shows the members",
        ))
    }
}

fn fixed(what: &str) -> Status {
    Status::unimplemented(format!(
        "quorate: {what} is not supported yet: the members of a cluster are fixed; start a cluster of the size that \
         you need, and move the keys with `quorate migrate --from-etcd`"
    ))
}
