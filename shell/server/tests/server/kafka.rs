//! The Kafka API in the versions of the Java client, which the end-to-end tests cannot run, and in situations that
//! real clients do not produce on demand.

use std::path::Path;

use bytes::Bytes;
use kafka::{
    Api, Code,
    codec::{Reader, Topic, Wire, Writer},
    messages::*,
};
use reqwest::Method;
use serde_json::{Value, json};
use server::config::KafkaDoor;
use stream::{NewRecord, Producer, batch};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    cluster,
    joining::{joining, until},
    nodes::{accepted, until_settled},
    ports,
    support::{self, Running},
    three::start_all,
};

const TOPIC: &str = "orders";
const ID: &str = "billing";

/// A connection that uses the newest version of each request.
struct Client(TcpStream);

impl Client {
    async fn connect(node: &Running) -> Client {
        Client(TcpStream::connect(node.ready.kafka.unwrap()).await.unwrap())
    }

    async fn send(&mut self, api: Api, request: &impl Wire) {
        let version = *api.versions().end();
        // The correlation ID is 0, and the client's ID is empty.
        let mut frame = [api as i16, version, 0, 0, 0].map(i16::to_be_bytes).concat();
        frame.extend(api.is_flexible(version).then_some(0));
        frame.extend(Writer::new(version, api.is_flexible(version)).nested(request));
        self.0.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).await.unwrap();
    }

    /// `None` if the server closed the connection.
    async fn receive<T: Wire>(&mut self, api: Api) -> Option<T> {
        let mut frame = vec![0; self.0.read_u32().await.ok()? as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        let (version, flexible) = (*api.versions().end(), api.is_flexible(*api.versions().end()));
        let body = Bytes::from(frame).slice(4 + usize::from(flexible)..);
        Some(T::read(&mut Reader::new(body, version, flexible)).unwrap())
    }

    async fn call<T: Wire>(&mut self, api: Api, request: &impl Wire) -> Option<T> {
        self.send(api, request).await;
        self.receive(api).await
    }

    /// Also creates the topic.
    async fn metadata(&mut self) -> Option<MetadataResponse> {
        let topics = Some(vec![WantedTopic { name: Some(TOPIC.into()), ..Default::default() }]);
        self.call(Api::Metadata, &MetadataRequest { topics, ..Default::default() }).await
    }

    async fn produce(&mut self, batch: Vec<u8>, acks: i16) {
        let partitions = vec![ProducePartition { index: 0, records: batch.into() }];
        let topics = vec![Topic { name: TOPIC.into(), partitions }];
        self.send(Api::Produce, &ProduceRequest { transactional_id: None, acks, timeout_ms: 30_000, topics })
            .await;
    }

    async fn produced(&mut self) -> Option<ProducedPartition> {
        Some(self.receive::<ProduceResponse>(Api::Produce).await?.topics[0].partitions.remove(0))
    }

    async fn init(&mut self) -> Producer {
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        let response: InitProducerIdResponse = self.call(Api::InitProducerId, &request).await.unwrap();
        Producer { id: response.producer_id, epoch: response.producer_epoch }
    }

    /// Writes the first batch of a transaction.
    async fn write(&mut self, producer: Producer) -> ProducedPartition {
        self.produce(batch::encode_from(producer, 0, true, &[&NewRecord::default()], 1), -1).await;
        self.produced().await.unwrap()
    }

    async fn end(&mut self, Producer { id, epoch }: Producer, committed: bool) -> Option<(Code, i16)> {
        let request =
            EndTxnRequest { transactional_id: ID.into(), producer_id: id, producer_epoch: epoch, committed };
        let response: EndTxnResponse = self.call(Api::EndTxn, &request).await?;
        Some((response.error_code, response.producer_epoch))
    }

    async fn fetch_committed(&mut self) -> FetchedPartition {
        let topic_id = self.metadata().await.unwrap().topics[0].topic_id;
        let partitions = vec![FetchPartition { partition_max_bytes: i32::MAX, ..Default::default() }];
        let topics = vec![FetchTopic { topic_id, partitions, ..Default::default() }];
        let request = FetchRequest { max_bytes: i32::MAX, isolation_level: 1, topics, ..Default::default() };
        self.call::<FetchResponse>(Api::Fetch, &request).await.unwrap().topics[0].partitions.remove(0)
    }
}

