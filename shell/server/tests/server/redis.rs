//! The Redis API, tested byte by byte: order of replies, invalid requests, authentication.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use server::config::RedisDoor;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::support::{Running, config, start};

pub(crate) struct Door {
    pub(crate) node: Running,
    pub(crate) address: SocketAddr,
    _directory: tempfile::TempDir,
}

impl Door {
    pub(crate) async fn open(password: Option<&str>) -> Door {
        Door::open_with(RedisDoor::with_defaults("127.0.0.1:0".to_owned()), password).await
    }

    async fn open_with(mut redis: RedisDoor, password: Option<&str>) -> Door {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config(&directory.path().join("data"));
        if let Some(password) = password {
            let path = directory.path().join("password");
            std::fs::write(&path, format!("{password}\n")).unwrap();
            redis.password_file = Some(path);
        }
        redis.databases = Some([("0".into(), "default".into()), ("1".into(), "loose".into())].into());
        config.redis = Some(redis);
        // Smaller segments limit the entries of programs.
        config.limits.segment_bytes = Some(16 << 20);
        let node = start(config).await.unwrap();
        let address = node.ready.redis.expect("the door is open");
        Door { node, address, _directory: directory }
    }

    /// The HTTP API's response for a path below the keyspace `default`.
    async fn get(&self, path: &str) -> reqwest::Response {
        let url = self.node.url(&format!("/v1/keyspaces/default/{path}"));
        reqwest::get(url).await.unwrap().error_for_status().unwrap()
    }

    /// All replies to this data on a separate connection, which the server or `QUIT` closes.
    pub(crate) async fn said(&self, pieces: &[&[u8]]) -> String {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        for piece in pieces {
            stream.write_all(piece).await.unwrap();
            stream.flush().await.unwrap();
        }
        let mut replies = Vec::new();
        stream.read_to_end(&mut replies).await.unwrap();
        String::from_utf8(replies).unwrap().replace("\r\n", "|")
    }
}

#[tokio::test]
async fn replies_are_in_order_whatever_comes_together() {
    let door = Door::open(None).await;
    let together = b"SET a 1\r\nINCR a\r\nPING\r\n*2\r\n$3\r\nGET\r\n$1\r\na\r\nNONSENSE\r\nINCR a\r\nHSET a b c\r\nQUIT\r\n";
    let wrong = "-ERR unknown command 'NONSENSE', with args beginning with: |:3|\
                 -WRONGTYPE Operation against a key holding the wrong kind of value|+OK|";
    assert_eq!(door.said(&[together]).await, format!("+OK|:2|+PONG|$1|2|{wrong}"));
    let pieces: Vec<&[u8]> = together.chunks(1).collect();
    assert_eq!(door.said(&pieces).await, format!("+OK|:2|+PONG|$1|2|{wrong}"));
    door.node.stop().await;
}

#[tokio::test]
async fn a_malformed_request_ends_the_connection() {
    let door = Door::open(None).await;
    let garbage = door.said(&[b"SET a 1\r\n*1\r\n!\r\nGET a\r\n"]).await;
    assert_eq!(garbage, "+OK|-ERR Protocol error: expected '$', got '!'|");
    let long = door.said(&[b"*2\r\n$3\r\nGET\r\n$999999999999\r\n"]).await;
    assert_eq!(long, "-ERR Protocol error: invalid bulk length|");
    assert_eq!(door.said(&[b"LCS a b\r\nQUIT\r\n"]).await.split(':').next(), Some("-ERR quorate"));
    door.node.stop().await;
}

#[tokio::test]
async fn a_password_is_asked_for() {
    let door = Door::open(Some("secret")).await;
    let said = door.said(&[b"GET a\r\nAUTH wrong\r\nGET a\r\nAUTH secret\r\nGET a\r\nQUIT\r\n"]).await;
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.|";
    let first = "-NOAUTH Authentication required.|";
    assert_eq!(said, format!("{first}{wrong}{first}+OK|$-1|+OK|"));
    door.node.stop().await;
}

#[tokio::test]
async fn concurrent_writers_of_one_key_each_get_their_own_result() {
    let door = std::sync::Arc::new(Door::open(None).await);
    let clients: Vec<_> = (0..32)
        .map(|client| {
            let door = door.clone();
            tokio::spawn(async move {
                let wrong = format!("INCR n\r\nHGET n {client}\r\nQUIT\r\n");
                door.said(&[wrong.as_bytes()]).await
            })
        })
        .collect();
    let mut counted = Vec::new();
    for client in clients {
        let said = client.await.unwrap();
        let (number, rest) = said.split_once('|').unwrap();
        assert!(rest.starts_with("-WRONGTYPE") && rest.ends_with("|+OK|"), "{said}");
        counted.push(number[1..].parse::<u32>().unwrap());
    }
    counted.sort_unstable();
    assert_eq!(counted, (1..=32).collect::<Vec<u32>>());
    std::sync::Arc::into_inner(door).unwrap().node.stop().await;
}

