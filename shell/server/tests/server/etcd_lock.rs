//! The services `Lock` and `Election` of the etcd API, called by an etcd client.

use std::time::Duration;

use election::LeaderKey;
use etcd::pb::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use etcd_rpc::{
    etcdserverpb::{kv_client::KvClient, lease_client::LeaseClient},
    v3electionpb::election_client::ElectionClient,
    v3lockpb::lock_client::LockClient,
};
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tonic::{Code, Request, Status, transport::Channel};

use crate::support::{Running, config, start};

struct Door {
    channel: Channel,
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
        Door { channel, node, _directory: directory }
    }

    async fn lease(&self) -> i64 {
        let request = pb::LeaseGrantRequest { ttl: 60, id: 0 };
        LeaseClient::new(self.channel.clone()).lease_grant(request).await.unwrap().into_inner().id
    }

    async fn revoke(&self, id: i64) {
        let request = pb::LeaseRevokeRequest { id };
        LeaseClient::new(self.channel.clone()).lease_revoke(request).await.unwrap();
    }

    fn lock(&self, name: &str, lease: i64) -> JoinHandle<Result<lock::LockResponse, Status>> {
        let mut client = LockClient::new(self.channel.clone());
        let request = lock::LockRequest { name: name.to_owned().into(), lease };
        tokio::spawn(async move { Ok(client.lock(request).await?.into_inner()) })
    }

    async fn unlock(&self, key: impl Into<bytes::Bytes>) -> Result<lock::UnlockResponse, Status> {
        let request = lock::UnlockRequest { key: key.into() };
        Ok(LockClient::new(self.channel.clone()).unlock(request).await?.into_inner())
    }

    fn election(&self) -> ElectionClient<Channel> {
        ElectionClient::new(self.channel.clone())
    }

    fn campaign(&self, name: &str, lease: i64, value: &str) -> JoinHandle<Result<LeaderKey, Status>> {
        let (mut client, value) = (self.election(), value.to_owned().into());
        let request = election::CampaignRequest { name: name.to_owned().into(), lease, value };
        tokio::spawn(async move { Ok(client.campaign(request).await?.into_inner().leader.expect("who won")) })
    }

    async fn leader(&self, name: &str) -> Result<(String, i64), Status> {
        let request = election::LeaderRequest { name: name.to_owned().into() };
        let kv = self.election().leader(request).await?.into_inner().kv.expect("a leader has a key");
        Ok((String::from_utf8_lossy(&kv.value).into_owned(), kv.version))
    }

    async fn proclaim(&self, leader: &LeaderKey, value: &str) -> Result<(), Status> {
        let request =
            election::ProclaimRequest { leader: Some(leader.clone()), value: value.to_owned().into() };
        self.election().proclaim(request).await.map(drop)
    }

    async fn resign(&self, leader: &LeaderKey) {
        let request = election::ResignRequest { leader: Some(leader.clone()) };
        self.election().resign(request).await.unwrap();
    }

    /// The keys with this prefix, in the order of their creation.
    async fn keys(&self, prefix: &str) -> Vec<String> {
        let mut end = prefix.as_bytes().to_vec();
        *end.last_mut().unwrap() += 1;
        let request = pb::RangeRequest {
            key: prefix.to_owned().into(),
            range_end: end.into(),
            sort_target: pb::range_request::SortTarget::Create as i32,
            ..Default::default()
        };
        let found = KvClient::new(self.channel.clone()).range(request).await.unwrap().into_inner();
        found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect()
    }

    /// Waits until there are this many keys. The test's own time limit ends it otherwise.
    async fn until(&self, prefix: &str, count: usize) {
        while self.keys(prefix).await.len() != count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn stop(self) {
        self.node.stop().await;
    }
}

fn refusal<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.unwrap_err();
    (status.code(), status.message().to_owned())
}

fn unknown(message: &str) -> (Code, String) {
    (Code::Unknown, message.to_owned())
}

#[tokio::test]
async fn a_waiter_acquires_the_lock_after_its_holder() {
    let door = Door::open().await;
    let (first, second) = (door.lease().await, door.lease().await);
    let held = door.lock("jobs", first).await.unwrap().unwrap();
    assert_eq!(held.key, format!("jobs/{first:x}"));
    // The same lease has the same place.
    assert_eq!(door.lock("jobs", first).await.unwrap().unwrap().key, held.key);
    let waiting = door.lock("jobs", second);
    door.until("jobs/", 2).await;
    assert!(!waiting.is_finished());
    door.unlock(held.key).await.unwrap();
    let key = waiting.await.unwrap().unwrap().key;
    assert_eq!(door.keys("jobs/").await, [format!("jobs/{second:x}")]);
    door.unlock(key).await.unwrap();
    assert_eq!(refusal(door.unlock("").await), unknown("etcdserver: key is not provided"));
    door.unlock("jobs/nobody").await.unwrap();
    let refused = refusal(door.lock("jobs", 0x123).await.unwrap());
    assert_eq!(refused, unknown("etcdserver: requested lease not found"));
    door.stop().await;
}

