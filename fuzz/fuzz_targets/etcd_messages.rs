//! Decodes any bytes as messages of gRPC calls: the result is a valid message or an error.
#![no_main]

use fuzz::Method;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let Some((method, bytes)) = Method::choose(input) {
        (method.read)(bytes);
    }
});
