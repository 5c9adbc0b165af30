//! The service `Lease` of the etcd API, called by an etcd client.

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::{kv_client::KvClient, lease_client::LeaseClient};
use tokio_stream::StreamExt;
use tonic::{Code, Status, transport::Channel};

use crate::support::{Running, config, start};

struct Door {
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
    node: Running,
    _directory: tempfile::TempDir,
}

impl Door {
    async fn open() -> Door {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config(directory.path());
        config.etcd = Some("127.0.0.1:0".to_owned());
        let node = start(config).await.unwrap();
        let address = node.ready.etcd.expect("the door is open");
        let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
        let (kv, lease) = (KvClient::new(channel.clone()), LeaseClient::new(channel));
        Door { kv, lease, node, _directory: directory }
    }

    async fn grant(&mut self, ttl: i64, id: i64) -> Result<pb::LeaseGrantResponse, Status> {
        Ok(self.lease.lease_grant(pb::LeaseGrantRequest { ttl, id }).await?.into_inner())
    }

    async fn revoke(&mut self, id: i64) -> Result<pb::LeaseRevokeResponse, Status> {
        Ok(self.lease.lease_revoke(pb::LeaseRevokeRequest { id }).await?.into_inner())
    }

    async fn time_to_live(&mut self, id: i64) -> pb::LeaseTimeToLiveResponse {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        self.lease.lease_time_to_live(request).await.unwrap().into_inner()
    }

    async fn list(&mut self) -> Vec<i64> {
        let listed = self.lease.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().into_inner();
        listed.leases.iter().map(|lease| lease.id).collect()
    }

    async fn put(&mut self, key: &str, lease: i64) -> Result<i64, Status> {
        let request = pb::PutRequest { key: key.to_owned().into(), lease, ..Default::default() };
        Ok(revision(self.kv.put(request).await?.into_inner().header))
    }

    async fn get(&mut self, key: &str) -> Option<i64> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let found = self.kv.range(request).await.unwrap().into_inner();
        found.kvs.first().map(|kv| kv.lease)
    }

    async fn stop(self) {
        drop((self.kv, self.lease));
        self.node.stop().await;
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.expect("every answer has a head").revision
}

fn refusal<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test]
async fn a_lease_is_granted_and_takes_its_keys_with_it() {
    let mut door = Door::open().await;
    let granted = door.grant(100, 0).await.unwrap();
    assert!(granted.id > 0 && granted.ttl == 100 && granted.error.is_empty(), "{granted:?}");
    assert_eq!(revision(granted.header), 1, "no key has changed");
    assert_eq!(door.put("a", granted.id).await.unwrap(), 2);
    door.put("b", granted.id).await.unwrap();
    assert_eq!(door.get("a").await, Some(granted.id));
    let shown = door.time_to_live(granted.id).await;
    assert_eq!((shown.id, shown.granted_ttl), (granted.id, 100));
    assert!((90..100).contains(&shown.ttl), "what is left is cut off: {}", shown.ttl);
    assert_eq!(shown.keys, ["a", "b"]);
    let revoked = door.revoke(granted.id).await.unwrap();
    assert_eq!(revision(revoked.header), 4, "all keys go at one revision");
    assert_eq!((door.get("a").await, door.get("b").await), (None, None));
    let not_found = (Code::NotFound, "etcdserver: requested lease not found".to_owned());
    assert_eq!(refusal(door.revoke(granted.id).await), not_found);
    assert_eq!(refusal(door.put("a", granted.id).await), not_found);
    door.stop().await;
}

#[tokio::test]
async fn times_and_ids_are_as_etcd_has_them() {
    let mut door = Door::open().await;
    assert_eq!(door.grant(0, 0).await.unwrap().ttl, 2);
    let large = i64::MAX - 1;
    for id in [7, 0x4abc_def0_1234_5678, large] {
        let granted = door.grant(9_000_000_000, id).await.unwrap();
        assert_eq!((granted.id, granted.ttl), (id, 9_000_000_000));
        door.put("k", id).await.unwrap();
        assert_eq!(door.get("k").await, Some(id));
    }
    let exists = (Code::FailedPrecondition, "etcdserver: lease already exists".to_owned());
    assert_eq!(refusal(door.grant(60, 7).await), exists);
    let too_large = (Code::OutOfRange, "etcdserver: too large lease TTL".to_owned());
    assert_eq!(refusal(door.grant(9_000_000_001, 0).await), too_large);
    assert_eq!(door.grant(60, -7).await.unwrap_err().code(), Code::InvalidArgument);
    let listed = door.list().await;
    assert!(listed.len() == 4 && [7, large].iter().all(|id| listed.contains(id)), "{listed:?}");
    for id in [99, -7, 0] {
        let shown = door.time_to_live(id).await;
        assert_eq!((shown.id, shown.ttl, shown.granted_ttl, shown.keys.len()), (id, -1, 0, 0));
    }
    door.stop().await;
}

#[tokio::test]
async fn keep_alives_are_answered_in_order_and_unknown_leases_have_no_time() {
    let mut door = Door::open().await;
    let id = door.grant(2, 0).await.unwrap().id;
    let ids: Vec<i64> = (0..100).flat_map(|number| [id, 1_000 + number]).collect();
    let requests = ids.clone().into_iter().map(|id| pb::LeaseKeepAliveRequest { id });
    let answers = door.lease.lease_keep_alive(tokio_stream::iter(requests)).await.unwrap().into_inner();
    let answers: Vec<_> =
        answers.map(|answer| answer.unwrap()).map(|answer| (answer.id, answer.ttl)).collect().await;
    let expected: Vec<(i64, i64)> =
        ids.iter().map(|asked| (*asked, if *asked == id { 2 } else { 0 })).collect();
    assert_eq!(answers, expected, "and the stream ends after the last");
    door.stop().await;
}

#[tokio::test]
async fn a_stream_of_keep_alives_ends_with_a_status_when_the_node_stops() {
    let mut door = Door::open().await;
    let id = door.grant(60, 0).await.unwrap().id;
    let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id }).chain(tokio_stream::pending());
    let mut answers = door.lease.lease_keep_alive(requests).await.unwrap().into_inner();
    assert_eq!(answers.message().await.unwrap().unwrap().ttl, 60);
    door.stop().await;
    assert_eq!(
        refusal(answers.message().await),
        (Code::Unavailable, "etcdserver: server stopped".to_owned())
    );
}

#[tokio::test]
async fn a_lease_that_nobody_keeps_ends() {
    let mut door = Door::open().await;
    let id = door.grant(2, 0).await.unwrap().id;
    door.put("a", id).await.unwrap();
    while door.get("a").await.is_some() {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(door.time_to_live(id).await.ttl, -1);
    assert_eq!(door.list().await, [0_i64; 0]);
    door.stop().await;
}
