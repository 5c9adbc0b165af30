//! Each way to spend time or memory ends at a limit.

use std::time::{Duration, Instant};

use lua::{Engine, Limits};
use redis::{Failure, Reply, Scripts, Stopped};

use crate::{LIMITS, assert_all_contain, run, run_with};

#[test]
fn long_work_is_stopped_and_cannot_catch_that() {
    let scripts = [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local function spin() while true do end end xpcall(spin, spin)",
        "xpcall(error, function() while true do end end)",
        "coroutine.resume(coroutine.create(function() while true do end end))",
        "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(50)",
        "pcall(string.find, ('a'):rep(200), '.-.-.-.-.-.-b')",
        "for _ in ('a'):rep(200):gmatch('a*a*a*a*a*b') do end",
        "string.gsub('a', 'a', function() while true do end end)",
        "local t = {} for i = 1, 10000 do t[i] = -i end table.sort(t)",
        "local s = ('1'):rep(5e4) math.max(s, s, s)",
        "local s = ('0'):rep(5e4) string.format('%d%d', s, s)",
        "local t = {} for i = 1, 5000 do t[i] = 0.5 end table.concat(t)",
        "table.insert({}, -1e9, 1)",
        "local s = ('a'):rep(1e5) for i = 1, 100 do s:upper() end",
        "local t = {} t[1], t[2] = t, t return t",
        "local t = {} for i = 1, 9 do t[i] = t end return cmsgpack.pack(t)",
        "cjson.encode_sparse_array(false, 0) return cjson.encode({[2e9] = 1})",
        "while true do redis.pcall('echo', 1) end",
    ];
    assert_all_contain(Limits { instructions: 100_000, ..LIMITS }, "more than 100000 instructions", &scripts);
}

#[test]
fn cpu_time_is_limited_and_reported() {
    let mut engine =
        Engine::new(Limits { instructions: u64::MAX, cpu_time: Some(Duration::from_millis(10)), ..LIMITS });
    let reply = run(&mut engine, "local s = ('a'):rep(2^20) while true do local same = s < s end");
    assert!(reply.contains("10 ms of CPU time"), "{reply}");
    assert!(engine.take_work() >= 10_000);
    assert_eq!(engine.take_work(), 0);
}

#[test]
fn time_without_a_processor_does_not_count() {
    let mut engine = Engine::new(Limits::with_cpu_ms(100));
    let result = run_with(&mut engine, "for _ = 1, 3 do redis.call('a') end return 1", &[], &mut |_, _| {
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(10) {}
        std::thread::sleep(Duration::from_millis(100));
        Ok(Reply::Null)
    });
    assert_eq!(result, Ok(Reply::Int(1)));
}

#[test]
fn real_time_includes_waits() {
    let limit = Duration::from_millis(10);
    let mut engine = Engine::new(Limits { real_time: Some(limit), ..Limits::with_cpu_ms(5_000) });
    let result = run_with(&mut engine, "for _ = 1, 100 do redis.call('a') end", &[], &mut |_, _| {
        std::thread::sleep(limit);
        Ok(Reply::Null)
    });
    assert!(format!("{result:?}").contains("occupied its thread"), "{result:?}");
}

#[test]
fn frequent_collections_and_coroutine_switches_do_not_postpone_the_checks() {
    let limits = Limits {
        instructions: 100_000,
        cpu_time: Some(Duration::from_secs(100)),
        ..Limits::with_cpu_ms(100)
    };
    let scripts = [
        "local s = ('x'):rep(2e5) for i = 1, 1e5 do local longer = s .. i end",
        "local step = coroutine.wrap(function() while true do coroutine.yield() end end) for i = 1, 1e5 do step() end",
    ];
    assert_all_contain(limits, "more than 100000 instructions", &scripts);
}

