//! Reads any bytes as a program, its result, its log entry, a reply, and libraries of functions.
//! Decoded input survives a round trip.
#![no_main]

use bytes::Bytes;
use keyspace::{
    Command,
    codec::{decode_command, encode_command},
    program::origin_in,
};
use redis::{Program, ProgramResult, Protocol, ReplyReader};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let Ok(program) = Program::decode(Bytes::copy_from_slice(input)) {
        assert_eq!(Program::decode(program.encode().into()).as_ref(), Ok(&program));
        std::hint::black_box((
            program.validate().is_ok(),
            program.may_write(),
            program.keys().count(),
            program.as_wait(),
        ));
    }
    if let Ok(result) = ProgramResult::decode(Bytes::copy_from_slice(input)) {
        assert_eq!(ProgramResult::decode(result.encode().into()).as_ref(), Ok(&result));
        std::hint::black_box(result.wait.map(|wait| (wait.keys().len(), wait.rivals())));
    }
    let (mut reader, mut again) = (ReplyReader::default(), ReplyReader::default());
    reader.buffer().extend_from_slice(input);
    while let Ok(Some(reply)) = reader.take() {
        // Replacing invalid UTF-8 can take an error beyond the limit of a line.
        let encoded = reply.encoded(Protocol::Two);
        if encoded.len() < redis::LINE_BYTES_MAX {
            again.buffer().extend_from_slice(&encoded);
            assert_eq!(again.take().unwrap().unwrap().encoded(Protocol::Two), encoded);
        }
    }
    std::hint::black_box(origin_in(input));
    let texts = redis::Libraries::texts_in(&redis::seal_payload(input)).unwrap_or_default();
    for text in texts.iter().map(|text| &text[..]).chain([input]) {
        std::hint::black_box(lua::load_library(text).is_ok());
    }
    if let Ok(command @ Command::Program(entry)) = &decode_command(input) {
        let encoded = encode_command(command);
        assert_eq!(decode_command(&encoded).as_ref(), Ok(command));
        assert_eq!(origin_in(&encoded), entry.origin);
    }
});
