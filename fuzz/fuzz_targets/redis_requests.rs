//! Reads any bytes, in pieces, as a connection with Redis' protocol. Each request is a command, which runs on the
//! keys as the earlier ones left them.
#![no_main]

use std::collections::BTreeMap;

use bytes::Bytes;
use keyspace::codec::{decode_command, encode_command};
use redis::{KeySnapshot, Kind, Protocol, Reply, Requests, find, leaderless};
use storage::Row;
use types::contract::Values;

const NOW_MS: u64 = 1_700_000_000_000;
/// Largest number of keys that commands read together.
const KEYS_MAX: usize = 64;

/// Parses all requests from bytes that arrive in pieces of this length.
fn requests(bytes: &[u8], piece: usize) -> (Vec<Vec<Bytes>>, bool) {
    let (mut requests, mut found) = (Requests::default(), Vec::new());
    for piece in bytes.chunks(piece) {
        requests.buffer().extend_from_slice(piece);
        loop {
            match requests.take() {
                Ok(Some(request)) => found.push(request),
                Ok(None) => break,
                Err(_) => return (found, true),
            }
        }
        assert!(requests.waiting_bytes() <= bytes.len(), "nothing is there that did not come");
    }
    (found, false)
}

fn run(keys: &mut BTreeMap<Bytes, Vec<u8>>, arguments: &[Bytes]) {
    let Some(command) = find(&arguments[0]).filter(|command| command.takes(arguments.len())) else { return };
    let Kind::Data(run) = command.kind else { return };
    for kind in Values::ALL {
        if let Ok(leaderless::Plan::Change(changes, _)) = leaderless::plan(*kind, command, arguments, NOW_MS)
        {
            for change in changes.iter().filter(|change| change.validate().is_ok()) {
                assert_eq!(decode_command(&encode_command(change)).as_ref(), Ok(change));
            }
        }
    }
    if command.keys_of(arguments).count() > KEYS_MAX {
        return;
    }
    let mut snapshot = KeySnapshot::new(NOW_MS, 7);
    for key in command.keys_of(arguments) {
        let value = keys.get(key).cloned();
        let row =
            value.map(|value| Row { create_revision: 1, mod_revision: 1, version: 1, lease: None, value });
        snapshot.read(key.clone(), row, None);
    }
    let reply = snapshot.run(run, arguments).unwrap_or_else(Reply::from);
    for protocol in [Protocol::Two, Protocol::Three] {
        let mut written = Vec::new();
        reply.encode(protocol, &mut written);
        assert!(written.ends_with(b"\r\n"));
    }
    let changes = snapshot.into_changes();
    for (key, value, _) in changes.puts {
        value.into_iter().for_each(|value| drop(keys.insert(key.clone(), value.to_vec())));
    }
    changes.deletes.iter().for_each(|key| drop(keys.remove(key)));
}

// The first byte is the length of the pieces.
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((piece, bytes)) = input.split_first() else { return };
    let found = requests(bytes, usize::from(*piece) + 1);
    assert_eq!(found, requests(bytes, bytes.len().max(1)), "in pieces or not");
    let mut keys = BTreeMap::new();
    found.0.iter().for_each(|arguments| run(&mut keys, arguments));
});
