//! `quorate stream work` and `quorate jobs`.

use std::{fs, process::Stdio, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    process::{Child, ChildStdout, Command},
};

use crate::cluster::Cluster;

/// Time limit of the whole test.
const PATIENCE: Duration = Duration::from_secs(120);
/// The child of this program keeps the worker's standard output open until it is ended, in its own process group.
const HANG: &str = "timeout 600 sleep 600 & echo started; wait";

#[tokio::test]
async fn programs_work_and_operators_mend() {
    let (cluster, _) = Cluster::single(1);
    cluster.write("hang.sh", HANG);
    let all = async {
        exit_codes_decide(&cluster).await;
        operators_mend(&cluster).await;
        a_temporary_failure_uses_no_attempt(&cluster).await;
        a_closed_output_stops_the_worker(&cluster).await;
        programs_are_ended(&cluster).await;
        a_killed_worker_leaves_no_program(&cluster).await;
        the_limit_of_files_is_raised_or_named(&cluster).await;
    };
    tokio::time::timeout(PATIENCE, all).await.expect("the test ends in time");
}

fn work(stream: &str, rest: &str) -> String {
    format!("stream work {stream} --group senders --timeout-ms 30000 {rest}")
}

async fn exit_codes_decide(cluster: &Cluster) {
    cluster.run(0, "stream create failed").await;
    let contract = "--attempts-max 5 --dead-letter failed --backoff-ms 1h --backoff-max-ms 2h";
    cluster.run(0, &format!("stream create emails {contract}")).await;
    for record in ["$(ok) --key ann --header traceparent=span", "down", "bad", "bad"] {
        cluster.run(0, &format!("stream put emails {record}")).await;
    }
    assert!(cluster.run(1, &work("emails", "-- ./missing")).await.contains("cannot run ./missing"));
    cluster.run(3, &work("none", "-- true")).await;
    let script = r#"value=$(cat)
        case $value in down) printf 'no\033route\n' >&2; exit 3;; bad) exit 65;; esac
        echo $value $QUORATE_JOB_KEY $QUORATE_JOB_STREAM $QUORATE_JOB_OFFSET $QUORATE_JOB_ATTEMPT $TRACEPARENT > sent"#;
    cluster.write("send.sh", script);
    let output = cluster.run(0, &work("emails", "--concurrency 2 --until-idle -- sh send.sh")).await;
    assert!(output.contains("no\x1broute\n") && output.ends_with("1 succeeded, 1 failed, 2 rejected\n"));
    assert_eq!(fs::read_to_string(cluster.path("sent")).unwrap(), "$(ok) ann emails 0 1 span\n");
}

async fn operators_mend(cluster: &Cluster) {
    let counts = async || {
        let queue = cluster.json(0, "jobs show senders").await["queues"][0].take();
        json!([queue["waiting"], queue["retrying"], queue["dead"]])
    };
    assert_eq!(counts().await, json!([0, 1, 2]));
    assert!(cluster.run(0, "stream groups").await.contains("shared"));
    assert!(cluster.run(0, "stream lag senders").await.contains("`quorate jobs show senders`"));
    assert!(
        cluster.run(0, "jobs list senders emails --state retrying").await.contains("code 3: no\\x1broute")
    );
    let page = cluster.json(0, "jobs list senders emails --state dead --limit 1").await;
    assert!(page["jobs"][0]["value"] == "bad" && page["next"].is_string());

    cluster.run(0, "jobs run senders emails --offset 1").await;
    assert!(cluster.run(4, "jobs run senders emails --offset 0").await.contains("--state retrying"));
    assert_eq!(cluster.run(0, "jobs cancel senders emails --offset 1").await, "cancelled job emails/0/1\n");
    cluster.run(4, "jobs cancel senders emails --offset 1").await;
    assert!(cluster.run(2, "jobs return senders failed --all").await.contains("return senders emails --all"));
    cluster.run(0, "jobs return senders emails --offset 3").await;
    cluster.run(4, "jobs return senders emails --offset 3").await;
    cluster.run(4, "jobs return senders emails --offset 0").await;
    assert_eq!(cluster.run(0, "jobs return senders emails --all").await, "returned 1 job\n");
    assert_eq!(counts().await, json!([2, 0, 0]));
    cluster.run(3, "jobs show nobody").await;

    cluster.run(0, &work("emails", "--until-idle -- sh send.sh")).await;
    cluster.run(0, "stream put emails new").await;
    assert_eq!(cluster.run(0, "jobs cancel senders emails --all-dead").await, "cancelled 2 dead jobs\n");
    assert_eq!(counts().await, json!([1, 0, 0]));
}

