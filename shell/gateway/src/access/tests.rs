//! Logins and rights of a node whose facts the tests install.

use std::{net::SocketAddr, path::Path, sync::Arc};

use access::{
    Action, Actor, Api, Binding, Change, IssuerSettings, Need, Record, Rights, Secret, Token, UserEdit,
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use etcd::auth::Store;
use node::Fact;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;
use types::{ErrorCode, NodeId};

use super::{audit::Audit, *};
use crate::{
    caller::{Caller, Connection},
    credentials::Secrets,
};

const LOCAL: &str = "[::ffff:127.0.0.1]:1";
const REMOTE: &str = "192.0.2.1:1";

/// A state that has had a proof. It has no node, so each further proof fails at once.
fn access(options: AccessOptions) -> AccessState {
    let nowhere = Path::new("/nonexistent");
    let access = AccessState::new(NodeId(0), nowhere, options, Arc::new(Audit::new(NodeId(0), nowhere)));
    access.update_deadlines(|freshness| freshness.proven(0));
    access
}

fn with(setup: ApiSetup) -> AccessState {
    access(AccessOptions {
        setup: ApiSetup { etcd_keyspace: "default".into(), ..setup },
        ..Default::default()
    })
}

fn client(api: Api, address: &str) -> Caller {
    Caller::new(Connection::new(api, address.parse::<SocketAddr>().unwrap()))
}

fn hash(password: &str) -> Vec<u8> {
    bcrypt::hash(password, 4).unwrap().into_bytes()
}

fn install(access: &AccessState, name: &str, value: Vec<u8>) {
    access.install(name, &Fact { revision: access.generation() + 1, value });
}

/// A record with the user `ann`, who has no grants, and the text of her token.
fn record() -> (Record, String) {
    let NewToken { text, digest } = NewToken::random().unwrap();
    let token = Token { digest, label: String::new(), created_ms: 0, expires_ms: None, roles: None };
    let edit = |edit| Change::EditUser { user: "ann".into(), edit };
    let changes = [
        Change::AddUser { user: "ann".into(), owner: None },
        edit(UserEdit::Password(Some(Secret(hash("secret"))))),
        edit(UserEdit::AddToken(token)),
    ];
    let mut record = Record { secret: Secret(vec![1; 32]), ..Record::default() };
    record.apply(&changes, &Actor { user: "", rights: &Rights::root() }).unwrap();
    (record, text)
}

/// Whether the login gives every right.
async fn is_root(
    access: &AccessState,
    caller: &Caller,
    shown: SentCredential<'_>,
) -> Result<bool, ErrorCode> {
    let caller = access.log_in(caller, shown).await.map_err(|problem| problem.code)?;
    Ok(access.policies().rights(&caller, access.now_ms()).unwrap().is_root())
}

const REFUSED: Result<bool, ErrorCode> = Err(ErrorCode::Unauthenticated);

#[tokio::test]
async fn an_open_http_port_ignores_unknown_credentials_and_holds_stored_users_to_their_grants() {
    let access = with(ApiSetup { allows_anonymous: true, allows_plaintext: true, ..ApiSetup::default() });
    let (caller, (mut record, token)) = (client(Api::Http, REMOTE), record());
    install(&access, RECORD_FACT, record.encode().unwrap());
    let unknown = NewToken::random().unwrap().text;
    for (shown, expected) in [
        (SentCredential::Nothing, Ok(true)),
        (SentCredential::Secret(b"of a proxy"), Ok(true)),
        (SentCredential::Password { user: "proxy", password: b"x" }, Ok(true)),
        (SentCredential::Secret(token.as_bytes()), Ok(false)),
        (SentCredential::Password { user: "ann", password: b"secret" }, Ok(false)),
        (SentCredential::Password { user: "ann", password: token.as_bytes() }, Ok(false)),
        (SentCredential::Password { user: "bob", password: token.as_bytes() }, REFUSED),
        (SentCredential::Password { user: "ann", password: b"wrong" }, REFUSED),
        (SentCredential::Secret(unknown.as_bytes()), REFUSED),
    ] {
        assert_eq!(is_root(&access, &caller, shown).await, expected);
    }
    assert!(access.policies().unknown().recent(NodeId(0), access.now_ms()).is_empty());
    access.policies().rights_in_use(&caller, access.now_ms()).unwrap();
    assert_eq!(access.policies().unknown().recent(NodeId(0), access.now_ms()).len(), 1);
    record.is_enforced = true;
    install(&access, RECORD_FACT, record.encode().unwrap());
    assert_eq!(is_root(&access, &caller, SentCredential::Nothing).await, Ok(false));
    assert_eq!(is_root(&access, &caller, SentCredential::Secret(b"of a proxy")).await, REFUSED);
}

#[tokio::test]
async fn a_secret_of_a_file_works_only_at_its_api() {
    let file = |secret: &'static [u8]| {
        Secrets::of("file".into(), move || Ok::<_, String>(vec![secret.to_vec()])).ok()
    };
    let redis = Some(RedisSetup { has_password: true, ..RedisSetup::default() });
    let setup = ApiSetup { has_http_tokens: true, redis, ..ApiSetup::default() };
    let access = access(AccessOptions {
        setup,
        http_tokens: file(b"http"),
        redis_password: file(b"redis"),
        ..Default::default()
    });
    for (api, own, other) in [(Api::Http, "http", "redis"), (Api::Redis, "redis", "http")] {
        let caller = client(api, LOCAL);
        assert_eq!(is_root(&access, &caller, SentCredential::Secret(own.as_bytes())).await, Ok(true));
        assert_eq!(is_root(&access, &caller, SentCredential::Secret(other.as_bytes())).await, REFUSED);
        assert_eq!(is_root(&access, &caller, SentCredential::Nothing).await, REFUSED);
        assert!(access.policies().rights(&caller, 0).is_err());
    }
}