#[tokio::test]
async fn concurrent_writers_of_one_hash_share_entries_and_keep_their_protocols() {
    let door = Door::open(None).await;
    let write = async |client: usize| {
        let hello = format!("HELLO {}\r\n", 2 + client % 2);
        let said =
            door.said(&[format!("{hello}HSET h {client} v\r\nHGET h none\r\nQUIT\r\n").as_bytes()]).await;
        assert!(said.ends_with([":1|$-1|+OK|", ":1|_|+OK|"][client % 2]), "{said}");
    };
    join_all((0..100).map(write)).await;
    assert_eq!(door.said(&[b"HLEN h\r\nQUIT\r\n"]).await, ":100|+OK|");
    assert!(
        door.get("keys/h").await.headers()["quorate-version"].to_str().unwrap().parse::<u32>().unwrap() < 100
    );
    door.node.stop().await;
}

#[tokio::test]
async fn an_expiry_is_a_lease_only_on_request() {
    for expiry_leases in [false, true] {
        let door = Door::open_with(
            RedisDoor { expiry_leases, ..RedisDoor::with_defaults("127.0.0.1:0".to_owned()) },
            None,
        )
        .await;
        let commands = "RPUSH q 1\r\nEXPIRE q 900\r\nLPUSH q 0\r\nSET a 1 EX 900\r\nINCR a\r\nGETEX q EX 5\r\n\
                        MULTI\r\nSADD b 1\r\nEXPIRE b 900\r\nEXEC\r\nLLEN q\r\nQUIT\r\n";
        let wrong = "-WRONGTYPE Operation against a key holding the wrong kind of value";
        let expected = format!(":1|:1|:2|+OK|:2|{wrong}|+OK|+QUEUED|+QUEUED|*2|:1|:1|:2|+OK|");
        assert_eq!(door.said(&[commands.as_bytes()]).await, expected);
        let listed: serde_json::Value = door.get("leases").await.json().await.unwrap();
        let keys =
            Vec::from_iter(listed["leases"].as_array().unwrap().iter().map(|lease| lease["keys"].as_u64()));
        assert_eq!(keys, vec![Some(1); if expiry_leases { 3 } else { 0 }]);
        for key in ["a", "b", "q"] {
            let said = door.said(&[format!("TTL {key}\r\nQUIT\r\n").as_bytes()]).await;
            assert!((600..=900).contains(&said[1..4].parse::<u32>().unwrap()), "{key}: {said}");
        }
        door.node.stop().await;
    }
}

/// With `expiry_leases`, each of these transactions would be conditional.
#[tokio::test]
async fn a_watch_finds_a_key_that_has_lived_briefly_beside_conditional_transactions() {
    let settings = RedisDoor { expiry_leases: true, ..RedisDoor::with_defaults("127.0.0.1:0".to_owned()) };
    let door = Door::open_with(settings, None).await;
    door.said(&[b"HSET first a 1\r\nQUIT\r\n"]).await;
    let mut watcher = TcpStream::connect(door.address).await.unwrap();
    watcher.write_all(b"WATCH brief\r\n").await.unwrap();
    watcher.read_exact(&mut [0; "+OK\r\n".len()]).await.unwrap();
    let said = door.said(&[b"MULTI\r\nSET brief 1 EX 900\r\nDEL brief\r\nEXEC\r\nQUIT\r\n"]).await;
    assert!(said.ends_with("*2|+OK|:1|+OK|"), "{said}");
    let transaction = "MULTI\r\nSET a 1 EX 900\r\nEXEC\r\n";
    watcher.write_all(format!("{transaction}WATCH brief\r\n{transaction}QUIT\r\n").as_bytes()).await.unwrap();
    let mut replies = String::new();
    watcher.read_to_string(&mut replies).await.unwrap();
    assert_eq!(replies.replace("\r\n", "|"), "+OK|+QUEUED|*-1|+OK|+OK|+QUEUED|*1|+OK|+OK|");
    // A program has checked the missing key in the same step as it wrote, so no lease was granted.
    let listed: serde_json::Value = door.get("leases").await.json().await.unwrap();
    assert_eq!(listed["leases"], serde_json::json!([]));
    door.node.stop().await;
}