async fn a_temporary_failure_uses_no_attempt(cluster: &Cluster) {
    cluster.run(0, "stream create later --attempts-max 1").await;
    cluster.run(0, "stream put later a").await;
    cluster.write("later.sh", "exit 75");
    assert!(cluster.run(0, &work("later", "--until-idle -- sh later.sh")).await.contains("waits for 5s"));
    assert_eq!(cluster.json(0, "jobs list senders later --state retrying").await["jobs"][0]["attempts"], 0);
}

async fn a_closed_output_stops_the_worker(cluster: &Cluster) {
    cluster.run(0, "stream create loud").await;
    cluster.run(0, "stream put loud a").await;
    let mut command = cluster.binary(&work("loud", "-- yes"));
    command.env("QUORATE_ENDPOINTS", &cluster.endpoints[0]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut worker = command.spawn().unwrap();
    drop(worker.stdout.take());
    assert_eq!(worker.wait().await.unwrap().code(), Some(1));
    assert_eq!(cluster.json(0, "jobs list senders loud").await["jobs"][0]["attempts"], 0);
}

/// Starts a worker of the stream `slow`, and waits until its program hangs.
async fn hanging(cluster: &Cluster, options: &str) -> (Child, BufReader<ChildStdout>) {
    let mut command = cluster.binary(&work("slow", &format!("{options} -- sh hang.sh")));
    command.env("QUORATE_ENDPOINTS", &cluster.endpoints[0]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut worker = command.spawn().unwrap();
    let (mut output, mut line) = (BufReader::new(worker.stdout.take().unwrap()), String::new());
    output.read_line(&mut line).await.unwrap();
    assert_eq!(line, "started\n");
    (worker, output)
}

/// Waits until the worker has succeeded, and all its programs' processes have ended. Returns its further output.
async fn ended((mut worker, mut output): (Child, BufReader<ChildStdout>)) -> String {
    let mut rest = String::new();
    output.read_to_string(&mut rest).await.unwrap();
    assert!(worker.wait().await.unwrap().success());
    rest
}

async fn programs_are_ended(cluster: &Cluster) {
    cluster.run(0, "stream create slow --backoff-ms 1h").await;
    cluster.run(0, "stream put slow a").await;

    let stopped = hanging(cluster, "--grace-ms 100").await;
    kill_process(Pid::from_raw(stopped.0.id().unwrap() as i32).unwrap(), Signal::TERM).unwrap();
    ended(stopped).await;
    assert_eq!(cluster.json(0, "jobs list senders slow").await["jobs"][0]["attempts"], 0);

    let overdue = hanging(cluster, "--time-limit-ms 1s --until-idle --json").await;
    assert!(ended(overdue).await.contains("time limit of 1s"));

    cluster.run(0, "jobs run senders slow --offset 0").await;
    let cancelled = hanging(cluster, "--lease-ms 1s --until-idle --json").await;
    cluster.run(0, "jobs cancel senders slow --offset 0").await;
    assert!(ended(cancelled).await.contains(r#""event":"lost""#));
}

async fn a_killed_worker_leaves_no_program(cluster: &Cluster) {
    cluster.run(0, "stream put slow b").await;
    let (mut worker, mut output) = hanging(cluster, "--lease-ms 30m").await;
    worker.kill().await.unwrap();
    // The output ends with the last process of the program.
    assert_eq!(output.read_to_string(&mut String::new()).await.unwrap(), 0);
}

async fn the_limit_of_files_is_raised_or_named(cluster: &Cluster) {
    cluster.run(0, "stream create many").await;
    cluster.run(0, "stream put many a").await;
    let below = async |limit: &str| {
        let line = work("many", "--concurrency 100 --until-idle -- sh -c 'ulimit -n'");
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("ulimit {limit} && exec \"$0\" {line}"), env!("CARGO_BIN_EXE_quorate")]);
        shell.env("QUORATE_ENDPOINTS", &cluster.endpoints[0]).output().await.unwrap()
    };
    let refused = below("-n 200").await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("needs 264 open files, but the limit is 200"));
    assert_eq!(below("-Sn 200").await.stdout, b"264\n");
}
