//! Provisional writes as peers send them, their IDs as clients write them, and the commands and outcomes about them.
#![no_main]

use keyspace::{
    codec::{FORMAT_VERSION, decode_command, decode_outcome, encode_command, encode_outcome, kind},
    provisional::{ProvisionalId, Write},
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    if let Ok(id) = String::from_utf8_lossy(data).parse::<ProvisionalId>() {
        assert_eq!(id.to_string().parse(), Ok(id));
    }
    if let Ok(write) = Write::decode(data) {
        assert_eq!(Write::decode(&write.encode()), Ok(write));
    }
    if let Ok(command) = decode_command(&[&[FORMAT_VERSION, kind::PROVISIONAL], data].concat()) {
        _ = (command.validate(), command.shard(types::Sharding::xxh3(3)));
        assert_eq!(decode_command(&encode_command(&command)), Ok(command));
    }
    if let Ok(outcome) = decode_outcome(&[&[FORMAT_VERSION, kind::OUTCOME_PROVISIONAL], data].concat()) {
        assert_eq!(decode_outcome(&encode_outcome(&outcome)), Ok(outcome));
    }
});