#[tokio::test]
async fn a_lock_without_a_lease_gets_one() {
    let door = Door::open().await;
    let held = door.lock("jobs", 0).await.unwrap().unwrap();
    assert_eq!(door.keys("jobs/").await, [String::from_utf8_lossy(&held.key).into_owned()]);
    door.stop().await;
}

#[tokio::test]
async fn a_client_that_goes_away_gives_up_its_place() {
    let door = Door::open().await;
    let leases = [door.lease().await, door.lease().await, door.lease().await];
    let held = door.lock("jobs", leases[0]).await.unwrap().unwrap();
    let gone = door.lock("jobs", leases[1]);
    door.until("jobs/", 2).await;
    let last = door.lock("jobs", leases[2]);
    door.until("jobs/", 3).await;
    gone.abort();
    door.until("jobs/", 2).await;
    assert_eq!(door.keys("jobs/").await, [0, 2].map(|at| format!("jobs/{:x}", leases[at])));
    door.unlock(held.key).await.unwrap();
    last.await.unwrap().unwrap();
    // A lease that was granted for the call ends with it.
    let gone = door.lock("jobs", 0);
    door.until("jobs/", 2).await;
    gone.abort();
    door.until("jobs/", 1).await;
    // A call whose time is up releases its place too.
    let mut request = Request::new(lock::LockRequest { name: "jobs".into(), lease: leases[0] });
    request.set_timeout(Duration::from_millis(300));
    let late = LockClient::new(door.channel.clone()).lock(request).await.unwrap_err();
    assert!(matches!(late.code(), Code::DeadlineExceeded | Code::Cancelled), "{late:?}");
    door.until("jobs/", 1).await;
    door.stop().await;
}

#[tokio::test]
async fn a_waiter_whose_lease_ends_is_notified() {
    let door = Door::open().await;
    let (first, second) = (door.lease().await, door.lease().await);
    door.lock("jobs", first).await.unwrap().unwrap();
    let waiting = door.lock("jobs", second);
    door.until("jobs/", 2).await;
    door.revoke(second).await;
    assert_eq!(refusal(waiting.await.unwrap()), unknown("mutex: session is expired"));
    door.stop().await;
}

#[tokio::test]
async fn candidates_lead_one_after_the_other() {
    let door = Door::open().await;
    assert_eq!(refusal(door.leader("boss").await), unknown("election: no leader"));
    let (first, second) = (door.lease().await, door.lease().await);
    let leader = door.campaign("boss", first, "one").await.unwrap().unwrap();
    assert_eq!(leader.key, format!("boss/{first:x}"));
    assert_eq!((leader.name.as_ref(), leader.rev, leader.lease), (&b"boss"[..], 2, first));
    assert_eq!(door.leader("boss").await.unwrap(), ("one".to_owned(), 1));
    door.proclaim(&leader, "one again").await.unwrap();
    assert_eq!(door.leader("boss").await.unwrap(), ("one again".to_owned(), 2));
    let waiting = door.campaign("boss", second, "two");
    door.until("boss/", 2).await;
    assert!(!waiting.is_finished());
    door.resign(&leader).await;
    let next = waiting.await.unwrap().unwrap();
    assert_eq!(next.lease, second);
    assert_eq!(door.leader("boss").await.unwrap(), ("two".to_owned(), 1));
    assert_eq!(refusal(door.proclaim(&leader, "old").await), unknown("election: not leader"));
    // A candidate that does not lead has nothing to resign from.
    door.resign(&leader).await;
    assert_eq!(door.leader("boss").await.unwrap().0, "two");
    let nobody = door.election().resign(election::ResignRequest { leader: None }).await;
    assert_eq!(refusal(nobody), unknown("\"leader\" field must be provided"));
    door.stop().await;
}

#[tokio::test]
async fn an_observer_receives_every_leader_and_every_proclamation() {
    let door = Door::open().await;
    let request = election::LeaderRequest { name: "boss".into() };
    let mut observed = door.election().observe(request).await.unwrap().into_inner();
    let (first, second) = (door.lease().await, door.lease().await);
    let leader = door.campaign("boss", first, "a").await.unwrap().unwrap();
    let mut values = Vec::new();
    let leader_value = |answer: Option<Result<election::LeaderResponse, Status>>| {
        let kv = answer.expect("it goes on").unwrap().kv.expect("a leader");
        (String::from_utf8_lossy(&kv.value).into_owned(), kv.lease)
    };
    values.push(leader_value(observed.next().await));
    let waiting = door.campaign("boss", second, "d");
    door.until("boss/", 2).await;
    for value in ["b", "c"] {
        door.proclaim(&leader, value).await.unwrap();
    }
    door.resign(&leader).await;
    waiting.await.unwrap().unwrap();
    for _ in 0..3 {
        values.push(leader_value(observed.next().await));
    }
    let expected = [("a", first), ("b", first), ("c", first), ("d", second)];
    assert_eq!(values, expected.map(|(value, lease)| (value.to_owned(), lease)));
    drop(observed);
    door.stop().await;
}
