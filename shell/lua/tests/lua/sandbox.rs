//! A script reaches nothing outside its run.

use lua::Engine;

use crate::{LIMITS, assert_all_contain, run};

#[test]
fn files_and_the_interpreter_are_out_of_reach() {
    let names = "io os debug package require module load loadstring loadfile dofile print newproxy collectgarbage \
                 gcinfo getfenv setfenv host";
    let scripts: Vec<_> = names.split(' ').map(|name| format!("return {name}")).collect();
    assert_all_contain(LIMITS, "nonexistent global", &scripts.iter().map(String::as_str).collect::<Vec<_>>());
    assert_all_contain(LIMITS, "$-1|", &["return type(string.dump or ('').dump) ~= 'nil'"]);
    let bytecode = mlua::Lua::new().load("return 1").into_function().unwrap().dump(false);
    assert!(lua::check(&bytecode).unwrap_err().0.contains("binary"));
}

#[test]
fn shared_tables_are_read_only() {
    let scripts = [
        "KEYS = 1",
        "_G.x = 1",
        "string.rep = nil",
        "rawset(_G, 'x', 1)",
        "rawget(_G, 'math').pi = 3",
        "table.insert(cjson, 1)",
        "setmetatable(redis, nil)",
        "getmetatable(_G).__index = {}",
        "getmetatable('').__index = {}",
        "getmetatable('').__index.rep = nil",
    ];
    assert_all_contain(LIMITS, "Attempt to modify a readonly table", &scripts);
}

#[test]
fn settings_end_with_their_script() {
    let mut engine = Engine::new(LIMITS);
    let script = "return {math.random(1e9), cjson.encode(1/3), false, KEYS}";
    let before = run(&mut engine, script);
    let change =
        "math.randomseed(1) cjson.encode_number_precision(2) redis.setresp(3) KEYS[2] = 'x' return 1";
    assert_eq!(run(&mut engine, change), ":1|");
    assert_eq!(run(&mut engine, script), before);
}
