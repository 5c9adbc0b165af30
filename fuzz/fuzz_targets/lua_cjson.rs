//! Decodes any bytes with `cjson`. A decoded value survives a round trip, with 14 digits of each number.
#![no_main]

const SCRIPT: &str = "
    local function compare(a, b)
        assert(type(a) == type(b))
        if type(a) ~= 'table' then return assert(a ~= a or tostring(a) == tostring(b)) end
        for key, value in pairs(a) do compare(value, b[key]) end
        for key in pairs(b) do assert(a[key] ~= nil) end
    end
    cjson.encode_invalid_numbers(true)
    local is_valid, value = pcall(cjson.decode, ARGV[1])
    if is_valid then compare(value, cjson.decode(cjson.encode(value))) end
    compare(ARGV, cjson.decode(cjson.encode(ARGV)))
";

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    fuzz::scripts::run(SCRIPT, &[input]);
});
