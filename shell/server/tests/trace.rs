//! Each log line names the request that it belongs to. This test has a process of its own, since a process has one
//! log.

#[path = "server/support/mod.rs"]
mod support;

use std::{
    io::{self, Write},
    sync::{Arc, Mutex},
};

use support::{config, start};

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_takes_its_trace_into_the_log_and_brings_it_back() {
    let (log, id) = (Log::default(), "4bf92f3577b34da6a3ce929d0e0e4736");
    let written = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_env_filter(server::log_directives("server=debug"))
        .with_writer(move || written.clone());
    subscriber.init();
    let directory = tempfile::tempdir().unwrap();
    let node = start(config(directory.path())).await.unwrap();
    let ask = async |parent: &str| {
        let asked = reqwest::Client::new().get(node.url("/v1/keyspaces/default/keys/none"));
        asked.header("traceparent", parent).send().await.unwrap()
    };
    let answer = ask(&format!("00-{id}-00f067aa0ba902b7-01")).await;
    let response = answer.headers()["traceresponse"].to_str().unwrap().to_owned();
    assert!(response.starts_with(&format!("00-{id}-")) && response.ends_with("-01"), "{response}");
    assert!(!response.contains("00f067aa0ba902b7"), "a step of its own: {response}");
    let step = response.split('-').nth(2).unwrap();

    let ignored = ask("nonsense").await;
    assert_eq!((ignored.status().as_u16(), ignored.headers().get("traceresponse")), (404, None));

    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains(id)).collect();
    assert!(lines.iter().any(|line| line.contains("answered") && line.contains("404")), "{lines:?}");
    assert!(lines.iter().all(|line| line.contains(step)), "{lines:?}");
    node.stop().await;
}