fn door(listen: String) -> KafkaDoor {
    KafkaDoor { listen, auto_create_topics: true, ..KafkaDoor::default() }
}

async fn single(directory: &Path, sasl: bool) -> Running {
    let mut config = support::config(directory);
    config.kafka = Some(KafkaDoor { sasl, ..door("127.0.0.1:0".into()) });
    support::start(config).await.unwrap()
}

fn batch_of(bytes: usize) -> Vec<u8> {
    batch::encode(&[&NewRecord { value: Some(vec![7; bytes].into()), ..NewRecord::default() }], 1)
}

#[tokio::test]
async fn a_batch_behind_a_failed_one_gets_the_same_error() {
    let directory = tempfile::tempdir().unwrap();
    let node = single(directory.path(), false).await;
    let mut client = Client::connect(&node).await;
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let response: InitProducerIdResponse = client.call(Api::InitProducerId, &request).await.unwrap();
    let producer = Producer { id: response.producer_id, epoch: response.producer_epoch };
    let (missing, gap) = (Code::UNKNOWN_TOPIC_OR_PARTITION, Code::OUT_OF_ORDER_SEQUENCE_NUMBER);
    for (sequence, code) in
        [(0, missing), (1, missing), (2, missing), (0, Code::NONE), (3, gap), (1, Code::NONE)]
    {
        client.produce(batch::encode_from(producer, sequence, false, &[&NewRecord::default()], 1), -1).await;
        assert_eq!(client.produced().await.unwrap().error_code, code, "sequence {sequence}");
        // The topic exists from the second batch on.
        client.metadata().await;
    }
    node.stop().await;
}

#[tokio::test]
async fn pipelined_requests_of_all_sizes_keep_their_order() {
    let directory = tempfile::tempdir().unwrap();
    let node = single(directory.path(), false).await;
    let mut client = Client::connect(&node).await;
    client.metadata().await;
    for bytes in [10, 300_000, 20, 65_400, 70_000].repeat(4) {
        client.produce(batch_of(bytes), -1).await;
        client.produce(vec![2; 5], 1).await;
        client.produce(batch_of(1), 0).await;
    }
    for round in 0..20 {
        assert_eq!(client.produced().await.unwrap().base_offset, 2 * round);
        assert_eq!(client.produced().await.unwrap().error_code, Code::CORRUPT_MESSAGE);
    }
    client.produce(batch_of(1), 0).await;
    client.0.shutdown().await.unwrap();
    assert_eq!(client.produced().await, None);
    assert_eq!(Client::connect(&node).await.fetch_committed().await.high_watermark, 41);
    node.stop().await;
}

#[tokio::test]
async fn in_version_2_a_forgotten_producer_cannot_commit_and_continues_after_an_abort() {
    let directory = tempfile::tempdir().unwrap();
    let node = single(directory.path(), false).await;
    let mut client = Client::connect(&node).await;
    client.metadata().await;
    let forgotten = Producer { id: 7, epoch: 3 };
    assert_eq!(client.end(forgotten, true).await, Some((Code::TRANSACTION_ABORTABLE, -1)));
    let abort =
        EndTxnRequest { transactional_id: ID.into(), producer_id: 7, producer_epoch: 3, committed: false };
    let response: EndTxnResponse = client.call(Api::EndTxn, &abort).await.unwrap();
    let next = Producer { id: response.producer_id, epoch: response.producer_epoch };
    assert_eq!(client.write(next).await.error_code, Code::NONE);
    assert_eq!(client.end(forgotten, false).await, Some((Code::INVALID_PRODUCER_ID_MAPPING, -1)));
    assert_eq!(client.end(next, true).await, Some((Code::NONE, 1)));
    node.stop().await;
}

