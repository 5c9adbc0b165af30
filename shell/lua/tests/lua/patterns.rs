//! Patterns and numbers agree with the C functions that they replace.

use std::cell::RefCell;

use bytes::Bytes;
use lua::Engine;
use proptest::prelude::*;
use redis::Reply;

use crate::{LIMITS, run, run_with};

const SCRIPT: &str = include_str!("../../testdata/patterns.lua");
const PATTERN: &str =
    r"\^?([ab.()][*+?-]?|\([ab.][*-]\)|%[adpszAW12][*+]?|(%f)?\[\^?[]ab1%-]{1,4}\]|%b\(\)|[%\[$\x00]){0,5}";

#[test]
fn patterns_match_as_in_lua() {
    let (engine, stock) = (RefCell::new(Engine::new(LIMITS)), mlua::Lua::new());
    let reference = stock.load(SCRIPT).into_function().unwrap();
    let strategies = (r"[ab]{0,4}[]abA1() \x00-]{0,6}", PATTERN, "(x|%[012%]?){0,3}").boxed();
    proptest!(ProptestConfig::with_cases(500), |((text, pattern, template) in strategies)| {
        let arguments = [text, pattern, template];
        stock.globals().set("ARGV", arguments.clone()).unwrap();
        let found = run_with(&mut engine.borrow_mut(), SCRIPT, &arguments.map(Bytes::from), &mut |_, _| unreachable!());
        prop_assert_eq!(found, Ok(Reply::text(reference.call::<String>(()).unwrap())));
    });
}

#[test]
fn numbers_are_formatted_as_in_c() {
    let script = "for i = 1, 2000 do
        local n = math.random(-999, 999) / math.random(16) * 10 ^ math.random(-20, 20)
        assert(redis.call('echo', n) == ('%.17g'):format(n) and cjson.encode(n) == tostring(n), n)
    end return 1";
    assert_eq!(run(&mut Engine::new(LIMITS), script), ":1|");
}
