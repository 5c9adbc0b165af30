//! Tests of the engine through the trait `Scripts`.

mod limits;
mod patterns;
mod replies;
mod sandbox;

use bytes::Bytes;
use lua::{Engine, Limits};
use redis::{Protocol, Reply, Script, ScriptCall, ScriptCommands, Scripts, Stopped};

/// Limits that do not depend on the machine's speed.
const LIMITS: Limits =
    Limits { instructions: 1_000_000, cpu_time: None, real_time: None, memory_bytes: 4 << 20 };

fn run_with(
    engine: &mut Engine,
    text: &str,
    arguments: &[Bytes],
    commands: &mut ScriptCommands<'_>,
) -> Result<Reply, Stopped> {
    let script = Script { sha: lua::sha1(text.as_bytes()), text: text.to_owned().into() };
    let call = ScriptCall {
        script: &script,
        function: None,
        keys: &["key".into()],
        arguments,
        seed: 7,
        protocol: Protocol::Two,
    };
    engine.run(call, commands)
}

/// Runs a script whose only command is `ECHO`, and returns its reply as in `testdata/replies.txt`.
fn run(engine: &mut Engine, text: &str) -> String {
    let result = run_with(engine, text, &["argument".into()], &mut |arguments, _| match &arguments[..] {
        [name, .., last] if name == "echo" => Ok(Reply::Bulk(last.clone())),
        _ => Ok(Reply::Error("ERR Unknown Redis command called from script".into())),
    });
    let mut encoded = Vec::new();
    match result {
        Ok(reply) => reply.encode(Protocol::Two, &mut encoded),
        Err(Stopped(failure)) => return format!("stopped: {failure}"),
    }
    let printable =
        |byte| if matches!(byte, b' '..=b'~') { char::from(byte).into() } else { format!("%{byte:02x}") };
    let reply: String = encoded.into_iter().map(printable).collect();
    reply.replace("%0d%0a", "|").replace(&*String::from_utf8_lossy(&lua::sha1(text.as_bytes())), "SHA")
}

/// Runs scripts on one engine, and requires a text in each reply.
fn assert_all_contain(limits: Limits, expected: &str, scripts: &[&str]) {
    let mut engine = Engine::new(limits);
    let replies = scripts.iter().map(|script| (script, run(&mut engine, script)));
    let wrong: Vec<_> = replies.filter(|(_, reply)| !reply.contains(expected)).collect();
    assert!(wrong.is_empty(), "without {expected:?}: {wrong:#?}");
    assert_eq!(run(&mut engine, "return ('a'):rep(2)"), "$2|aa|");
}