#[tokio::test]
async fn in_version_2_late_requests_cannot_reach_the_next_transaction() {
    let directory = tempfile::tempdir().unwrap();
    let node = single(directory.path(), false).await;
    let mut client = Client::connect(&node).await;
    client.metadata().await;
    let first = client.init().await;
    let second = Producer { epoch: 1, ..first };
    assert_eq!(client.write(first).await.base_offset, 0);
    assert_eq!(client.end(first, true).await, Some((Code::NONE, 1)));
    assert_eq!(client.end(first, true).await, Some((Code::NONE, 1)), "a retry");
    assert_eq!(client.write(second).await.base_offset, 2);
    assert_eq!(client.write(first).await.error_code, Code::INVALID_PRODUCER_EPOCH);
    assert_eq!(client.end(first, true).await, Some((Code::PRODUCER_FENCED, -1)));
    assert_eq!(client.fetch_committed().await.last_stable_offset, 2);
    assert_eq!(client.end(second, false).await, Some((Code::NONE, 2)));
    let aborted = client.fetch_committed().await.aborted_transactions;
    assert_eq!(aborted, [AbortedTransaction { producer_id: first.id, first_offset: 2 }]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failover_only_a_new_connection_ends_a_transaction() {
    let directory = tempfile::tempdir().unwrap();
    let (mut configs, addresses) = (cluster::configs(directory.path()), ports::free::<3>());
    for (config, address) in configs.iter_mut().zip(addresses) {
        config.kafka = Some(door(address.to_string()));
        for (member, address) in config.members.iter_mut().zip(addresses) {
            member.kafka = Some(address.to_string());
        }
    }
    let mut nodes = Vec::from(start_all(&configs).await);
    let leader_id = Client::connect(&nodes[0]).await.metadata().await.unwrap().controller_id;
    let leader = nodes.remove(leader_id as usize);
    let mut client = Client::connect(&leader).await;
    let producer = client.init().await;
    assert_eq!(client.write(producer).await.base_offset, 0);
    let mut old = [Client::connect(&nodes[0]).await, Client::connect(&nodes[1]).await];
    for follower in &mut old {
        follower.metadata().await;
        let refused = follower.write(producer).await;
        assert_eq!(
            (refused.error_code, refused.current_leader.leader_id),
            (Code::NOT_LEADER_OR_FOLLOWER, leader_id)
        );
    }
    drop(client);
    leader.stop().await;

    let leader_id = old[0].metadata().await.unwrap().controller_id;
    let next = nodes.iter().position(|node| node.ready.node.0 == leader_id as u64).unwrap();
    assert_eq!(old[next].end(producer, false).await, None);
    assert_eq!(Client::connect(&nodes[next]).await.end(producer, true).await, Some((Code::NONE, 1)));
    futures_util::future::join_all(nodes.into_iter().map(Running::stop)).await;
}

#[tokio::test]
async fn with_sasl_only_the_password_of_a_current_user_gives_access() {
    let directory = tempfile::tempdir().unwrap();
    let node = single(directory.path(), true).await;
    let (http, user) = (reqwest::Client::new(), node.url("/v1/kafka/users/ann"));
    let has_access = async |message: Option<&'static str>| {
        let mut client = Client::connect(&node).await;
        let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
        client.call::<SaslHandshakeResponse>(Api::SaslHandshake, &handshake).await.unwrap();
        if let Some(message) = message {
            let request = SaslAuthenticateRequest { auth_bytes: message.into() };
            client.call::<SaslAuthenticateResponse>(Api::SaslAuthenticate, &request).await.unwrap();
        }
        client.metadata().await.is_some()
    };
    assert_eq!(http.put(&user).json(&json!({"password": "right"})).send().await.unwrap().status(), 200);
    assert_eq!(Client::connect(&node).await.metadata().await, None);
    assert!(!has_access(None).await && !has_access(Some("\0ann\0wrong")).await);
    assert!(has_access(Some("\0ann\0right")).await);
    assert_eq!(http.delete(&user).send().await.unwrap().status(), 200);
    assert!(!has_access(Some("\0ann\0right")).await);
    node.stop().await;
}

#[tokio::test]
async fn a_stored_user_is_held_to_the_grants_and_limits_until_its_removal() {
    let directory = tempfile::tempdir().unwrap();
    let node = single(directory.path(), false).await;
    let http = reqwest::Client::new();
    let change = async |method: Method, path: &str, body: Value| {
        let request = http.request(method, node.url(path));
        let request = if body.is_null() { request } else { request.json(&body) };
        request.send().await.unwrap().error_for_status().unwrap();
    };
    let log_in = async || {
        let mut client = Client::connect(&node).await;
        let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into() };
        client.call::<SaslHandshakeResponse>(Api::SaslHandshake, &handshake).await.unwrap();
        let request = SaslAuthenticateRequest { auth_bytes: "\0ann\0correct-horse".into() };
        let response: SaslAuthenticateResponse = client.call(Api::SaslAuthenticate, &request).await.unwrap();
        assert_eq!(response.error_code, Code::NONE);
        client
    };
    let ann = json!({"name": "ann", "password": "correct-horse", "limits": {"connections": 1}});
    change(Method::POST, "/v1/users", ann).await;
    let write = json!({"action": "write", "keyspace": "default", "kind": "streams", "name": TOPIC});
    change(Method::PATCH, "/v1/roles/user:ann", json!({"grant": [write]})).await;

    let mut ann = log_in().await;
    let created = ann.metadata().await.unwrap().topics[0].error_code;
    assert_eq!(created, Code::TOPIC_AUTHORIZATION_FAILED, "creating a topic needs manage");
    assert_eq!(log_in().await.receive::<MetadataResponse>(Api::Metadata).await, None, "a second connection");
    let mut local = Client::connect(&node).await;
    local.metadata().await.unwrap();
    assert_eq!(ann.fetch_committed().await.error_code, Code::TOPIC_AUTHORIZATION_FAILED);
    let foreign = local.init().await;
    assert_eq!(ann.write(foreign).await.error_code, Code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    assert_eq!(local.write(foreign).await.base_offset, 0);

    change(Method::DELETE, "/v1/users/ann", Value::Null).await;
    assert_eq!(ann.receive::<MetadataResponse>(Api::Metadata).await, None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_and_replicas_follow_the_voters() {
    let directory = tempfile::tempdir().unwrap();
    let (mut configs, listens) = (cluster::configs(directory.path()), ports::free::<4>());
    for (config, listen) in configs.iter_mut().zip(listens) {
        config.kafka = Some(door(listen.to_string()));
        for (member, listen) in config.members.iter_mut().zip(listens) {
            member.kafka = Some(listen.to_string());
        }
    }
    let [zero, one, two] = start_all(&configs).await;
    let mut client = Client::connect(&zero).await;
    let mut are_announced = async |nodes: &[i32]| {
        let metadata = client.metadata().await.unwrap();
        let brokers = metadata.brokers.iter().map(|broker| (broker.node_id, broker.port));
        let partition = metadata.topics[0].partitions.first();
        brokers.eq(nodes.iter().map(|node| (*node, i32::from(listens[*node as usize].port()))))
            && partition
                .is_some_and(|partition| partition.replica_nodes == nodes && partition.isr_nodes == nodes)
    };
    until("the founders", async || are_announced(&[0, 1, 2]).await).await;

    let [peer] = ports::free();
    let new = json!({"peer": peer.to_string(), "kafka": listens[3].to_string(), "learner": true});
    let invited = accepted(&zero, Method::PUT, "/v1/nodes/3", new).await;
    let mut config = joining(directory.path(), 3, invited["token"].as_str().unwrap());
    config.kafka = Some(door(listens[3].to_string()));
    let three = support::start(config).await.unwrap();
    until_settled(&zero, &[(0, "voter"), (1, "voter"), (2, "voter"), (3, "learner")]).await;
    assert!(are_announced(&[0, 1, 2]).await, "a learner is no broker");

    accepted(&zero, Method::POST, "/v1/nodes/3/promote", Value::Null).await;
    until("the new broker", async || are_announced(&[0, 1, 2, 3]).await).await;
    accepted(&zero, Method::POST, "/v1/nodes/1/remove", Value::Null).await;
    until("the remaining brokers", async || are_announced(&[0, 2, 3]).await).await;
    one.until_removed().await;
    for node in [zero, two, three] {
        node.stop().await;
    }
}