#[tokio::test]
async fn published_messages_precede_the_reply_to_unsubscribe() {
    let door = Door::open(None).await;
    let said =
        door.said(&[b"HELLO 3\r\nSUBSCRIBE a\r\nPUBLISH a x\r\nUNSUBSCRIBE a\r\nPING\r\nQUIT\r\n"]).await;
    let expected = ">3|$9|subscribe|$1|a|:1|:1|>3|$7|message|$1|a|$1|x|>3|$11|unsubscribe|$1|a|:0|+PONG|+OK|";
    assert!(said.ends_with(expected), "{said}");
    door.node.stop().await;
}

#[tokio::test]
async fn a_command_that_is_too_large_is_refused_by_itself() {
    let door = Door::open(None).await;
    let large =
        [b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$9000000\r\n".to_vec(), vec![b'x'; 9_000_000], b"\r\n".to_vec()]
            .concat();
    let said = door.said(&[&large, b"PING\r\nMULTI\r\n", &large, b"EXEC\r\nGET a\r\nQUIT\r\n"]).await;
    let why = "-ERR quorate: not carried out: the command has 9000004 bytes of arguments; the limits are 7340032 for a value, 7864320 for one argument, and 8126464 for all|";
    let aborted = "-EXECABORT Transaction discarded because of previous errors.|";
    assert_eq!(said, format!("{why}+PONG|+OK|{why}{aborted}$-1|+OK|"));
    door.node.stop().await;
}

#[tokio::test]
async fn a_client_that_speaks_http_is_cut_off() {
    let door = Door::open(None).await;
    let page = b"POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 9\r\n\r\nSET a 1\r\n";
    assert_eq!(door.said(&[page]).await, "");
    let said = door.said(&[b"SET a 2\r\nHost: 127.0.0.1\r\nSET a 3\r\n"]).await;
    assert_eq!(said, "");
    assert_eq!(door.said(&[b"GET a\r\nQUIT\r\n"]).await, "$-1|+OK|");
    door.node.stop().await;
}

#[tokio::test]
async fn one_command_names_any_number_of_keys() {
    let door = Door::open(None).await;
    let command = |name: &str, count: usize, with_values: bool| {
        let key = |number: usize| format!("key:{number}{}", if with_values { " v" } else { "" });
        let line = format!("{name} {}\r\n", (0..count).map(key).collect::<Vec<_>>().join(" "));
        // A line has at most 64 KiB.
        let words: Vec<&str> = line.trim_end().split(' ').collect();
        let parts = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
        format!("*{}\r\n{}", words.len(), parts.collect::<String>()).into_bytes()
    };
    let (mset, mget) = (command("MSET", 20_000, true), command("MGET", 20_000, false));
    let (exists, del) = (command("EXISTS", 20_000, false), command("DEL", 20_000, false));
    let said = door.said(&[&mset, &mget, &exists, &del, b"DBSIZE\r\nQUIT\r\n"]).await;
    assert_eq!(said, format!("+OK|*20000|{}:20000|:20000|:0|+OK|", "$1|v|".repeat(20_000)));
    door.node.stop().await;
}

#[tokio::test]
async fn messages_of_a_transaction_are_published_once_it_is_executed() {
    let door = Door::open(None).await;
    let mut listener = TcpStream::connect(door.address).await.unwrap();
    listener.write_all(b"SUBSCRIBE done\r\n").await.unwrap();
    let mut received = vec![0; "*3\r\n$9\r\nsubscribe\r\n$4\r\ndone\r\n:1\r\n".len()];
    listener.read_exact(&mut received).await.unwrap();
    let said = door
        .said(&[
            b"MULTI\r\nSETEX r 100 x\r\nPUBLISH done r\r\nEXEC\r\n",
            b"MULTI\r\nPUBLISH done never\r\nDISCARD\r\n",
            b"WATCH r\r\nSET r y\r\nMULTI\r\nPUBLISH done neither\r\nEXEC\r\nPUBLISH done last\r\nQUIT\r\n",
        ])
        .await;
    let first = "+OK|+QUEUED|+QUEUED|*2|+OK|:1|";
    assert_eq!(said, format!("{first}+OK|+QUEUED|+OK|+OK|+OK|+OK|+QUEUED|*-1|:1|+OK|"));
    let message = |text: &str| format!("*3\r\n$7\r\nmessage\r\n$4\r\ndone\r\n${}\r\n{text}\r\n", text.len());
    let mut received = vec![0; (message("r") + &message("last")).len()];
    listener.read_exact(&mut received).await.unwrap();
    assert_eq!(String::from_utf8(received).unwrap(), message("r") + &message("last"));
    door.node.stop().await;
}

#[tokio::test]
async fn expiries_end_with_their_keys_whatever_deletes_them() {
    let door = Door::open(None).await;
    let expiries = || async {
        let said = door.said(&[b"INFO keyspace\r\nQUIT\r\n"]).await;
        said.split_once("expires=").map_or(0, |(_, rest)| rest.split(',').next().unwrap().parse().unwrap())
    };
    let key = door.node.url("/v1/keyspaces/default/keys/a");
    let fill = b"SET a 1 EX 10000\r\nSETEX b 10000 1\r\nSET c 1 PX 10000000\r\nEXPIRE c 9000\r\n";
    for end in ["DEL a b c", "FLUSHDB", "MSET a 1 b 2 c 3", "SET a 1\r\nPERSIST b\r\nRENAME a c", ""] {
        door.said(&[fill, b"QUIT\r\n"]).await;
        assert_eq!(expiries().await, 3);
        if end.is_empty() {
            reqwest::Client::new().delete(&key).send().await.unwrap().error_for_status().unwrap();
            assert_eq!(expiries().await, 2);
        }
        door.said(&[end.as_bytes(), b"\r\nQUIT\r\n"]).await;
        assert_eq!(expiries().await, if end.is_empty() { 2 } else { 0 }, "after {end}");
    }
    door.node.stop().await;
}

/// `SET` of a value that is too long for an inline command.
fn set(key: &str, value: &str) -> String {
    format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n{value}\r\n", key.len(), value.len())
}

#[tokio::test]
async fn a_client_may_send_a_long_pipeline_before_it_reads() {
    let (door, value) = (Door::open(None).await, "x".repeat(50_000));
    // Requests and replies have 40 MB each, which exceeds the buffers of the sockets.
    let pipeline = format!("ECHO {value}\r\n").repeat(800) + "INCR n\r\nQUIT\r\n";
    let said =
        timeout(Duration::from_secs(120), door.said(&[pipeline.as_bytes()])).await.expect("no deadlock");
    assert!(said == format!("$50000|{value}|").repeat(800) + ":1|+OK|");
    door.node.stop().await;
}

#[tokio::test]
async fn a_reply_that_repeats_a_value_too_often_is_refused_and_changes_nothing() {
    let (door, value) = (Door::open(None).await, "x".repeat(1_000_000));
    let mget = format!("MGET{}\r\n", " a".repeat(20_000));
    let multi = format!("MULTI\r\nINCR n\r\n{}EXEC\r\n", "GET a\r\n".repeat(200));
    let said = door.said(&[(set("a", &value) + &mget + &multi + "GET n\r\nQUIT\r\n").as_bytes()]).await;
    let replies: Vec<&str> = said.split('|').filter(|reply| *reply != "+QUEUED").collect();
    let ["+OK", of_mget, "+OK", of_exec, "$-1", "+OK", ""] = replies[..] else { panic!("{said:.500}") };
    assert!(of_mget.contains("not carried out: the replies have more than 134217728 bytes"), "{of_mget}");
    assert_eq!(of_exec, of_mget);
    door.node.stop().await;
}

#[tokio::test]
async fn a_command_reads_at_most_64_mib_from_a_leaderless_keyspace() {
    let door = Door::open(None).await;
    let create = reqwest::Client::new().put(door.node.url("/v1/keyspaces/loose"));
    let create = create.json(&serde_json::json!({"replication": "leaderless", "read": "causal"}));
    create.send().await.unwrap().error_for_status().unwrap();
    let (set, mget) = (set("a", &"x".repeat(20_000)), format!("MGET{}\r\n", " a".repeat(4_000)));
    let said = door.said(&[b"SELECT 1\r\n", set.as_bytes(), mget.as_bytes(), b"QUIT\r\n"]).await;
    assert!(said.starts_with("+OK|+OK|-INVALID_ARGUMENT") && said.contains("67108864 bytes"), "{said:.500}");
    door.node.stop().await;
}

#[tokio::test]
async fn a_pipeline_that_reads_a_busy_key_has_no_conflict() {
    let door = Door::open(None).await;
    // `SELECT` ends a batch of commands, so each `SET` has its own commit.
    let overwrite = || async {
        loop {
            door.said(&["SET hot 1\r\nSELECT 0\r\n".repeat(50).as_bytes(), b"QUIT\r\n"]).await;
        }
    };
    let pipelines = async {
        for count in 1..=20 {
            let said = door.said(&[b"INCR mine\r\nEXISTS hot\r\nQUIT\r\n"]).await;
            assert!(said.starts_with(&format!(":{count}|:")), "{said}");
        }
    };
    tokio::select! {
        () = pipelines => {}
        _ = join_all((0..16).map(|_| overwrite())) => {}
    }
    door.node.stop().await;
}
