//! Scripts give the replies that they give in Redis.

use lua::Engine;
use redis::{Protocol, Reply};

use crate::{LIMITS, run, run_with};

#[test]
fn replies_equal_the_recorded_replies_of_redis() {
    let lines = include_str!("../../testdata/replies.txt").lines();
    let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let mut engine = Engine::new(LIMITS);
    let replies = lines.chunks(2).map(|case| (case[0], case[1].trim_start(), run(&mut engine, case[0])));
    let wrong: Vec<_> = replies.filter(|(_, expected, reply)| expected != reply).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_reply_passes_through_a_script_in_both_protocols() {
    let pair = vec![(Reply::text("a"), Reply::Double(1.5))];
    let mut engine = Engine::new(LIMITS);
    for reply in [
        Reply::OK,
        Reply::Null,
        Reply::Bool(false),
        Reply::BigNumber("12".into()),
        Reply::Verbatim { format: *b"txt", text: "text".into() },
        Reply::Set(vec![Reply::Int(-1)]),
        Reply::Map(pair.clone()),
        Reply::Pairs(pair),
    ] {
        for (version, protocol) in [(2, Protocol::Two), (3, Protocol::Three)] {
            let script = format!("redis.setresp({version}) return redis.call('any')");
            let passed = run_with(&mut engine, &script, &[], &mut |_, requested| {
                assert_eq!(requested, protocol);
                Ok(reply.clone())
            });
            let (mut expected, mut found) = (Vec::new(), Vec::new());
            reply.encode(protocol, &mut expected);
            passed.unwrap().encode(protocol, &mut found);
            assert_eq!(found, expected, "{reply:?} in {protocol:?}");
        }
    }
}

#[test]
fn the_first_line_sets_flags_and_counts_as_a_line() {
    assert_eq!(
        run(&mut Engine::new(LIMITS), "#!lua flags=allow-oom,no-writes\n\nreturn redis.call('SET', 'a', 1)"),
        "-ERR Write commands are not allowed from read-only scripts. script: SHA, on @user_script:3.|"
    );
    assert_eq!(lua::check(b"#!lua\nerror('not run')"), Ok(()));
    for text in ["#!lua", "#!js\n", "#!lua a=b\n", "#!lua flags=fast\n"] {
        assert!(lua::check(text.as_bytes()).unwrap_err().0.contains("shebang"), "{text}");
    }
}
