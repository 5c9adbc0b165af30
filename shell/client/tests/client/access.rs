//! Tests logins, denials and the calls about users, against a real node in this process.

use std::{path::Path, time::Duration};

use quorate::{
    Applied, Client, Code, Settings, Transport,
    api::access::{
        AccessQuestion, AccessSettings, EnableAccess, Grant, NewToken, NewUser, RoleUpdate, SecretText,
        UserUpdate,
    },
    policy::BreakerState,
    streams::Start,
};
use serde_json::{Map, Value, json};

use crate::support::{Running, config, start};

const PASSWORD: &str = "pass: wörd 1234";
/// Time limit for events that happen by themselves.
const PATIENCE: Duration = Duration::from_secs(60);

fn client(node: &Running, transport: Transport) -> Client {
    let mut settings = Settings::default();
    settings.deadline = PATIENCE;
    Client::over(transport, [node.url("")], settings).unwrap()
}

fn logged_in(node: &Running, user: &str) -> Client {
    client(node, Transport::new().logging_in(user, PASSWORD).unwrap())
}

fn new_user(name: &str, role: &str) -> NewUser {
    let password = Some(SecretText(PASSWORD.to_owned()));
    NewUser { name: name.to_owned(), roles: vec![role.to_owned()], password, ..NewUser::default() }
}

fn in_shop(action: &str) -> Grant {
    serde_json::from_value(json!({"action": action, "keyspace": "default", "prefix": "shop/"})).unwrap()
}

/// A node that enforces its users, and the clients of `admin` and of `ann`, who may use the keys below `shop/`.
async fn secured(directory: &Path) -> (Running, Client, Client) {
    let node = start(config(directory)).await.unwrap();
    client(&node, Transport::new()).add_user(&new_user("admin", "root")).await.unwrap();
    let admin = logged_in(&node, "admin");
    let options = EnableAccess { reject_unknown: true, ..EnableAccess::default() };
    assert!(admin.enable_access(&options).await.unwrap().enforced);
    let grants = RoleUpdate { grant: vec![in_shop("read"), in_shop("write")], ..RoleUpdate::default() };
    admin.update_role("shop", &grants).await.unwrap();
    admin.add_user(&new_user("ann", "shop")).await.unwrap();
    let ann = logged_in(&node, "ann");
    (node, admin, ann)
}

