//! Members and maintenance. The two systems have different members and files, so the comparison covers properties
//! of each response, not its values.

mod generate;

use std::time::Duration;

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::{cluster_client::ClusterClient, maintenance_client::MaintenanceClient};
use pb::downgrade_request::DowngradeAction;
use tokio::time::{Instant, sleep};
use tonic::Status;

pub use self::generate::operations;
use crate::{
    allowed::KnownDifference,
    caller::Transport,
    operation::{absolute, header, relative, words},
};

/// Longest time until all members know a new leader.
const PATIENCE: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(5);
const NO_MEMBER: u64 = 12_345;

/// A member, selected by its present role.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MemberRole {
    /// The leader.
    Leader,
    /// The first member that does not lead.
    Follower,
    /// No member.
    Nobody,
}

/// A request about members.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Call {
    /// Status of a member.
    Status,
    /// List of members.
    List { linearizable: bool },
    /// List of alarms.
    Alarms,
    /// Remove all alarms.
    Disarm,
    /// Hash of the store at a revision, compared between all members.
    Hash { revision: i64 },
    /// Release unused space in a member's file.
    Defragment,
    /// Transfer the leadership.
    MoveLeader { asked: MemberRole, to: MemberRole },
    /// Cancel a downgrade although none was begun.
    CancelDowngrade,
    /// Request a downgrade to an invalid version.
    WrongDowngrade,
}

/// Sends a request to the member whose turn it is, or to all members if the request is about all.
///
/// # Errors
/// The error response.
pub async fn ask(members: &[Transport], at: usize, call: Call, base: i64) -> Result<String, Status> {
    let mut maintenance = MaintenanceClient::new(members[at].clone());
    match call {
        Call::Status => {
            let listed = list(&members[at], false).await?;
            let mut status = maintenance.status(pb::StatusRequest {}).await?.into_inner();
            let asked = status.header.map_or(0, |header| header.member_id);
            let is_member = |id: u64| listed.members.iter().any(|member| member.id == id);
            header(&mut status.header, base);
            Ok(format!(
                "{}, version of three numbers: {}, asked and leader are members: {} {}, applied of what there is: {}, \
                 in a term: {}, a file: {}, room used of it: {}, learner: {}, wrong: {:?}",
                words(&status.header),
                status.version.split('.').filter(|part| part.parse::<u32>().is_ok()).count() == 3,
                is_member(asked),
                is_member(status.leader),
                (1..=status.raft_index).contains(&status.raft_applied_index),
                status.raft_term > 0,
                status.db_size > 0,
                (0..=status.db_size).contains(&status.db_size_in_use),
                status.is_learner,
                status.errors,
            ))
        }
        Call::List { linearizable } => {
            let listed = list(&members[at], linearizable).await?;
            let reported: Vec<_> = listed.members.iter().map(facts).collect();
            Ok(words(&reported))
        }
        Call::Alarms => {
            let alarms = maintenance.alarm(pb::AlarmRequest::default()).await?.into_inner().alarms;
            Ok(words(&alarms))
        }
        Call::Disarm => {
            let (action, alarm) = (pb::alarm_request::AlarmAction::Deactivate, pb::AlarmType::Nospace);
            let request = pb::AlarmRequest { action: action.into(), member_id: 0, alarm: alarm.into() };
            Ok(words(&maintenance.alarm(request).await?.into_inner().alarms))
        }
        Call::Hash { revision } => {
            let request = pb::HashKvRequest { revision: absolute(revision, base) };
            let mut hashes = Vec::new();
            for member in members.iter().chain(members) {
                let mut answer = MaintenanceClient::new(member.clone()).hash_kv(request).await?.into_inner();
                header(&mut answer.header, base);
                hashes.push((answer.hash, words(&answer.header), relative(answer.compact_revision, base)));
            }
            let alike = hashes.iter().all(|found| *found == hashes[0]);
            let value = (!KnownDifference::HashValue.is_allowed()).then_some(hashes[0].0);
            Ok(format!("alike: {alike}, value {value:?}, head {}, compacted at {}", hashes[0].1, hashes[0].2))
        }
        Call::Defragment => maintenance.defragment(pb::DefragmentRequest {}).await.map(|_| "done".to_owned()),
        Call::MoveLeader { asked, to } => move_leader(members, asked, to).await,
        Call::CancelDowngrade => downgrade(maintenance, DowngradeAction::Cancel, "").await,
        Call::WrongDowngrade => downgrade(maintenance, DowngradeAction::Validate, "three").await,
    }
}

async fn list(member: &Transport, linearizable: bool) -> Result<pb::MemberListResponse, Status> {
    let request = pb::MemberListRequest { linearizable };
    Ok(ClusterClient::new(member.clone()).member_list(request).await?.into_inner())
}

/// Formats a member without its peer addresses, since a single member of Quorate has none.
fn facts(member: &pb::Member) -> String {
    let clients = member.client_ur_ls.iter().filter(|url| url.starts_with("http")).count();
    let named = !member.name.is_empty() && member.id != 0;
    format!("named: {named}, for clients {clients}, learner: {}", member.is_learner)
}

async fn downgrade(
    mut maintenance: MaintenanceClient<Transport>,
    action: DowngradeAction,
    version: &str,
) -> Result<String, Status> {
    let request = pb::DowngradeRequest { action: action.into(), version: version.to_owned() };
    maintenance.downgrade(request).await.map(|answer| words(&answer.into_inner().version))
}

/// Returns a member's own ID and the ID of the leader that it knows.
async fn leader(member: &Transport) -> Result<(u64, u64), Status> {
    let status = MaintenanceClient::new(member.clone()).status(pb::StatusRequest {}).await?.into_inner();
    Ok((status.header.map_or(0, |header| header.member_id), status.leader))
}

async fn move_leader(members: &[Transport], asked: MemberRole, to: MemberRole) -> Result<String, Status> {
    let (_, leads) = leader(&members[0]).await?;
    let (mut leading, mut following) = (None, None);
    for member in members {
        let (id, _) = leader(member).await?;
        let place = if id == leads { &mut leading } else { &mut following };
        place.get_or_insert((id, member));
    }
    let of = |which| match which {
        MemberRole::Leader => leading,
        MemberRole::Follower => following,
        MemberRole::Nobody => None,
    };
    let Some((_, asked)) = of(asked) else { return Ok("there is no such member".to_owned()) };
    let target_id = of(to).map_or(NO_MEMBER, |(id, _)| id);
    let moved = MaintenanceClient::new(asked.clone()).move_leader(pb::MoveLeaderRequest { target_id }).await;
    moved?;
    let begun = Instant::now();
    for member in members {
        while leader(member).await?.1 != target_id {
            if begun.elapsed() > PATIENCE {
                return Err(Status::deadline_exceeded("a member has not heard of the leader"));
            }
            sleep(LOOK_EVERY).await;
        }
    }
    Ok("it leads".to_owned())
}