#[tokio::test]
async fn redis_and_kafka_serve_other_machines_only_with_a_user_or_a_setting() {
    let setup = |requires_login, allows_anonymous| ApiSetup {
        redis: Some(RedisSetup { requires_login, ..RedisSetup::default() }),
        kafka: Some(KafkaSetup { requires_login, allows_anonymous, ..KafkaSetup::default() }),
        allows_plaintext: true,
        ..ApiSetup::default()
    };
    let (open, closed) = (with(setup(false, false)), with(setup(true, false)));
    for api in [Api::Redis, Api::Kafka] {
        assert_eq!(is_root(&open, &client(api, LOCAL), SentCredential::Nothing).await, Ok(true));
        assert_eq!(is_root(&open, &client(api, REMOTE), SentCredential::Nothing).await, REFUSED);
        assert_eq!(is_root(&closed, &client(api, LOCAL), SentCredential::Nothing).await, REFUSED);
    }
    assert_eq!(
        is_root(&with(setup(false, true)), &client(Api::Kafka, REMOTE), SentCredential::Nothing).await,
        Ok(true)
    );
    let (record, token) = record();
    install(&closed, RECORD_FACT, record.encode().unwrap());
    assert_eq!(
        is_root(&closed, &client(Api::Redis, REMOTE), SentCredential::Secret(token.as_bytes())).await,
        Ok(false)
    );
}

#[test]
fn a_stranger_needs_an_invitation_which_opens_no_protected_data() {
    let served = |allows_anonymous, has_password, address| {
        let access = with(ApiSetup {
            allows_anonymous,
            has_etcd: true,
            redis: Some(RedisSetup {
                keyspaces: vec!["default".into()],
                has_password,
                ..RedisSetup::default()
            }),
            kafka: Some(KafkaSetup::default()),
            ..ApiSetup::default()
        });
        [Api::Http, Api::Etcd, Api::Redis, Api::Kafka]
            .map(|api| access.policies().rights(&client(api, address), 0).is_ok())
    };
    assert_eq!(served(false, false, LOCAL), [true; 4]);
    assert_eq!(served(false, false, REMOTE), [false; 4]);
    assert_eq!(served(true, false, REMOTE), [true; 4]);
    assert_eq!(served(true, true, REMOTE), [false, false, false, true], "Kafka serves none of Redis' keys");
}

#[tokio::test]
async fn an_etcd_session_ends_with_its_password_and_a_login_outlasts_the_import() {
    let (access, caller) = (
        with(ApiSetup { has_etcd: true, allows_plaintext: true, ..ApiSetup::default() }),
        client(Api::Etcd, REMOTE),
    );
    assert_eq!(
        is_root(&access, &client(Api::Etcd, LOCAL), SentCredential::EtcdSession("ignored")).await,
        Ok(true)
    );
    let (mut store, fact) = (Store::default(), etcd_fact("default"));
    for user in ["root", "bob"] {
        store.add_user(user, Some(hash(user))).unwrap();
    }
    store.grant_role("root", "root").unwrap();
    store.enable(vec![7; 32]).unwrap();
    install(&access, &fact, store.encode().unwrap());
    let log_in = |user: &'static str| {
        access.log_in(&caller, SentCredential::Password { user, password: user.as_bytes() })
    };
    let (root, bob) = (log_in("root").await.unwrap(), log_in("bob").await.unwrap());
    let [of_root, of_bob] = [&root, &bob].map(|caller| access.etcd_session(caller).unwrap());
    assert_eq!(is_root(&access, &caller, SentCredential::EtcdSession(&of_bob)).await, Ok(false));
    store.change_password("bob", hash("other")).unwrap();
    install(&access, &fact, store.encode().unwrap());
    assert_eq!(is_root(&access, &caller, SentCredential::EtcdSession(&of_root)).await, Ok(true));
    assert!(is_root(&access, &caller, SentCredential::EtcdSession(&of_bob)).await.is_err());

    let mut record = Record { is_enforced: true, ..Record::default() };
    record.import(store.to_record("default"), false).unwrap();
    install(&access, RECORD_FACT, record.encode().unwrap());
    let policies = access.policies();
    let rights = policies.rights(&root, 0).unwrap();
    assert!(rights.allows(&Need::key(Action::Write, "default", b"k")) && !rights.is_root());
    assert!(policies.rights(&bob, 0).is_err());
    let elsewhere = SentCredential::Password { user: "root", password: b"root" };
    assert_eq!(is_root(&access, &client(Api::Http, LOCAL), elsewhere).await, REFUSED);
}

