//! Uses three lines as a pattern, a text and a replacement. Results and errors equal those of Lua's own functions.
#![no_main]

use mlua::{BString, Function, Lua};
use redis::Reply;

const SCRIPT: &str = include_str!("../../shell/lua/testdata/patterns.lua");
/// A longer pattern can exceed the depth limit, which Lua does not have.
const COMPARED_BYTES_MAX: usize = 200;

thread_local! {
    static STOCK: (Function, Lua) = {
        let lua = Lua::new();
        (lua.load(SCRIPT).into_function().expect("the script compiles"), lua)
    };
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [pattern, text, template] = fuzz::scripts::lines(input);
    let arguments = [text, pattern, template];
    // Lua's functions have no budget, so they get only the inputs that stayed within one.
    if let Some(found) =
        fuzz::scripts::run(SCRIPT, &arguments).filter(|_| pattern.len() <= COMPARED_BYTES_MAX)
    {
        let expected = STOCK.with(|(script, lua)| {
            lua.globals().set("ARGV", arguments.map(BString::from))?;
            script.call::<BString>(())
        });
        assert_eq!(found, Reply::Bulk(Vec::from(expected.expect("the script catches errors")).into()));
    }
});
