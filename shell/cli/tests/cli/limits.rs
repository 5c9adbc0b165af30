//! `quorate server` as a process, under limits of the operating system.

use std::{net::TcpStream, process::Command};

use rustix::process::Resource;

use crate::{
    ports,
    process::{Node, configure, request},
};

#[test]
fn idle_connections_never_take_the_descriptors_that_the_log_needs() {
    let dir = tempfile::tempdir().expect("a directory");
    let [redis, kafka] = ports::free();
    let apis = format!("redis.listen = '{redis}'\nkafka.listen = '{kafka}'");
    let mut node = Node::start_with(&configure(dir.path(), &apis), "ulimit -n 96");
    let mut writer = node.connect();
    assert_eq!(request(&mut writer, "PUT", "/v1/keyspaces/default/keys/first", b"x"), 201);
    let occupy = |address| (0..100).map(move |_| TcpStream::connect(address).expect("connected"));
    let mut idle: Vec<TcpStream> = occupy(redis).chain(occupy(kafka)).collect();
    assert_eq!(request(&mut node.connect(), "GET", "/healthz", b""), 200, "HTTP has descriptors of its own");
    idle.extend(occupy(node.http));
    // Fills several segments of the log: the node must open a file for each.
    let value = vec![7; 1024 * 1024];
    for number in 0..40 {
        let path = format!("/v1/keyspaces/default/keys/large-{number}");
        assert_eq!(request(&mut writer, "PUT", &path, &value), 201, "{path}");
    }
    drop(idle);
    let mut late = node.connect();
    assert_eq!(request(&mut late, "GET", "/healthz", b""), 200);
    node.child.kill().expect("it lives");
    let (_, said) = node.ended();
    assert!(said.contains("fewer connections"), "{said}");
    assert!(!said.contains("Too many open files"), "{said}");
}

#[test]
fn a_disk_that_fails_under_a_write_ends_the_process_with_74_and_nothing_is_lost() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(dir.path(), "trap '' XFSZ");
    let mut connection = node.connect();
    assert_eq!(request(&mut connection, "PUT", "/v1/keyspaces/default/keys/kept", b"x"), 201);
    // From here on every write to a file fails for a reason other than a full disk.
    node.limit(Resource::Fsize, 1);
    assert_eq!(request(&mut connection, "PUT", "/v1/keyspaces/default/keys/refused", b"x"), 0);
    let (code, said) = node.ended();
    assert_eq!(code, Some(74), "{said}");
    assert!(said.contains("write-ahead log") && said.contains("File too large"), "{said}");

    let mut node = Node::start(dir.path(), ":");
    let mut connection = node.connect();
    assert_eq!(request(&mut connection, "GET", "/v1/keyspaces/default/keys/kept", b""), 200);
    assert_eq!(request(&mut connection, "GET", "/v1/keyspaces/default/keys/refused", b""), 404);
}

#[test]
fn tls_to_a_node_without_tls_names_the_scheme_to_use() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::start(dir.path(), ":");
    let authority = server::tls::CertificateAuthority::open_or_create(dir.path()).expect("an authority");
    let files = authority.issue(types::ClusterId([1; 16]), types::NodeId(0)).expect("a certificate");
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args([
            "get",
            "a",
            "--timeout-ms",
            "2000",
            "--endpoints",
            &format!("https://{}", node.http),
            "--tls-ca",
        ])
        .arg(files.authority)
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("write the endpoint with http://"), "{said}");
}

#[test]
fn mistakes_are_reported_as_json_to_a_program() {
    for arguments in
        [&["get", "--json"][..], &["--json", "get", "x", "--bogus"], &["dev", "--nodes", "0", "--json"]]
    {
        let output = Command::new(env!("CARGO_BIN_EXE_quorate")).args(arguments).output().expect("it runs");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        let error: serde_json::Value = serde_json::from_slice(&output.stderr).expect("JSON");
        assert!(error["error"]["message"].is_string(), "{error}");
        assert!(output.stdout.is_empty());
    }
    let help =
        Command::new(env!("CARGO_BIN_EXE_quorate")).args(["--json", "--help"]).output().expect("it runs");
    assert!(help.status.success() && !help.stdout.is_empty());
}