#[test]
fn instructions_on_huge_strings_do_not_outlast_the_time_limit() {
    let limits = Limits {
        instructions: u64::MAX,
        cpu_time: Some(Duration::from_millis(10)),
        ..Limits::with_cpu_ms(100)
    };
    // Lua compares zeros one by one. The string has 8 MiB after fewer instructions than the hook's longest period.
    let grow = format!("local s = ('\\0'):rep(2^11) for _ = 1, 3 do s = s{} end", " .. s".repeat(15));
    let compare = "if s < s then end ".repeat(100);
    for script in [
        format!("{grow} {compare}"),
        format!("local s = coroutine.wrap(function() {grow} return s end)() {compare}"),
        format!("local later = coroutine.wrap(function(s) {compare} end) {grow} later(s)"),
        format!(
            "local later = coroutine.wrap(function() local s = coroutine.yield() {compare} end) later() {grow} later(s)"
        ),
    ] {
        let mut engine = Engine::new(limits);
        run(&mut engine, &format!("{grow} if s < s then end"));
        let one_comparison = engine.take_work();
        assert!(run(&mut engine, &script).contains("was stopped"), "{script}");
        assert!(engine.take_work() < 20_000 + 10 * one_comparison, "{script}");
    }
}

#[test]
fn memory_is_limited_and_garbage_is_collected() {
    let limits = Limits { instructions: u64::MAX, memory_bytes: 1 << 20, ..LIMITS };
    let scripts = [
        "local s = 'a' while true do s = s .. s end",
        "pcall(function() local t = {} while true do t = {t} end end)",
        "pcall(coroutine.wrap(function() local s = 'a' while true do s = s .. s end end))",
        "string.gsub('a', 'a', function(s) while true do s = s .. s end end)",
        "pcall(string.rep, 'ab', 2^62)",
        "pcall(cjson.decode, '[' .. ('[],'):rep(1e5) .. '1]')",
        "local s = ('a'):rep(1e4) s:gsub('.', s)",
        "local t = {} t[1], t[2] = t, t return t",
        "local s, t = ('a'):rep(1e5), {} for i = 1, 99 do t[i] = s end redis.pcall('echo', unpack(t))",
        "local t = {} for i = 1, 9 do t[i] = t end return cmsgpack.pack(t)",
    ];
    assert_all_contain(limits, "bytes of memory", &scripts);
    assert_all_contain(
        limits,
        ":1|",
        &["local s = ('a'):rep(2e4) for i = 1, 1000 do s = s .. 'a' end return 1"],
    );
}

#[test]
fn a_command_that_stops_the_script_is_its_last() {
    let (stopped, mut calls) = (Stopped(Failure::known("ERR too much")), 0);
    let script = "pcall(redis.pcall, 'a') redis.call('b')";
    let result = run_with(&mut Engine::new(LIMITS), script, &[], &mut |_, _| {
        calls += 1;
        Err(stopped.clone())
    });
    assert_eq!((result, calls), (Err(stopped), 1));
}

#[test]
fn sizes_and_depths_are_limited() {
    let many = |count| {
        format!("local t = {{}} for i = 1, {count} do t[i] = 'a' end return redis.call('echo', unpack(t))")
    };
    for (script, expected) in [
        ("cjson.decode_max_depth(1e6) cjson.decode(('['):rep(1e5))", "too many nested"),
        ("local t = {} t.t = t cjson.encode(t)", "excessive nesting"),
        ("cmsgpack.unpack(('\\145'):rep(1e5))", "nests more than"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("string.find('a', ('a?'):rep(1e4))", "too complex"),
        ("local function f() string.gsub('a', 'a', f) end f()", "stack overflow"),
        ("unpack({}, -2^31, 2^31 - 1)", "too many results"),
        ("cmsgpack.unpack(('\\160'):rep(9000))", "too many arguments or results"),
        ("return select('#', pcall(string.byte, ('a'):rep(99), 1, 99))", ":100|"),
        ("return string.byte(('a'):rep(99), 1, 99)", ":97|"),
        (&many(7_900), "$1|a|"),
        (&many(7_999), "too many arguments or results"),
        (&format!("return a{}", " or a".repeat(2_501)), "the limit is 2500"),
        (&" ".repeat(600_000), "the limit is 524288"),
    ] {
        assert_all_contain(LIMITS, expected, &[script]);
    }
}

#[test]
fn a_script_is_compiled_again_only_after_the_cache_was_full() {
    let (mut engine, script) = (Engine::new(LIMITS), format!("return 1{}", " ".repeat(20_000)));
    let is_compiled = |engine: &mut Engine| {
        engine.take_work();
        assert_eq!(run(engine, &script), ":1|");
        engine.take_work() > 100
    };
    assert_eq!([is_compiled(&mut engine), is_compiled(&mut engine)], [true, false]);
    for number in 0..1_024 {
        assert_eq!(run(&mut engine, &format!("return {number}")), format!(":{number}|"));
    }
    assert!(is_compiled(&mut engine));
}
