//! No command, request or process escapes its lock or its condition.

use std::{net::TcpStream, process::Stdio};

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    process::{Child, ChildStdout},
};

use crate::{cluster::Cluster, process::request_with};

async fn exit_code_under(cluster: &Cluster, fence: &str, line: &str) -> Option<i32> {
    let mut command = cluster.binary(line);
    command.env("QUORATE_ENDPOINTS", &cluster.endpoints[0]).env("QUORATE_FENCE", fence);
    command.status().await.unwrap().code()
}

/// Starts a script under the lock `job`, and returns its output once the script has printed a line.
async fn locked(cluster: &Cluster, script: &str) -> (Child, BufReader<ChildStdout>) {
    let mut command = cluster.binary("lock job --timeout-ms 30000 --ttl-ms 600000 -- sh -c");
    command.arg(script).env("QUORATE_ENDPOINTS", &cluster.endpoints[0]);
    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(holder.stdout.take().unwrap());
    assert!(output.read_line(&mut String::new()).await.unwrap() > 0);
    (holder, output)
}

#[tokio::test]
async fn a_stale_fence_stops_every_change_and_no_read() {
    let (cluster, _) = Cluster::single(1);
    for line in [
        "stream create s",
        "stream create lossy --delivery at_most_once",
        "stream put s one",
        "stream put lossy parcel",
        "stream reset old s --to earliest",
        "lease grant --id 7 --ttl-ms 600000",
        "keyspace create other",
    ] {
        cluster.run(0, line).await;
    }
    let fenced = [
        "stream create t",
        "stream read s --group old",
        "stream alter s --retention-s 1",
        "stream trim s --before 1",
        "stream read lossy --group g",
        "stream reset old s --to latest",
        "stream delete-group old --yes",
        "stream delete s --yes",
        "lease grant --ttl-ms 600000",
        "lease revoke 7",
        "election resign chief --lease 7",
    ];
    let refused = [
        "lock inner -- true",
        "stream protect s",
        "keyspace delete other --yes",
        "apply none.toml",
        "user remove ann",
    ];
    let reads =
        ["list", "stream read s", "stream lag old", "lease show 7", "keyspace show other", "backup b.qbk"];
    for (code, lines) in [(4, &fenced[..]), (2, &refused[..]), (0, &reads[..])] {
        for line in lines {
            assert_eq!(exit_code_under(&cluster, "job:1", line).await, Some(code), "{line}");
        }
    }
    let (_holder, _) = locked(&cluster, "echo $QUORATE_FENCE > fence; echo held; read line").await;
    let fence = std::fs::read_to_string(cluster.path("fence")).unwrap();
    // The stale poll has not committed the record.
    assert!(cluster.run(0, "stream read lossy --group g --values").await.contains("parcel"));
    for line in fenced {
        assert_eq!(exit_code_under(&cluster, fence.trim(), line).await, Some(0), "{line}");
    }
}

#[tokio::test]
async fn the_work_dies_with_a_killed_holder() {
    let (cluster, _) = Cluster::single(1);
    // An orphan, a daemon, and a command without its environment. Each keeps the output open.
    let script = "(sleep 1000 &); setsid sleep 1000 & exec env -i sh -c 'sleep 1000 & echo held; wait'";
    let (mut holder, mut output) = locked(&cluster, script).await;
    holder.kill().await.unwrap();
    assert_eq!(output.read_to_end(&mut Vec::new()).await.unwrap(), 0);
}

#[tokio::test]
async fn a_lock_is_held_until_the_background_work_ends() {
    let (cluster, _) = Cluster::single(1);
    // The child prints once its parent has ended.
    let script =
        "exec 3<&0; (while kill -0 $$ 2>/dev/null; do sleep 0.1; done; echo alone; read line <&3) & exit 9";
    let (mut holder, _) = locked(&cluster, script).await;
    let input = holder.stdin.take();
    cluster.run(5, "lock job --wait-ms 0 --timeout-ms 5000 -- true").await;
    let shown = cluster.run(0, "election leader job").await;
    assert!(shown.contains(&format!("-{}\ttoken ", holder.id().unwrap())), "{shown}");
    drop(input);
    assert_eq!(holder.wait().await.unwrap().code(), Some(9));
}

#[tokio::test]
async fn a_daemon_neither_keeps_the_lock_nor_ends_with_it() {
    let (cluster, _) = Cluster::single(1);
    let script = "exec 3<&0; setsid sh -c 'echo started; read line; echo alive' <&3 &";
    let (mut holder, mut output) = locked(&cluster, script).await;
    let (input, mut rest) = (holder.stdin.take(), String::new());
    assert!(holder.wait().await.unwrap().success());
    cluster.run(0, "lock job --timeout-ms 30000 -- true").await;
    drop(input);
    output.read_to_string(&mut rest).await.unwrap();
    assert_eq!(rest, "alive\n");
}

#[tokio::test]
async fn a_request_with_a_guard_that_its_api_lacks_is_refused() {
    let (cluster, etcd) = Cluster::single(1);
    cluster.run(0, "put k whole").await;
    let http = cluster.endpoints[0].trim_start_matches("http://");
    let send = |address: &str, line: &str, headers: &str, body: &str| {
        request_with(&mut TcpStream::connect(address).unwrap(), line, headers, body.as_bytes())
    };
    let (put, delete) = ("PUT /v1/keyspaces/default/keys/k", "DELETE /v1/keyspaces/default/keys/k");
    assert_eq!(send(http, put, "content-range: bytes 4-4/5\r\n", "X"), 400);
    assert_eq!(send(http, put, "quorate-fense: job:1\r\n", "X"), 400);
    assert_eq!(send(http, delete, "", r#"{"if_revision":9}"#), 400);
    for guard in ["quorate-fence: job:1\r\n", "if-match: \"9\"\r\n", "grpc-metadata-quorate-akc: all\r\n"] {
        assert_eq!(send(&etcd, "POST /v3/kv/put", guard, r#"{"key":"aw==","value":"WA=="}"#), 400);
    }
    assert_eq!(cluster.run(0, "get k").await, "whole");
    assert_eq!(send(http, put, "quorate-session-x: 1\r\n", "X"), 400);
    assert!(send(http, put, "quorate-session: +\r\nquorate-session-2: \r\n", "X") < 300);
    assert!(send(http, delete, "", "{}") < 300);
    cluster.run(3, "get k").await;
}

#[tokio::test]
async fn an_error_shows_no_password_of_an_endpoint() {
    for url in ["http://ann:SECRET@h:1", "ftp://ann:SECRET@h:1", "http://ann:SECRET/@h:1", "ann:SECRET,x@h:1"]
    {
        let error = Cluster::new().run(2, &format!("get k --endpoints {url}")).await;
        assert!(error.contains("@h:1") && !error.contains("SECRET"), "{error}");
    }
}
