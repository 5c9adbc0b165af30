//! Reads any bytes as the body of a call through the JSON gateway. The body is split into objects as it arrives,
//! and each is a valid message or an error.
#![no_main]

use etcd::json::EndOfObject;
use fuzz::Method;

// The first byte chooses the method. The second byte is the length of the pieces in which the body arrives.
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((method, [piece, body @ ..])) = Method::choose(input) else { return };
    let piece = usize::from(*piece) + 1;
    let (mut from, mut to) = (0, 0);
    let mut end = EndOfObject::default();
    while to < body.len() {
        let mut unread = to;
        to = (to + piece).min(body.len());
        loop {
            let Ok(found) = end.find(&body[unread..to]) else { return };
            let Some(last) = found else { break };
            unread += last;
            let length = unread - from;
            assert!(0 < length && from + length <= to, "the end is among the bytes that are there");
            assert_eq!(EndOfObject::default().find(&body[from..]), Ok(Some(length)), "in pieces or not");
            (method.read_json)(&body[from..from + length]);
            from += length;
            end = EndOfObject::default();
        }
    }
});
