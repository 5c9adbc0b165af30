//! Users, roles and permissions of the etcd API, compared with recorded responses of etcd 3.5 to the same requests.

use std::{net::SocketAddr, path::Path};

use etcd::pb::etcdserverpb as pb;
use etcd_rpc::etcdserverpb::{kv_client::KvClient, watch_client::WatchClient};
use pb::watch_request::RequestUnion;
use reqwest::Client;
use serde_json::{Value, json};
use server::{
    ServerConfig,
    config::{ClientCertificates, Member, TlsFiles},
    tls::CertificateAuthority,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, transport::Endpoint};
use types::{ClusterId, NodeId};

use crate::{
    certificates::{Authority, NOW, channel, connector, with_tls},
    ports,
    support::{Running, config, start},
};

/// An etcd API, and a client of its JSON gateway.
#[derive(Clone)]
pub struct Door {
    etcd: SocketAddr,
    client: Client,
    pub token: Option<String>,
}

impl Door {
    pub fn of(node: &Running) -> Door {
        Door { etcd: node.ready.etcd.unwrap(), client: Client::new(), token: None }
    }

    /// The response without its header, or the error's code and message.
    pub async fn ask(&self, path: &str, body: &str) -> Result<Value, (i64, String)> {
        let mut request = self.client.post(format!("http://{}/v3/{path}", self.etcd)).body(body.to_owned());
        if let Some(token) = &self.token {
            request = request.header("Authorization", token);
        }
        let response = request.send().await.unwrap();
        let good = response.status() == 200;
        let text = response.text().await.unwrap();
        let mut answer: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{path}: {text}"));
        if good {
            answer.as_object_mut().unwrap().remove("header");
            return Ok(answer);
        }
        Err((answer["code"].as_i64().unwrap(), answer["message"].as_str().unwrap().to_owned()))
    }

    /// A client that is logged in as this user.
    pub async fn login(&self, name: &str, password: &str) -> Door {
        let body = json!({"name": name, "password": password}).to_string();
        let anybody = Door { token: None, ..self.clone() };
        let answer = anybody.ask("auth/authenticate", &body).await.unwrap();
        Door { token: Some(answer["token"].as_str().unwrap().to_owned()), ..self.clone() }
    }

