//! Users, logins and permissions at the HTTP API.

use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::{Method, Response};
use serde_json::{Value, json};

use super::{Running, header, json as body, node, problem, send};

/// A client with the value of its header `Authorization`, which is empty for an anonymous client.
struct Login<'a>(&'a Running, String);

impl<'a> Login<'a> {
    fn basic(node: &'a Running, user: &str, password: &str) -> Login<'a> {
        Login(node, format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    async fn send(&self, method: Method, path: &str, document: Value) -> Response {
        let headers = [("authorization", self.1.as_str())];
        let headers = if self.1.is_empty() { &headers[..0] } else { &headers[..] };
        let bytes = if document.is_null() { Vec::new() } else { document.to_string().into_bytes() };
        send(self.0, method, path, headers, bytes).await
    }

    async fn get(&self, path: &str) -> Response {
        self.send(Method::GET, path, Value::Null).await
    }

    async fn change(&self, method: Method, path: &str, document: Value) -> Value {
        let response = self.send(method, path, document).await;
        let (status, answer) = (response.status(), response.json::<Value>().await.unwrap());
        assert!(status.is_success(), "{path}: {answer}");
        answer
    }

    async fn token(&self, user: &str) -> Login<'a> {
        let created = self.change(Method::POST, "/v1/tokens", json!({"user": user})).await;
        Login(self.0, format!("Bearer {}", created["secret"].as_str().unwrap()))
    }

    /// Adds a user with these grants and a token.
    async fn user(&self, name: &str, grants: Value) -> Login<'a> {
        self.change(Method::PATCH, &format!("/v1/roles/{name}s"), json!({"grant": grants})).await;
        self.change(Method::POST, "/v1/users", json!({"name": name, "roles": [format!("{name}s")]})).await;
        self.token(name).await
    }
}

/// Enforces access control, and returns the administrator.
async fn enforce(node: &Running) -> Login<'_> {
    let anybody = Login(node, String::new());
    anybody.change(Method::POST, "/v1/users", json!({"name": "admin", "roles": ["root"]})).await;
    let admin = anybody.token("admin").await;
    anybody.send(Method::GET, "/v1/status", Value::Null).await;
    let listed = admin.change(Method::POST, "/v1/access/enable", json!({"dry_run": true})).await;
    assert_eq!((&listed["enforced"], &listed["locked_out"][0]["api"]), (&json!(false), &json!("http")));
    problem(admin.send(Method::POST, "/v1/access/enable", json!({})).await, 409, "CONFLICT").await;
    admin.change(Method::POST, "/v1/access/enable", json!({"reject_unknown": true})).await;
    admin
}

