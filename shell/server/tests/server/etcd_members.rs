//! Nodes join and leave through etcd's calls.

use etcd::pb::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, StatusRequest,
};
use etcd_rpc::etcdserverpb::{cluster_client::ClusterClient, maintenance_client::MaintenanceClient};
use tonic::{Code, Status, transport::Channel};

use crate::{
    cluster::configs,
    joining::{joining, until},
    nodes::until_settled,
    ports,
    support::{Running, start},
    three::start_all,
};

async fn channel(node: &Running) -> Channel {
    Channel::from_shared(format!("http://{}", node.ready.etcd.unwrap())).unwrap().connect().await.unwrap()
}

async fn is_learner(node: &Running) -> bool {
    MaintenanceClient::new(channel(node).await)
        .status(StatusRequest {})
        .await
        .unwrap()
        .into_inner()
        .is_learner
}

async fn members(cluster: &mut ClusterClient<Channel>) -> Vec<Member> {
    cluster.member_list(MemberListRequest { linearizable: true }).await.unwrap().into_inner().members
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, message: &str) {
    let status = result.unwrap_err();
    assert_eq!((status.code(), status.message().strip_prefix("etcdserver: ")), (code, Some(message)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_promoted_and_removed() {
    let directory = tempfile::tempdir().unwrap();
    let mut configs = configs(directory.path());
    for config in &mut configs {
        (config.etcd, config.etcd_member_changes) = (Some("127.0.0.1:0".to_owned()), true);
    }
    let [zero, one, two] = start_all(&configs).await;
    let (mut cluster, mut other) =
        (ClusterClient::new(channel(&zero).await), ClusterClient::new(channel(&one).await));
    let [peer, etcd, unused, moved] = ports::free();
    let add = |url: String| MemberAddRequest { peer_ur_ls: vec![url], is_learner: true };

    assert_refused(
        cluster.member_add(add(peer.to_string())).await,
        Code::InvalidArgument,
        "given member URLs are invalid",
    );
    let added = cluster.member_add(add(format!("http://{peer}"))).await.unwrap();
    let token = added.metadata().get("quorate-join-token").unwrap().to_str().unwrap().to_owned();
    let unstarted =
        Member { id: 4, peer_ur_ls: vec![format!("http://{peer}")], is_learner: true, ..Member::default() };
    assert_eq!(added.into_inner().member, Some(unstarted));
    let again = cluster.member_add(add(format!("https://{peer}"))).await;
    assert_refused(again, Code::FailedPrecondition, "Peer URLs already exists");
    let not_learner = "can only promote a learner member";
    let early = cluster.member_promote(MemberPromoteRequest { id: 4 }).await;
    assert_refused(early, Code::FailedPrecondition, &format!("{not_learner} which is in sync with leader"));
    assert_refused(
        cluster.member_promote(MemberPromoteRequest { id: 1 }).await,
        Code::FailedPrecondition,
        not_learner,
    );

    // Two operators at once get a member each.
    let (first, second) = tokio::join!(
        cluster.member_add(add(format!("https://{unused}"))),
        other.member_add(add(format!("https://{moved}")))
    );
    let [first, second] = [first, second].map(|added| added.unwrap().into_inner().member.unwrap().id);
    assert_eq!((first.min(second), first.max(second)), (5, 6));
    cluster.member_remove(MemberRemoveRequest { id: second }).await.unwrap();
    let update = MemberUpdateRequest { id: first, peer_ur_ls: vec![format!("https://{moved}")] };
    assert_eq!(
        cluster.member_update(update.clone()).await.unwrap().into_inner().members[4].peer_ur_ls,
        update.peer_ur_ls
    );
    cluster.member_remove(MemberRemoveRequest { id: first }).await.unwrap();
    assert_refused(
        cluster.member_remove(MemberRemoveRequest { id: first }).await,
        Code::NotFound,
        "member not found",
    );

    let mut config = joining(directory.path(), 3, &token);
    config.etcd = Some(etcd.to_string());
    let three = start(config).await.unwrap();
    until("the new member's client URL", async || {
        members(&mut cluster).await[3].client_ur_ls == [format!("http://{etcd}")]
    })
    .await;
    until_settled(&zero, &[(0, "voter"), (1, "voter"), (2, "voter"), (3, "learner")]).await;
    assert!(is_learner(&three).await && !is_learner(&zero).await);
    let promoted = cluster.member_promote(MemberPromoteRequest { id: 4 }).await.unwrap().into_inner().members;
    assert_eq!((promoted[3].name.as_str(), promoted[3].is_learner), ("node-3", false));
    until_settled(&three, &[(0, "voter"), (1, "voter"), (2, "voter"), (3, "voter")]).await;
    assert!(!is_learner(&three).await);

    let remaining = cluster.member_remove(MemberRemoveRequest { id: 3 }).await.unwrap().into_inner().members;
    assert_eq!(remaining.iter().map(|member| member.id).collect::<Vec<_>>(), [1, 2, 4]);
    two.until_removed().await;
    for node in [zero, one, three] {
        node.stop().await;
    }
}
