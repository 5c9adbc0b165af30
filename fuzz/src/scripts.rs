//! Runs a Lua script on the input of a target.

use std::cell::RefCell;

use bytes::Bytes;
use lua::{Engine, Limits};
use redis::{Protocol, Reply, Script, ScriptCall, Scripts};

thread_local! {
    static ENGINE: RefCell<Engine> =
        RefCell::new(Engine::new(Limits { instructions: 200_000, cpu_time: None, ..Limits::with_cpu_ms(100) }));
}

/// Returns the script's reply, or `None` if a limit stopped it. An error of the script, such as a failed `assert`, is a
/// finding.
pub fn run(text: &'static str, arguments: &[&[u8]]) -> Option<Reply> {
    let script = Script { sha: lua::sha1(text.as_bytes()), text: text.into() };
    let arguments: Vec<_> = arguments.iter().map(|bytes| Bytes::copy_from_slice(bytes)).collect();
    let call = ScriptCall {
        script: &script,
        function: None,
        keys: &[],
        arguments: &arguments,
        seed: 7,
        protocol: Protocol::Two,
    };
    let reply = ENGINE.with_borrow_mut(|engine| engine.run(call, &mut |_, _| Ok(Reply::Null))).ok()?;
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    Some(reply)
}

/// Splits an input at its first line breaks. Missing parts are empty.
pub fn lines<const COUNT: usize>(input: &[u8]) -> [&[u8]; COUNT] {
    let mut parts = input.splitn(COUNT, |byte| *byte == b'\n');
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}
