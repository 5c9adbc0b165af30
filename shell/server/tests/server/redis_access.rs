//! Users and permissions at the Redis API.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::redis::Door;

const PASSWORD: &str = "correct-horse";

/// Sends an HTTP request as `admin`.
async fn call(door: &Door, method: Method, path: &str, body: Option<Value>) {
    let request =
        reqwest::Client::new().request(method, door.node.url(path)).basic_auth("admin", Some(PASSWORD));
    let request = if let Some(body) = body { request.json(&body) } else { request };
    let response = request.send().await.unwrap();
    assert!(response.status().is_success(), "{path}: {}", response.text().await.unwrap());
}

/// A node in mode `separate` with a password file, and with the user `admin`.
async fn with_admin() -> Door {
    let door = Door::open(Some("secret")).await;
    let admin = json!({"name": "admin", "roles": ["root"], "password": PASSWORD});
    let added = reqwest::Client::new().post(door.node.url("/v1/users")).json(&admin).send().await;
    added.unwrap().error_for_status().unwrap();
    door
}

/// A node in mode `enforced`. `ann` has the keys and channels of `shop/`, and may read `prices/`. `bob` has `bank/`.
async fn with_teams() -> Door {
    let door = with_admin().await;
    call(&door, Method::POST, "/v1/access/enable", Some(json!({"reject_unknown": true}))).await;
    let ann = format!("ACL SETUSER ann on >{PASSWORD} ~shop/* %R~prices/* &shop/* +@all");
    let bob = format!("ACL SETUSER bob on >{PASSWORD} ~bank/* &bank/* +@all");
    let data = "SET bank/a marker;SET prices/a 7 EX 1000";
    assert_eq!(run(&door, "admin", &format!("{ann};{bob};{data}")).await, "+OK|+OK|+OK|+OK|");
    door
}

fn script(user: &str, commands: &str) -> String {
    format!("AUTH {user} {PASSWORD};{commands};").replace(';', "\r\n")
}

/// The replies to commands that are separated by semicolons. Errors are cut to their codes.
async fn run(door: &Door, user: &str, commands: &str) -> String {
    let said = door.said(&[script(user, commands).as_bytes(), b"QUIT\r\n"]).await;
    let replies = said.strip_prefix("+OK|").and_then(|rest| rest.strip_suffix("+OK|"));
    let lines = replies.unwrap_or_else(|| panic!("{said}")).split_terminator('|');
    let code = |line: &str| line.split(' ').next().unwrap().to_owned();
    lines.map(|line| (if line.starts_with('-') { code(line) } else { line.to_owned() }) + "|").collect()
}

/// A connection that has run these commands.
async fn connect(door: &Door, user: &str, commands: &str) -> BufReader<TcpStream> {
    let mut stream = BufReader::new(TcpStream::connect(door.address).await.unwrap());
    stream.write_all(script(user, &format!("{commands};PING ready")).as_bytes()).await.unwrap();
    let mut said = String::new();
    while !said.ends_with("ready\r\n") {
        assert!(
            stream.read_line(&mut said).await.unwrap() > 0
                && !said.contains("\n-")
                && said.starts_with("+OK"),
            "{said}"
        );
    }
    stream
}

async fn until_closed(mut stream: BufReader<TcpStream>) -> String {
    let mut said = String::new();
    stream.read_to_string(&mut said).await.unwrap();
    said
}

#[tokio::test]
async fn stored_users_log_in_beside_the_password() {
    let door = with_admin().await;
    call(&door, Method::POST, "/v1/users", Some(json!({"name": "ann", "password": PASSWORD}))).await;
    let commands = "ACL WHOAMI;GET a;AUTH ann wrong;ACL WHOAMI;AUTH secret;GET a;ACL USERS;RESET;GET a";
    let expected = "$3|ann|-NOPERM|-WRONGPASS|$3|ann|+OK|$-1|-INVALID_ARGUMENT|+RESET|-NOAUTH|";
    assert_eq!(run(&door, "ann", commands).await, expected);
    door.node.stop().await;
}