#[tokio::test]
async fn a_removed_user_is_revoked_and_an_older_record_does_not_return() {
    let (access, (mut record, token)) = (Arc::new(with(ApiSetup::default())), record());
    let first = Fact { revision: 1, value: record.encode().unwrap() };
    access.install(RECORD_FACT, &first);
    let ann =
        access.log_in(&client(Api::Http, LOCAL), SentCredential::Secret(token.as_bytes())).await.unwrap();
    let mut revoked = Box::pin(access.revoked(&ann, Strictness::Lenient));
    assert!(futures_util::FutureExt::now_or_never(&mut revoked).is_none());
    record.users.clear();
    install(&access, RECORD_FACT, record.encode().unwrap());
    access.install(RECORD_FACT, &first);
    assert_eq!(revoked.await.code, ErrorCode::Unauthenticated);
}

#[tokio::test]
async fn an_issued_token_of_another_machine_needs_tls_also_once_it_is_cached() {
    let (access, key) = (with(ApiSetup::default()), Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());
    let claims = json!({"iss": "u", "aud": "a", "sub": "s", "exp": access.now_ms() / 1_000 + 3_600});
    let signed = [json!({"alg": "EdDSA"}), claims]
        .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let token = format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())));
    let public =
        json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64_URL_SAFE_NO_PAD.encode(key.public_key())});
    let encrypted =
        Caller::new(Connection { has_tls: true, ..Connection::new(Api::Http, REMOTE.parse().unwrap()) });
    for (allows_plaintext, expected) in [(false, REFUSED), (true, Ok(true))] {
        let settings = IssuerSettings {
            url: "u".into(),
            audiences: ["a".into()].into(),
            allows_plaintext,
            ..Default::default()
        };
        let binding = Binding {
            role: "root".into(),
            claims: [("sub".into(), "s".into())].into(),
            ..Default::default()
        };
        let issuer = access::Issuer {
            settings,
            keys: [(1, public.to_string())].into(),
            bindings: [(2, binding)].into(),
        };
        let record =
            Record { is_enforced: true, issuers: [("i".into(), issuer)].into(), ..Record::default() };
        install(&access, RECORD_FACT, record.encode().unwrap());
        let shown = SentCredential::Secret(token.as_bytes());
        assert_eq!(is_root(&access, &client(Api::Http, LOCAL), shown).await, Ok(true));
        assert_eq!(is_root(&access, &encrypted.without_certificate(), shown).await, Ok(true));
        assert_eq!(is_root(&access, &client(Api::Http, REMOTE), shown).await, expected);
    }
}

#[test]
fn a_new_data_directory_serves_only_monitoring() {
    let nowhere = Path::new("/nonexistent");
    let access = AccessState::new(
        NodeId(0),
        nowhere,
        AccessOptions::default(),
        Arc::new(Audit::new(NodeId(0), nowhere)),
    );
    access.update_deadlines(|_| {});
    let is_fresh = |strictness| access.is_fresh(&client(Api::Http, LOCAL), strictness);
    assert_eq!(
        [Strictness::Strict, Strictness::Lenient, Strictness::Monitor].map(is_fresh),
        [false, false, true]
    );
}

#[test]
fn a_warning_names_an_open_api_that_serves_protected_data() {
    let redis = |has_password| {
        Some(RedisSetup { keyspaces: vec!["cache".into()], has_password, ..Default::default() })
    };
    let setup = ApiSetup {
        has_etcd: true,
        etcd_keyspace: "default".into(),
        redis: redis(false),
        ..Default::default()
    };
    assert_eq!(setup.warnings(Some(false)), [""; 0]);
    let warnings = setup.warnings(Some(true));
    assert!(
        matches!(&warnings[..], [only] if only.starts_with("the HTTP API") && only.contains("the etcd API"))
    );
    let closed = ApiSetup { has_http_tokens: true, redis: redis(true), ..setup };
    assert_eq!([None, Some(false), Some(true)].map(|auth| closed.warnings(auth).len()), [0, 1, 1]);
}