/// The events of the audit log, up to the first that is wanted.
async fn audit_until(
    admin: &Client,
    is_wanted: impl Fn(&Map<String, Value>) -> bool,
) -> Vec<Map<String, Value>> {
    let (mut events, mut from) = (Vec::new(), Start::Earliest);
    while !events.iter().any(&is_wanted) {
        let page = admin.audit(from, PATIENCE).limit(3).await.unwrap();
        assert!((1..=3).contains(&page.records.len()), "{page:?} after {events:?}");
        from = Start::Offset(page.next);
        events.extend(page.records.into_iter().map(|record| record.event));
    }
    events
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_is_final_ends_a_watch_and_is_audited() {
    let directory = tempfile::tempdir().unwrap();
    let (node, admin, ann) = secured(directory.path()).await;
    let keys = ann.keyspace("default");
    keys.put("shop/pen", "a stored value").await.unwrap();
    for _ in 0..25 {
        let error = keys.put("bank/pen", "a denied value").await.unwrap_err();
        let outcome = (error.code(), error.applied(), error.attempts());
        assert_eq!(outcome, (Code::PermissionDenied, Applied::NotApplied, 1));
    }
    assert_eq!(ann.breakers()[0].1, BreakerState::Closed);

    let mut watch = keys.watch_prefix("shop/").await.unwrap();
    let revoke = RoleUpdate { revoke: vec![in_shop("read")], ..RoleUpdate::default() };
    admin.update_role("shop", &revoke).await.unwrap();
    let ended = tokio::time::timeout(PATIENCE, watch.next()).await.unwrap().unwrap().unwrap_err();
    assert_eq!(ended.code(), Code::PermissionDenied);
    assert!(watch.next().await.is_none());

    assert_eq!(logged_in(&node, "mistyped").whoami().await.unwrap_err().code(), Code::Unauthenticated);
    let events =
        audit_until(&admin, |event| event["action"] == "login" && event["outcome"] == "denied").await;
    let denials = events.iter().filter(|event| event["outcome"] == "denied");
    let denial = denials.filter(|event| event["user"] == "ann").min_by_key(|event| event["time_ms"].as_u64());
    let denial = json!(denial.unwrap());
    assert_eq!((&denial["api"], &denial["address"]), (&json!("http"), &json!("127.0.0.1")));
    assert!(denial.to_string().contains("bank/pen"), "{denial}");
    let logins = events.iter().filter(|event| event["action"] == "login" && event["user"] == "ann");
    assert!((1..=2).contains(&logins.count()), "one login for each period");
    let text = json!(events).to_string();
    for secret in [PASSWORD, "mistyped", "a stored value", "a denied value"] {
        assert!(!text.contains(secret), "{secret} in {text}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_roles_tokens_and_protections_are_administered() {
    let directory = tempfile::tempdir().unwrap();
    let (node, admin, ann) = secured(directory.path()).await;
    assert_eq!(ann.whoami().await.unwrap().user.as_deref(), Some("ann"));
    assert_eq!(admin.users().await.unwrap().users.len(), 2);
    assert_eq!(admin.role("shop").await.unwrap().users, ["ann"]);
    let question = AccessQuestion { user: Some("ann".to_owned()), permission: in_shop("read") };
    assert_eq!(admin.check_access(&question).await.unwrap().because[0].role, "shop");

    let created = ann.create_token(&NewToken::default()).await.unwrap();
    let robot = client(&node, Transport::new().bearing(&created.secret.0).unwrap());
    assert_eq!(robot.whoami().await.unwrap().user.as_deref(), Some("ann"));
    assert_eq!(admin.tokens(Some("ann")).await.unwrap().tokens[0].id, created.token.id);
    admin.revoke_token(created.token.id).await.unwrap();
    assert!(robot.keyspace("default").get("shop/pen").await.unwrap_err().is_denial());

    admin.create_keyspace("books", [("shards", 1)]).await.unwrap();
    admin.protect("books", None).await.unwrap();
    assert_eq!(admin.protections().await.unwrap().protections[0].keyspace, "books");
    admin.unprotect("books", None).await.unwrap();
    assert!(admin.protections().await.unwrap().protections.is_empty());

    admin.set_access(&AccessSettings { stale_s: 600 }).await.unwrap();
    assert_eq!(admin.access().await.unwrap().stale_s, 600);
    admin.update_user("ann", &UserUpdate { disabled: Some(true), ..UserUpdate::default() }).await.unwrap();
    assert!(admin.user("ann").await.unwrap().disabled);
    admin.remove_role("shop").await.unwrap();
    assert!(admin.roles().await.unwrap().roles.iter().all(|role| role.name != "shop"));
    admin.remove_user("ann").await.unwrap();
    assert_eq!(admin.users().await.unwrap().users.len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orderly_stop_flushes_the_audit_log_and_a_crash_leaves_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let (node, _, ann) = secured(directory.path()).await;
    for _ in 0..5 {
        ann.keyspace("default").get("bank/pen").await.unwrap_err();
    }
    node.stop().await;
    let marker = directory.path().join("audit.open");
    assert!(!marker.exists());

    // A crash leaves this file.
    std::fs::write(marker, "").unwrap();
    let node = start(config(directory.path())).await.unwrap();
    let events = audit_until(&logged_in(&node, "admin"), |event| event["action"] == "gap").await;
    let denials = events.iter().filter(|event| event["user"] == "ann" && event["outcome"] == "denied");
    assert_eq!(denials.map(|event| event["count"].as_u64().unwrap()).sum::<u64>(), 5);
    node.stop().await;
}

#[test]
fn a_password_is_hidden_and_a_name_has_no_colon() {
    let transport = Transport::new().logging_in("ann", "secret").unwrap();
    assert!(!format!("{transport:?}").contains("YW5uOnNlY3JldA"));
    assert_eq!(Transport::new().logging_in("a:b", "secret").unwrap_err().code(), Code::InvalidArgument);
}