    /// Creates root, and `bob`, who may read and write from `foo` up to `fop`, read `rare`, and write `wide`. Then
    /// switches checks on.
    pub async fn enable(&self) {
        for (path, body) in [
            ("auth/user/add", r#"{"name":"root","password":"rootpw"}"#),
            ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
            ("auth/role/add", r#"{"name":"r"}"#),
            // Permissions on foo..fop, rare, wide.
            (
                "auth/role/grant",
                r#"{"name":"r","perm":{"permType":"READWRITE","key":"Zm9v","range_end":"Zm9w"}}"#,
            ),
            ("auth/role/grant", r#"{"name":"r","perm":{"permType":"READ","key":"cmFyZQ=="}}"#),
            ("auth/role/grant", r#"{"name":"r","perm":{"permType":"WRITE","key":"d2lkZQ=="}}"#),
            ("auth/user/add", r#"{"name":"bob","password":"bobpw"}"#),
            ("auth/user/grant", r#"{"user":"bob","role":"r"}"#),
            ("auth/enable", "{}"),
        ] {
            assert_eq!(self.ask(path, body).await, Ok(json!({})), "{path} {body}");
        }
    }
}

pub fn with_door(directory: &Path) -> ServerConfig {
    let mut config = config(directory);
    config.etcd = Some("127.0.0.1:0".to_owned());
    config
}

pub fn denied() -> Result<Value, (i64, String)> {
    Err((7, "etcdserver: permission denied".to_owned()))
}

pub fn nobody() -> Result<Value, (i64, String)> {
    Err((3, "etcdserver: user name is empty".to_owned()))
}

fn bad_token() -> Result<Value, (i64, String)> {
    Err((16, "etcdserver: invalid auth token".to_owned()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_and_their_refusals_are_in_etcd_s_words() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(with_door(directory.path())).await.unwrap();
    let mut door = Door::of(&node);
    let failed = |code: i64, words: &str| Err((code, format!("etcdserver: {words}")));
    let done = || Ok(json!({}));
    for (path, body, expected) in [
        ("auth/status", r#"{}"#, Ok(json!({"authRevision": "1"}))),
        ("auth/role/grant", r#"{"name":"nope","perm":{"key":"YQ=="}}"#, failed(9, "role name not found")),
        ("auth/role/add", r#"{"name":"r1"}"#, done()),
        ("auth/role/add", r#"{"name":"r1"}"#, failed(9, "role name already exists")),
        ("auth/role/add", r#"{}"#, failed(3, "role name is empty")),
        ("auth/role/grant", r#"{"name":"r1"}"#, failed(3, "permission not given")),
        (
            "auth/role/grant",
            r#"{"name":"r1","perm":{"key":"","range_end":"AA=="}}"#,
            failed(3, "invalid auth management"),
        ),
        (
            "auth/role/grant",
            r#"{"name":"r1","perm":{"key":"Yg==","range_end":"YQ=="}}"#,
            failed(3, "invalid auth management"),
        ),
        (
            "auth/role/grant",
            r#"{"name":"r1","perm":{"key":"Yg==","range_end":"AA==","permType":"READWRITE"}}"#,
            done(),
        ),
        (
            "auth/role/grant",
            r#"{"name":"r1","perm":{"key":"YQ==","range_end":"Yg==","permType":"WRITE"}}"#,
            done(),
        ),
        (
            "auth/role/get",
            r#"{"role":"r1"}"#,
            Ok(json!({"perm":[
                {"permType":"WRITE","key":"YQ==","range_end":"Yg=="},
                {"permType":"READWRITE","key":"Yg==","range_end":"AA=="}]})),
        ),
        (
            "auth/role/revoke",
            r#"{"role":"r1","key":"YQ=="}"#,
            failed(9, "permission is not granted to the role"),
        ),
        ("auth/role/revoke", r#"{"role":"r1","key":"YQ==","range_end":"Yg=="}"#, done()),
        ("auth/user/add", r#"{"name":"u1","password":"x"}"#, done()),
        ("auth/user/add", r#"{"name":"u1","password":"x"}"#, failed(9, "user name already exists")),
        ("auth/user/add", r#"{"password":"x"}"#, failed(3, "user name is empty")),
        ("auth/user/add", r#"{"name":"np","options":{"no_password":true}}"#, done()),
        ("auth/user/grant", r#"{"user":"u1","role":"zz"}"#, failed(9, "role name not found")),
        ("auth/user/grant", r#"{"user":"zz","role":"r1"}"#, failed(9, "user name not found")),
        ("auth/user/grant", r#"{"user":"u1","role":"root"}"#, done()),
        ("auth/user/grant", r#"{"user":"u1","role":"root"}"#, done()),
        ("auth/user/revoke", r#"{"name":"u1","role":"r1"}"#, failed(9, "role is not granted to the user")),
        ("auth/user/get", r#"{"name":"zz"}"#, failed(9, "user name not found")),
        ("auth/role/get", r#"{"role":"root"}"#, failed(9, "role name not found")),
        ("auth/user/list", r#"{}"#, Ok(json!({"users": ["np", "u1"]}))),
        ("auth/role/list", r#"{}"#, Ok(json!({"roles": ["r1"]}))),
        ("auth/authenticate", r#"{"name":"u1","password":"x"}"#, failed(9, "authentication is not enabled")),
        ("auth/enable", r#"{}"#, failed(9, "root user does not exist")),
        ("auth/disable", r#"{}"#, done()),
        ("auth/user/add", r#"{"name":"root","password":"r"}"#, done()),
        ("auth/enable", r#"{}"#, failed(9, "root user does not have root role")),
        ("auth/user/grant", r#"{"user":"root","role":"root"}"#, done()),
        ("auth/enable", r#"{}"#, done()),
    ] {
        assert_eq!(door.ask(path, body).await, expected, "{path} {body}");
    }
    door = door.login("root", "r").await;
    for (path, body, expected) in [
        ("auth/enable", r#"{}"#, done()),
        ("auth/user/delete", r#"{"name":"root"}"#, failed(3, "invalid auth management")),
        ("auth/user/revoke", r#"{"name":"root","role":"root"}"#, failed(3, "invalid auth management")),
        ("auth/role/delete", r#"{"role":"root"}"#, failed(3, "invalid auth management")),
        ("auth/user/delete", r#"{"name":"nn"}"#, failed(9, "user name not found")),
        (
            "auth/authenticate",
            r#"{"name":"np","password":"x"}"#,
            Err((2, "auth: authentication failed, password was given for no password user".to_owned())),
        ),
        (
            "auth/authenticate",
            r#"{"name":"zz","password":"x"}"#,
            failed(3, "authentication failed, invalid user ID or password"),
        ),
        (
            "auth/authenticate",
            r#"{"name":"u1","password":"y"}"#,
            failed(3, "authentication failed, invalid user ID or password"),
        ),
        ("auth/user/changepw", r#"{"name":"zz","password":"x"}"#, failed(9, "user name not found")),
        ("auth/role/add", r#"{"name":"root"}"#, done()),
        ("auth/role/get", r#"{"role":"root"}"#, done()),
        ("auth/role/delete", r#"{"role":"r1"}"#, done()),
        ("auth/user/get", r#"{"name":"u1"}"#, Ok(json!({"roles": ["root"]}))),
    ] {
        assert_eq!(door.ask(path, body).await, expected, "{path} {body}");
    }
    // Users and tokens survive a restart.
    node.stop().await;
    let node = start(with_door(directory.path())).await.unwrap();
    let door = Door { etcd: node.ready.etcd.unwrap(), ..door };
    assert_eq!(door.ask("auth/user/list", "{}").await, Ok(json!({"users": ["np", "root", "u1"]})));
    assert_eq!(Door::of(&node).ask("auth/user/list", "{}").await, nobody());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_part_of_a_request_needs_its_permission() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(with_door(directory.path())).await.unwrap();
    let anybody = Door::of(&node);
    anybody.enable().await;
    let (root, bob) = (anybody.login("root", "rootpw").await, anybody.login("bob", "bobpw").await);
    root.ask("kv/put", r#"{"key":"cmFyZQ==","value":"eA=="}"#).await.unwrap();

    let may = [
        ("kv/put", r#"{"key":"Zm9v"}"#),
        ("kv/put", r#"{"key":"Zm9vMQ==","prev_kv":true}"#),
        ("kv/put", r#"{"key":"d2lkZQ=="}"#),
        ("kv/range", r#"{"key":"cmFyZQ=="}"#),
        ("kv/range", r#"{"key":"cmFyZQ==","serializable":true}"#),
        ("kv/range", r#"{"key":"Zm9v","range_end":"Zm9w"}"#),
        ("kv/deleterange", r#"{"key":"Zm9vMQ==","range_end":"Zm9vMg==","prev_kv":true}"#),
        (
            "kv/txn",
            r#"{"compare":[{"key":"cmFyZQ==","target":"VERSION"}],"success":[{"request_put":{"key":"Zm9v"}}]}"#,
        ),
        ("auth/user/get", r#"{"name":"bob"}"#),
        ("auth/role/get", r#"{"role":"r"}"#),
        ("lease/grant", r#"{"ID":"7","TTL":"600"}"#),
        ("lease/timetolive", r#"{"ID":"7"}"#),
        ("lease/leases", "{}"),
        ("lease/revoke", r#"{"ID":"7"}"#),
        ("maintenance/status", "{}"),
        ("maintenance/alarm", "{}"),
        ("cluster/member/list", "{}"),
    ];
    for (path, body) in may {
        let answer = bob.ask(path, body).await;
        assert!(answer.is_ok(), "{path} {body}: {answer:?}");
        let answer = anybody.ask(path, body).await;
        assert_eq!(answer, nobody(), "{path} {body}");
        let forged = Door { token: Some("bogus".to_owned()), ..bob.clone() };
        assert_eq!(forged.ask(path, body).await, bad_token(), "{path} {body}");
    }
    for (path, body) in [
        ("kv/range", r#"{"key":"YQ=="}"#),
        ("kv/range", r#"{"key":"YQ==","serializable":true}"#),
        ("kv/range", r#"{"key":"Zm9v","range_end":"Zm9x"}"#),
        ("kv/range", r#"{"key":"Zm9v","range_end":"AA=="}"#),
        ("kv/range", r#"{"key":"AA==","range_end":"AA=="}"#),
        ("kv/range", r#"{"key":"d2lkZQ=="}"#),
        ("kv/put", r#"{"key":"cmFyZQ=="}"#),
        ("kv/put", r#"{"key":"d2lkZQ==","prev_kv":true}"#),
        ("kv/deleterange", r#"{"key":"d2lkZQ==","prev_kv":true}"#),
        ("kv/deleterange", r#"{"key":"Zm9v","range_end":"Zm9x"}"#),
        ("kv/txn", r#"{"compare":[{"key":"d2lkZQ==","target":"VERSION"}]}"#),
        ("kv/txn", r#"{"success":[{"request_range":{"key":"YQ=="}}]}"#),
        ("kv/txn", r#"{"failure":[{"request_put":{"key":"YQ=="}}]}"#),
        ("kv/txn", r#"{"failure":[{"request_delete_range":{"key":"YQ=="}}]}"#),
        ("kv/txn", r#"{"success":[{"request_txn":{"success":[{"request_put":{"key":"YQ=="}}]}}]}"#),
        // A denial precedes the other errors of a request.
        ("kv/range", r#"{"key":"YQ==","revision":"999"}"#),
        ("kv/put", r#"{"key":"YQ==","value":"eA==","ignore_value":true}"#),
        ("kv/txn", r#"{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}"#),
        ("election/resign", "{}"),
        ("lock/lock", r#"{"name":"YQ=="}"#),
        ("election/campaign", r#"{"name":"YQ=="}"#),
        ("election/leader", r#"{"name":"YQ=="}"#),
        ("auth/user/get", r#"{"name":"root"}"#),
        ("auth/user/list", "{}"),
        ("auth/user/add", r#"{"name":"eve","password":"x"}"#),
        ("auth/disable", "{}"),
        ("maintenance/defragment", "{}"),
        ("maintenance/hash", "{}"),
        ("maintenance/alarm", r#"{"action":"DEACTIVATE"}"#),
        ("kv/compaction", r#"{"revision":"2"}"#),
        ("cluster/member/add", r#"{"peerURLs":["http://127.0.0.1:1"]}"#),
    ] {
        assert_eq!(bob.ask(path, body).await, denied(), "{path} {body}");
        assert_eq!(anybody.ask(path, body).await, nobody(), "{path} {body}");
    }
    assert_eq!(anybody.ask("auth/status", "{}").await.unwrap()["enabled"], true);

    // A key may not be bound to a lease if the user could not have revoked the lease's other keys.
    let client = Client::new();
    let lease = client.post(node.url("/v1/keyspaces/default/leases")).json(&json!({"ttl_ms": 600_000}));
    let lease: Value = lease.send().await.unwrap().json().await.unwrap();
    let id = i64::from_str_radix(lease["id"].as_str().unwrap(), 16).unwrap();
    let bound = |key: &str| json!({"key": key, "lease": id.to_string()}).to_string();
    assert!(bob.ask("kv/put", &bound("Zm9v")).await.is_ok());
    let renewal = async |user: &Door| {
        let request = client.post(format!("http://{}/v3/lease/keepalive", user.etcd));
        let request = request.bearer_auth(user.token.as_ref().unwrap()).json(&json!({"ID": id.to_string()}));
        request.send().await.unwrap().text().await.unwrap()
    };
    assert!(renewal(&bob).await.contains(r#""TTL":"600""#));
    assert!(root.ask("kv/put", &bound("YQ==")).await.is_ok());
    assert_eq!(bob.ask("kv/put", &bound("Zm9v")).await, denied());
    let in_txn = format!(r#"{{"success":[{{"request_put":{}}}]}}"#, bound("Zm9v"));
    assert_eq!(bob.ask("kv/txn", &in_txn).await, denied());
    assert_eq!(bob.ask("lease/leases", "{}").await, denied());
    assert!(renewal(&bob).await.contains("permission denied"));

    // A revoked permission ends immediately, and a new password invalidates the token.
    root.ask("auth/role/revoke", r#"{"role":"r","key":"cmFyZQ=="}"#).await.unwrap();
    assert_eq!(bob.ask("kv/range", r#"{"key":"cmFyZQ=="}"#).await, denied());
    root.ask("auth/user/changepw", r#"{"name":"bob","password":"new"}"#).await.unwrap();
    assert_eq!(bob.ask("kv/range", r#"{"key":"Zm9v"}"#).await, bad_token());
    let bob = anybody.login("bob", "new").await;
    assert!(bob.ask("kv/range", r#"{"key":"Zm9v"}"#).await.is_ok());

    // gRPC clients send the token as `token`.
    let endpoint = Endpoint::try_from(format!("http://{}", bob.etcd)).unwrap();
    let mut grpc = KvClient::new(endpoint.connect().await.unwrap());
    let range = |key: &'static str| {
        let message = pb::RangeRequest { key: key.into(), ..pb::RangeRequest::default() };
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("token", bob.token.as_ref().unwrap().parse().unwrap());
        request
    };
    assert!(grpc.range(range("foo")).await.is_ok());
    let refused = grpc.range(range("a")).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::PermissionDenied, "etcdserver: permission denied")
    );
    assert_eq!(
        grpc.range(pb::RangeRequest { key: "foo".into(), ..Default::default() }).await.unwrap_err().message(),
        "etcdserver: user name is empty"
    );

    root.ask("auth/disable", "{}").await.unwrap();
    assert!(anybody.ask("kv/range", r#"{"key":"YQ=="}"#).await.is_ok());
    assert!(
        bob.ask("kv/range", r#"{"key":"YQ=="}"#).await.is_ok(),
        "a token that means nothing any more is not looked at"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_s_common_name_is_the_user_of_grpc_calls() {
    let directory = tempfile::tempdir().unwrap();
    let (authority, clients) = (Authority::new(), Authority::new());
    let asked = Some((&clients, ClientCertificates::Optional));
    let node = start(with_tls(directory.path(), &authority, asked)).await.unwrap();
    let etcd = node.ready.etcd.unwrap();
    let [root, bob, eve] = ["root", "bob", "eve"].map(|name| clients.issue(name, NOW));
    let connector = |shown| connector(&authority, shown, &[b"h2"]);

    let mut auth =
        etcd_rpc::etcdserverpb::auth_client::AuthClient::new(channel(etcd, connector(Some(&root))).await);
    let options = Some(etcd::pb::authpb::UserAddOptions { no_password: true });
    for name in ["root", "bob"] {
        let user = pb::AuthUserAddRequest { name: name.into(), options, ..pb::AuthUserAddRequest::default() };
        auth.user_add(user).await.unwrap();
    }
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() })
        .await
        .unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    assert!(auth.user_list(pb::AuthUserListRequest {}).await.is_ok(), "root goes on as root");

    let put = || pb::PutRequest { key: "a".into(), ..pb::PutRequest::default() };
    for (shown, words) in [
        (Some(&bob), "etcdserver: permission denied"),
        (Some(&eve), "etcdserver: permission denied"),
        (None, "etcdserver: user name is empty"),
    ] {
        let mut kv = KvClient::new(channel(etcd, connector(shown)).await);
        assert_eq!(kv.put(put()).await.unwrap_err().message(), words);
    }
    assert!(KvClient::new(channel(etcd, connector(Some(&root))).await).put(put()).await.is_ok());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_knows_the_users_and_the_tokens_of_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::open_or_create(&directory.path().join("ca")).unwrap();
    let members: Vec<Member> = ports::free::<3>()
        .into_iter()
        .zip(0..)
        .map(|(peer, node)| Member {
            node,
            peer: Some(peer.to_string()),
            http: None,
            etcd: None,
            kafka: None,
            zone: None,
        })
        .collect();
    let config = |node: u64| {
        let mut config = with_door(&directory.path().join(node.to_string()));
        let cluster: ClusterId = config.cluster.parse().unwrap();
        let files = authority.issue(cluster, NodeId(node)).unwrap();
        config.node = node;
        config.members = members.clone();
        config.tls =
            Some(TlsFiles { authority: files.authority, certificate: files.certificate, key: files.key });
        config
    };
    let (first, second, third) = tokio::join!(start(config(0)), start(config(1)), start(config(2)));
    let nodes = [first.unwrap(), second.unwrap(), third.unwrap()];
    let doors: Vec<Door> = nodes.iter().map(Door::of).collect();
    doors[0].enable().await;
    let bob = doors[0].login("bob", "bobpw").await;
    let root = doors[1].login("root", "rootpw").await;
    for (number, door) in doors.iter().enumerate() {
        let at = |user: &Door| Door { etcd: door.etcd, ..user.clone() };
        assert!(at(&bob).ask("kv/put", r#"{"key":"Zm9v"}"#).await.is_ok(), "at node {number}");
        assert_eq!(at(&bob).ask("kv/put", r#"{"key":"YQ=="}"#).await, denied(), "at node {number}");
    }
    // A change at one node applies at the others as soon as it has been acknowledged.
    for (number, door) in doors.iter().enumerate() {
        let at = |user: &Door| Door { etcd: door.etcd, ..user.clone() };
        let elsewhere = |user: &Door| Door { etcd: doors[(number + 1) % 3].etcd, ..user.clone() };
        let body = r#"{"name":"bob","role":"r"}"#;
        at(&root).ask("auth/user/revoke", body).await.unwrap();
        assert_eq!(elsewhere(&bob).ask("kv/put", r#"{"key":"Zm9v"}"#).await, denied(), "after node {number}");
        at(&root).ask("auth/user/grant", r#"{"user":"bob","role":"r"}"#).await.unwrap();
        assert!(elsewhere(&bob).ask("kv/put", r#"{"key":"Zm9v"}"#).await.is_ok(), "after node {number}");
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forbidden_watch_is_refused_and_the_others_of_its_stream_continue() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(with_door(directory.path())).await.unwrap();
    let anybody = Door::of(&node);
    let endpoint = Endpoint::try_from(format!("http://{}", anybody.etcd)).unwrap();
    let mut watch = WatchClient::new(endpoint.connect().await.unwrap());
    let create = |key: &'static str| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.into(),
            ..pb::WatchCreateRequest::default()
        })),
    };
    // This stream began before checks were switched on.
    let (early, requests) = tokio::sync::mpsc::channel(8);
    early.send(create("a")).await.unwrap();
    let mut responses = watch.watch(ReceiverStream::new(requests)).await.unwrap().into_inner();
    assert!(!responses.message().await.unwrap().unwrap().canceled);

    anybody.enable().await;
    let (root, bob) = (anybody.login("root", "rootpw").await, anybody.login("bob", "bobpw").await);
    let denied = |response: Option<pb::WatchResponse>, reason: &str| {
        let response = response.unwrap();
        assert!(response.created && response.canceled, "{response:?}");
        assert_eq!(response.watch_id, -1);
        assert_eq!(response.cancel_reason, format!("rpc error: code = {reason}"));
    };
    // Its watch ends with its permission.
    let ended = responses.message().await.unwrap().unwrap();
    assert!(ended.canceled && !ended.created && ended.watch_id == 0, "{ended:?}");
    assert!(ended.cancel_reason.ends_with("etcdserver: user name is empty"), "{ended:?}");
    early.send(create("a")).await.unwrap();
    denied(responses.message().await.unwrap(), "InvalidArgument desc = etcdserver: user name is empty");

    let (sender, requests) = tokio::sync::mpsc::channel(8);
    let mut request = tonic::Request::new(ReceiverStream::new(requests));
    request.metadata_mut().insert("token", bob.token.as_ref().unwrap().parse().unwrap());
    let mut responses = watch.watch(request).await.unwrap().into_inner();
    sender.send(create("a")).await.unwrap();
    denied(responses.message().await.unwrap(), "PermissionDenied desc = etcdserver: permission denied");
    sender.send(create("foo")).await.unwrap();
    let created = responses.message().await.unwrap().unwrap();
    assert!(created.created && !created.canceled, "{created:?}");
    sender.send(create("wide")).await.unwrap();
    denied(responses.message().await.unwrap(), "PermissionDenied desc = etcdserver: permission denied");
    root.ask("kv/put", r#"{"key":"YQ=="}"#).await.unwrap();
    root.ask("kv/put", r#"{"key":"Zm9v"}"#).await.unwrap();
    let event = responses.message().await.unwrap().unwrap();
    assert_eq!(event.events[0].kv.as_ref().unwrap().key, "foo");
    root.ask("auth/user/revoke", r#"{"name":"bob","role":"r"}"#).await.unwrap();
    root.ask("kv/put", r#"{"key":"Zm9v"}"#).await.unwrap();
    let ended = responses.message().await.unwrap().unwrap();
    assert!(ended.canceled && ended.events.is_empty() && ended.watch_id == created.watch_id, "{ended:?}");
    assert!(ended.cancel_reason.ends_with("etcdserver: permission denied"), "{ended:?}");
    drop((early, sender, responses));
    node.stop().await;
}