fn shop() -> Value {
    json!([
        {"action": "read", "keyspace": "default", "prefix": "shop/"},
        {"action": "write", "keyspace": "default", "prefix": "shop/"},
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_with_a_prefix_reaches_its_keys_and_nothing_else() {
    let (_directory, node) = node().await;
    let admin = enforce(&node).await;
    let (ann, anonymous) = (admin.user("ann", shop()).await, Login(&node, String::new()));
    admin.change(Method::PUT, "/v1/keyspaces/other", Value::Null).await;
    ann.change(Method::PUT, "/v1/keyspaces/default/keys/shop/a", json!(1)).await;
    for path in ["/v1/nodes", "/v1/keyspaces/default", "/v1/keyspaces/default/leaders", "/v1/whoami"] {
        assert_eq!(ann.get(path).await.status(), 200, "{path}");
    }
    for path in [
        "/metrics",
        "/v1/status",
        "/v1/cluster",
        "/v1/upgrade",
        "/v1/ledger",
        "/v1/audit",
        "/v1/access",
        "/v1/kafka/users",
        "/v1/keyspaces/other/leaders",
        "/v1/keyspaces/default/keys/bank/a",
        "/v1/keyspaces/default/watch",
        "/v1/keyspaces/default/outcomes",
        "/v1/keyspaces/default/hash",
        "/v1/keyspaces/default/backup",
        "/v1/keyspaces/default/backup?read=eventual",
        "/v1/backup/last",
    ] {
        problem(ann.get(path).await, 403, "PERMISSION_DENIED").await;
        let refused = anonymous.get(path).await;
        assert_eq!(header(&refused, "www-authenticate"), "Bearer", "{path}");
        problem(refused, 401, "UNAUTHENTICATED").await;
    }
    problem(anonymous.get("/v1/nodes").await, 401, "UNAUTHENTICATED").await;
    assert_eq!(body(ann.get("/v1/users").await).await["users"].as_array().unwrap().len(), 1);
    problem(ann.get("/v1/users/admin").await, 404, "INVALID_ARGUMENT").await;

    let part = |key: &str| {
        let path = format!("/v1/keyspaces/default/keys/{key}");
        json!({"method": "GET", "path": path, "headers": {"Authorization": admin.1}})
    };
    let batch =
        ann.change(Method::POST, "/v1/batch", json!({"requests": [part("shop/a"), part("bank/a")]})).await;
    assert_eq!((&batch["answers"][0]["status"], &batch["answers"][1]["status"]), (&json!(200), &json!(403)));

    let reasons = async |login: &Login<'_>| {
        let readiness: Value = login.get("/readyz?keyspace=none").await.json().await.unwrap();
        readiness["reasons"].as_array().unwrap().len()
    };
    assert_eq!((reasons(&anonymous).await, reasons(&ann).await, reasons(&admin).await), (0, 0, 1));

    for (key, allowed) in [("shop/a", true), ("bank/a", false)] {
        let question =
            json!({"user": "ann", "permission": {"action": "read", "keyspace": "default", "name": key}});
        let answer = admin.change(Method::POST, "/v1/access/check", question).await;
        assert_eq!((&answer["allowed"], answer["because"][0]["role"] == "anns"), (&json!(allowed), allowed));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_logs_in_until_it_changes_and_no_error_quotes_it() {
    let (_directory, node) = node().await;
    let admin = enforce(&node).await;
    admin.change(Method::POST, "/v1/users", json!({"name": "ann", "password": "first:secret"})).await;
    let ann = Login::basic(&node, "ann", "first:secret");
    assert_eq!(body(ann.get("/v1/whoami").await).await["user"], "ann");
    let refused = ann.send(Method::PATCH, "/v1/users/ann", json!({"password": 31_415_926})).await;
    assert!(!problem(refused, 422, "INVALID_ARGUMENT").await.to_string().contains("31415926"));
    let promotion = ann.send(Method::PATCH, "/v1/users/ann", json!({"add_roles": ["root"]})).await;
    problem(promotion, 403, "PERMISSION_DENIED").await;
    ann.change(Method::PATCH, "/v1/users/ann", json!({"password": "second secret"})).await;
    problem(ann.get("/v1/whoami").await, 401, "UNAUTHENTICATED").await;
    assert_eq!(Login::basic(&node, "ann", "second secret").get("/v1/whoami").await.status(), 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_events_end_with_their_user_and_the_log_names_the_removal() {
    let (_directory, node) = node().await;
    let admin = enforce(&node).await;
    admin.change(Method::PUT, "/v1/keyspaces/default/streams/orders", Value::Null).await;
    let ann = admin.user("ann", json!([{"action": "read", "keyspace": "default"}])).await;
    let (headers, mut open) =
        ([("authorization", ann.1.as_str()), ("accept", "text/event-stream")], Vec::new());
    for path in ["watch", "outcomes", "streams/orders/records"] {
        let path = format!("/v1/keyspaces/default/{path}?for_ms=60000");
        let response = send(&node, Method::GET, &path, &headers, Vec::new()).await;
        assert_eq!(response.status(), 200, "{path}");
        open.push(response);
    }
    let next = body(admin.get("/v1/audit?from=latest").await).await["next"].clone();
    admin.change(Method::DELETE, "/v1/users/ann", Value::Null).await;
    for response in open {
        let events = response.text().await.unwrap();
        assert!(events.contains("event: error") && events.contains("UNAUTHENTICATED"), "{events}");
    }
    let page = body(admin.get(&format!("/v1/audit?from={next}")).await).await;
    let is_removal =
        |record: &Value| record["event"]["user"] == "admin" && record.to_string().contains("ann");
    assert!(page["records"].as_array().unwrap().iter().any(is_removal), "{page}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_needs_only_its_action_and_a_protection_holds_for_root() {
    let (_directory, node) = node().await;
    let admin = enforce(&node).await;
    let stream = "/v1/keyspaces/default/streams/orders";
    let protection = format!("{stream}/protection");
    problem(admin.send(Method::PUT, &protection, Value::Null).await, 404, "STREAM_NOT_FOUND").await;
    admin.change(Method::PUT, stream, Value::Null).await;
    admin.change(Method::PUT, "/v1/keyspaces/default/keys/a", json!("marker")).await;

    let archivist = admin.user("archivist", json!([{"action": "backup"}])).await;
    let bytes = archivist.get("/v1/keyspaces/default/backup?format=2").await.bytes().await.unwrap();
    let (mut sections, mut contents) = (backup::Sections::of_part(), backup::Contents::default());
    sections.push(&bytes);
    while let Some(section) = sections.take().unwrap() {
        contents.take(&section).unwrap();
    }
    assert!(contents.is_whole() && contents.keys() == 1);
    assert_eq!(
        body(archivist.get("/v1/keyspaces/default/streams").await).await["streams"][0]["name"],
        "orders"
    );
    problem(archivist.get("/v1/keyspaces/default/keys/a").await, 403, "PERMISSION_DENIED").await;

    admin.change(Method::PUT, &protection, Value::Null).await;
    problem(admin.send(Method::DELETE, stream, Value::Null).await, 409, "PROTECTED").await;
    admin.change(Method::DELETE, &protection, Value::Null).await;
    admin.change(Method::DELETE, stream, Value::Null).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_and_owned_users_end_with_their_keyspace() {
    let (_directory, node) = node().await;
    let (admin, orders) = (enforce(&node).await, "/v1/keyspaces/orders");
    admin.change(Method::PUT, orders, Value::Null).await;
    let ann = admin.user("ann", json!([{"action": "admin", "keyspace": "orders"}])).await;
    ann.change(Method::POST, "/v1/users", json!({"name": "owned"})).await;
    let owned = ann.token("owned").await;
    for (query, statuses) in [("?keep_access=true", [200, 403]), ("", [403, 401])] {
        admin.change(Method::DELETE, &format!("{orders}{query}"), Value::Null).await;
        admin.change(Method::PUT, orders, Value::Null).await;
        let keys = format!("{orders}/keys");
        assert_eq!([ann.get(&keys).await.status(), owned.get(&keys).await.status()], statuses, "{query}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_opens_a_later_keyspace_only_on_request() {
    let (_directory, node) = node().await;
    let admin = enforce(&node).await;
    let (ann, bob) = (admin.user("ann", shop()).await, admin.user("bob", shop()).await);
    let grant = json!([{"action": "read", "keyspace": "bank"}]);
    let refused = admin.send(Method::PATCH, "/v1/roles/anns", json!({"grant": grant})).await;
    problem(refused, 404, "KEYSPACE_NOT_FOUND").await;
    let denied = ann.send(Method::PATCH, "/v1/roles/anns", json!({"grant": grant})).await;
    assert_eq!(denied.status(), 403);
    admin.change(Method::PATCH, "/v1/roles/bobs", json!({"grant": grant, "before_creation": true})).await;
    admin.change(Method::PUT, "/v1/keyspaces/bank", Value::Null).await;
    let keys = "/v1/keyspaces/bank/keys";
    assert_eq!([ann.get(keys).await.status(), bob.get(keys).await.status()], [403, 200]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_routes_of_kafka_users_work_before_and_after_enforcement() {
    let (_directory, node) = node().await;
    let password = json!({"password": "a secret"});
    Login(&node, String::new()).change(Method::PUT, "/v1/kafka/users/early", password.clone()).await;
    let admin = enforce(&node).await;
    for (name, existed) in [("early", true), ("late", false)] {
        let changed = admin.change(Method::PUT, &format!("/v1/kafka/users/{name}"), password.clone()).await;
        assert_eq!(changed["existed"], existed, "{name}");
    }
    for (name, existed) in [("early", true), ("admin", false)] {
        let removed = admin.change(Method::DELETE, &format!("/v1/kafka/users/{name}"), Value::Null).await;
        assert_eq!(removed["existed"], existed, "{name}");
    }
    let listed = body(admin.get("/v1/kafka/users").await).await;
    assert_eq!(listed["users"], json!([{"name": "late", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]}]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_response_reaches_only_its_user() {
    let (_directory, node) = node().await;
    let path = "/v1/keyspaces/default/txn";
    let count = json!({"then": [{"increment": {"key": "shop/count", "by": 1}}]});
    let once = async |login: &Login<'_>, key: &str| {
        let headers = [("idempotency-key", key), ("authorization", login.1.as_str())];
        let headers = if login.1.is_empty() { &headers[..1] } else { &headers[..] };
        send(&node, Method::POST, path, headers, count.to_string().into_bytes()).await
    };
    assert_eq!(once(&Login(&node, String::new()), "early").await.status(), 200);
    let admin = enforce(&node).await;
    let (ann, bob) = (admin.user("ann", shop()).await, admin.user("bob", shop()).await);
    let renewed = admin.token("ann").await;

    let mut results = Vec::new();
    for login in [&ann, &bob, &renewed] {
        results.push(body(once(login, "order-17").await).await["responses"][0]["increment"]["value"].clone());
    }
    assert_eq!(results, [2, 3, 2]);
    let refused: Value = once(&ann, "early").await.json().await.unwrap();
    assert_eq!([&refused["code"], &refused["applied"]], ["IDEMPOTENCY_KEY_REUSED", "unknown"]);
    assert_eq!(ann.get("/v1/keyspaces/default/keys/shop/count").await.text().await.unwrap(), "3");

    admin.change(Method::DELETE, "/v1/users/ann", Value::Null).await;
    let namesake = admin.user("ann", shop()).await;
    assert_eq!(body(once(&namesake, "order-17").await).await["responses"][0]["increment"]["value"], 4);
    node.stop().await;
}
