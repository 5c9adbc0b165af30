//! Three real nodes in one process lose their leader while etcd's clients at the other nodes watch, hold leases and
//! wait for a lock. All of these continue by themselves.

use std::{path::Path, time::Duration};

use etcd::pb::{etcdserverpb as pb, v3lockpb as lock};
use etcd_rpc::{
    etcdserverpb::{
        kv_client::KvClient, lease_client::LeaseClient, maintenance_client::MaintenanceClient,
        watch_client::WatchClient,
    },
    v3lockpb::lock_client::LockClient,
};
use pb::{WatchCreateRequest, WatchRequest, watch_request::RequestUnion};
use server::{
    ServerConfig,
    config::{Member, TlsFiles},
    tls::CertificateAuthority,
};
use tokio_stream::StreamExt;
use tonic::{Code, Request, Status, transport::Channel};
use types::{ClusterId, NodeId};

use crate::{
    ports,
    support::{Running, config},
    three::start_all,
};

pub fn configs(directory: &Path) -> Vec<ServerConfig> {
    let authority = CertificateAuthority::open_or_create(&directory.join("ca")).unwrap();
    let members: Vec<Member> = (ports::free::<3>().into_iter().zip(0..))
        .map(|(peer, node)| Member {
            node,
            peer: Some(peer.to_string()),
            http: None,
            etcd: None,
            kafka: None,
            zone: None,
        })
        .collect();
    let of = |node: u64| {
        let mut config = config(&directory.join(node.to_string()));
        let cluster: ClusterId = config.cluster.parse().unwrap();
        let files = authority.issue(cluster, NodeId(node)).unwrap();
        (config.node, config.members) = (node, members.clone());
        config.etcd = Some("127.0.0.1:0".to_owned());
        config.tls =
            Some(TlsFiles { authority: files.authority, certificate: files.certificate, key: files.key });
        config
    };
    (0..3).map(of).collect()
}

pub async fn door(node: &Running) -> Channel {
    let address = node.ready.etcd.expect("the door is open");
    Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

async fn leader(door: &Channel) -> usize {
    let status = MaintenanceClient::new(door.clone()).status(pb::StatusRequest {}).await.unwrap();
    usize::try_from(status.into_inner().leader).unwrap() - 1
}

/// Repeats the call until there is a leader again. The test's own time limit ends it otherwise.
async fn through<T, F: Future<Output = Result<T, Status>>>(act: impl Fn() -> F) -> T {
    loop {
        match act().await {
            Ok(done) => return done,
            Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn grant(door: &Channel) -> i64 {
    let request = pb::LeaseGrantRequest { ttl: 60, id: 0 };
    LeaseClient::new(door.clone()).lease_grant(request).await.unwrap().into_inner().id
}

async fn keys(door: &Channel) -> Result<usize, Status> {
    let request = pb::RangeRequest { key: "jobs/".into(), range_end: "jobs0".into(), ..Default::default() };
    Ok(KvClient::new(door.clone()).range(request).await?.into_inner().kvs.len())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_leases_and_waiting_locks_outlive_the_leader() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let mut nodes = Vec::from(start_all(&configs).await);
    let at = leader(&door(&nodes[0]).await).await;
    let leading = nodes.remove(at);
    let (one, other) = (door(&nodes[0]).await, door(&nodes[1]).await);

    let (holding, waiting) = (grant(&one).await, grant(&other).await);
    let request = |lease| lock::LockRequest { name: "jobs".into(), lease };
    let held = LockClient::new(one.clone()).lock(request(holding)).await.unwrap().into_inner();
    let mut client = LockClient::new(other.clone());
    let next = tokio::spawn(async move { client.lock(request(waiting)).await });
    while keys(&one).await.unwrap() != 2 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let create = WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let mut watch = WatchClient::new(one.clone()).watch(requests).await.unwrap().into_inner();
    assert!(watch.next().await.unwrap().unwrap().created);

    leading.stop().await;
    through(|| async {
        let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
        KvClient::new(other.clone()).put(put).await
    })
    .await;
    let received = watch.next().await.unwrap().unwrap();
    assert_eq!(received.events[0].kv.as_ref().unwrap().value, "v");
    let kept = through(|| async {
        let asked = tokio_stream::once(pb::LeaseKeepAliveRequest { id: holding });
        let mut answers = LeaseClient::new(one.clone()).lease_keep_alive(asked).await?.into_inner();
        answers.next().await.expect("an answer")
    });
    assert_eq!(kept.await.ttl, 60);
    assert!(!next.is_finished(), "the lock is held");
    through(|| async {
        let request = lock::UnlockRequest { key: held.key.clone() };
        LockClient::new(one.clone()).unlock(request).await
    })
    .await;
    let key = next.await.unwrap().unwrap().into_inner().key;
    assert_eq!(key, format!("jobs/{waiting:x}"));
    drop(watch);
    for node in nodes {
        node.stop().await;
    }
}

fn with_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request
}

fn is_without_leader(status: &Status) {
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_wait_at_a_node_without_a_leader_are_notified() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let [node, second, third] = start_all(&configs).await;
    let door = door(&node).await;
    let create = || {
        let create = WatchCreateRequest { key: "k".into(), ..Default::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        tokio_stream::once(create).chain(tokio_stream::pending())
    };
    let mut client = WatchClient::new(door.clone());
    let mut watch = client.watch(with_leader(create())).await.unwrap().into_inner();
    assert!(watch.next().await.unwrap().unwrap().created);
    let keep = tokio_stream::once(pb::LeaseKeepAliveRequest { id: grant(&door).await });
    let keep = with_leader(keep.chain(tokio_stream::pending()));
    let mut leases = LeaseClient::new(door.clone());
    let mut kept = leases.lease_keep_alive(keep).await.unwrap().into_inner();
    assert_eq!(kept.next().await.unwrap().unwrap().ttl, 60);
    let http = |path: &str| reqwest::Client::new().get(node.url(path)).send();
    let events = http("/v1/keyspaces/default/watch").await.unwrap();
    assert_eq!(events.status(), 200);

    second.stop().await;
    third.stop().await;
    is_without_leader(&watch.next().await.unwrap().unwrap_err());
    is_without_leader(&kept.next().await.unwrap().unwrap_err());
    is_without_leader(&client.watch(with_leader(create())).await.unwrap_err());
    let received = events.text().await.unwrap();
    let last = received.trim_end().rsplit("\n\n").next().unwrap();
    assert!(last.starts_with("event: error\n") && last.contains("\"code\":\"NO_QUORUM\""), "{last}");
    let refused = http("/v1/keyspaces/default/watch").await.unwrap();
    let code = refused.headers()["quorate-error"].to_str().unwrap();
    assert_eq!((refused.status().as_u16(), code), (503, "NO_QUORUM"));
    // As in etcd, a watch that requires no leader is served from the local replica.
    let mut watch = client.watch(create()).await.unwrap().into_inner();
    assert!(watch.next().await.unwrap().unwrap().created);
    drop(watch);
    node.stop().await;
}