#[tokio::test]
async fn a_prefix_is_enough_for_commands_on_its_keys() {
    let door = with_teams().await;
    for (commands, expected) in [
        ("MSET shop/a 1 shop/b 2;EXPIRE shop/a 1000;INCR shop/a", "+OK|:1|:2|"),
        ("RENAME shop/a shop/c;COPY prices/a shop/p;EXISTS shop/c prices/a", "+OK|:1|:2|"),
        ("WATCH shop/b;MULTI;INCR shop/b;PUBLISH shop/n x;EXEC", "+OK|+OK|+QUEUED|+QUEUED|*2|:3|:0|"),
        ("KEYS shop/b*;SCAN 0 MATCH prices/*", "*1|$6|shop/b|*2|$1|0|*1|$8|prices/a|"),
        ("KEYS *;SCAN 0;DBSIZE;RANDOMKEY;FLUSHDB;FLUSHALL;WATCH bank/a", "-NOPERM|".repeat(7).as_str()),
        ("INFO keyspace;ACL USERS", "$12|# Keyspace||*1|$3|ann|"),
        // Denials change nothing for their neighbours, also where the commands together would write nothing.
        ("SET prices/x 1;GET prices/x;DEL prices/x;INCR shop/b", "-NOPERM|$-1|-NOPERM|:4|"),
        ("MGET shop/b bank/a;COPY bank/a shop/b;GET shop/b", "-NOPERM|-NOPERM|$1|4|"),
        ("MULTI;INCR shop/b;GET bank/a;EXEC;GET shop/b", "+OK|+QUEUED|-NOPERM|-EXECABORT|$1|4|"),
    ] {
        assert_eq!(run(&door, "ann", commands).await, expected, "{commands}");
    }
    let denial = door.said(&[script("ann", "GET bank/a;QUIT").as_bytes()]).await;
    assert!(denial.contains("ann") && denial.contains("quorate role grant"), "{denial}");
    assert_eq!(door.said(&[b"PING\r\nQUIT\r\n"]).await, "-NOAUTH Authentication required.|+OK|");
    door.node.stop().await;
}

#[tokio::test]
async fn commands_of_other_logins_do_not_share_a_turn() {
    let door = with_teams().await;
    let users = ["ann", "bob", "admin"].repeat(12);
    let replies = join_all(users.iter().map(|user| run(&door, user, "INCR shop/n"))).await;
    for (user, reply) in users.iter().zip(replies) {
        assert_eq!(reply == "-NOPERM|", *user == "bob", "{user}: {reply}");
    }
    assert_eq!(run(&door, "ann", "GET shop/n").await, "$2|24|");
    door.node.stop().await;
}

#[tokio::test]
async fn flushall_deletes_nothing_if_one_database_is_denied_or_protected() {
    let door = with_teams().await;
    let leaderless = json!({"replication": "leaderless", "read": "causal"});
    call(&door, Method::PUT, "/v1/keyspaces/loose", Some(leaderless)).await;
    let grants = "ACL SETUSER ann allkeys;SELECT 1;ACL SETUSER ann ~shop/* +@all";
    assert_eq!(run(&door, "admin", grants).await, "+OK|+OK|+OK|");
    let commands = "FLUSHALL;DBSIZE;SELECT 1;SET shop/a 1;SET bank/a 1;GET shop/a";
    assert_eq!(run(&door, "ann", commands).await, "-NOPERM|:2|+OK|+OK|-NOPERM|$1|1|");
    call(&door, Method::PUT, "/v1/keyspaces/loose/protection", None).await;
    assert_eq!(run(&door, "admin", "FLUSHALL;DBSIZE;FLUSHDB;DBSIZE").await, "-PROTECTED|:2|+OK|:0|");
    door.node.stop().await;
}

#[tokio::test]
async fn subscriptions_are_private_and_end_with_their_permission() {
    let door = with_teams().await;
    let subscriber = connect(&door, "ann", "SUBSCRIBE shop/a;PSUBSCRIBE shop/*").await;
    let commands = "PUBSUB CHANNELS;PUBSUB NUMPAT;PUBSUB NUMSUB shop/a;PUBLISH shop/a x;PSUBSCRIBE *";
    assert_eq!(run(&door, "bob", commands).await, "*0|:0|-NOPERM|-NOPERM|-NOPERM|");
    assert!(
        run(&door, "admin", "ACL SETUSER ann resetchannels;PUBLISH shop/a marker").await.starts_with("+OK|:")
    );
    let said = until_closed(subscriber).await;
    assert!(said.starts_with("-NOPERM") && !said.contains("marker"), "{said}");
    door.node.stop().await;
}

#[tokio::test]
async fn connections_are_counted_and_end_with_their_user() {
    let door = with_teams().await;
    call(&door, Method::PATCH, "/v1/users/ann", Some(json!({"limits": {"connections": 1}}))).await;
    let idle = connect(&door, "ann", &format!("AUTH ann {PASSWORD}")).await;
    assert!(door.said(&[script("ann", "QUIT").as_bytes()]).await.starts_with("-OVERLOADED"));
    assert_eq!(run(&door, "bob", "ACL DELUSER ann;ACL SETUSER bob allkeys").await, "-NOPERM|-NOPERM|");
    let commands = "ACL DRYRUN ann GET shop/a;ACL DELUSER ann nobody";
    assert_eq!(run(&door, "admin", commands).await, "+OK|:1|");
    assert!(until_closed(idle).await.starts_with("-NOAUTH"));
    door.node.stop().await;
}
