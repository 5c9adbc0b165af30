//! `quorate server` outlives the reader of its log and the signals of hooks, and keeps its data private.

use std::{
    fs::{self, Permissions},
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use rustix::process::Signal;

use crate::process::{Node, configure, request};

const KEY: &str = "/v1/keyspaces/default/keys/a";

#[test]
fn a_node_serves_and_stops_in_order_when_the_reader_of_its_log_is_gone_or_stalled() {
    for is_gone in [true, false] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut node = Node::start(dir.path(), "export QUORATE_LOG=debug");
        let _stalled_reader = node.child.stderr.take().filter(|_| !is_gone);
        let mut connection = node.connect();
        // Each request logs a line, and together they exceed the 64 KiB of a pipe.
        for _ in 0..1_000 {
            assert_eq!(request(&mut connection, "GET", "/healthz", b""), 200);
        }
        // The event loop logs the start of a keyspace.
        assert_eq!(request(&mut connection, "PUT", "/v1/keyspaces/more", b""), 201);
        assert_eq!(request(&mut connection, "PUT", KEY, b"1"), 201);
        node.signal(Signal::TERM);
        assert_eq!(node.ended().0, Some(0));
    }
}

#[test]
fn signals_of_log_rotation_and_certificate_hooks_do_not_stop_a_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Node::start(dir.path(), ":");
    let mut log = BufReader::new(node.child.stderr.take().expect("a pipe")).lines();
    node.signal(Signal::PIPE);
    for (signal, name) in [(Signal::HUP, "SIGHUP"), (Signal::USR1, "SIGUSR1"), (Signal::USR2, "SIGUSR2")] {
        node.signal(signal);
        assert!(log.any(|line| line.expect("text").contains(&format!("{name} is ignored"))), "{name}");
    }
    assert_eq!(request(&mut node.connect(), "PUT", KEY, b"1"), 201);
}

#[test]
fn the_log_has_no_control_characters() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("a\u{1b}[2J\r\nforged"), "#token").expect("written");
    let setting = format!(r#"http_tokens_file = "{}/a\u001b[2J\r\nforged""#, dir.path().display());
    let node = Node::start_with(&configure(dir.path(), &setting), ":");
    node.signal(Signal::TERM);
    let (_, said) = node.ended();
    assert!(said.contains(r"[2J\r\nforged"), "{said}");
    assert!(!said.contains(['\u{1b}', '\r']) && !said.contains("\nforged"), "{said:?}");
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("our own file");
}

/// Runs the node with the most open umask, and returns the content of its directory.
fn run_once(dir: &Path) -> Vec<PathBuf> {
    let node = Node::start(dir, "umask 0");
    node.signal(Signal::TERM);
    assert_eq!(node.ended().0, Some(0));
    let entries = fs::read_dir(dir.join("node")).expect("a directory");
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

#[test]
fn data_is_private_whoever_created_the_directory_and_its_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("node");
    fs::create_dir(&data_dir).expect("created");
    // The second start finds the modes that release 0.2.0 left.
    for _ in 0..2 {
        set_mode(&data_dir, 0o777);
        let files = run_once(dir.path());
        assert!(files.contains(&data_dir.join("state.redb")));
        assert_eq!(mode(&data_dir), 0o700);
        for file in files {
            assert_eq!(mode(&file), 0o600, "{file:?}");
            set_mode(&file, 0o644);
        }
    }

    let foreign = data_dir.join("notes.txt");
    fs::write(&foreign, "").expect("written");
    set_mode(&foreign, 0o644);
    set_mode(&data_dir, 0o755);
    for file in run_once(dir.path()) {
        assert_eq!(mode(&file), if file == foreign { 0o644 } else { 0o600 }, "{file:?}");
    }
    assert_eq!(mode(&data_dir), 0o755, "a directory with other programs' files keeps its mode");
}
