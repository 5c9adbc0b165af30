//! Unpacks any bytes with `cmsgpack`. A value survives a round trip, unless it is too deep or has tables as keys.
#![no_main]

const SCRIPT: &str = "
    local function is_plain(a, depth)
        if type(a) ~= 'table' then return true end
        for key, value in pairs(a) do
            if type(key) == 'table' or not is_plain(value, depth + 1) then return false end
        end
        return depth < 16
    end
    local function compare(a, b)
        if type(a) ~= 'table' then return assert(a == b or (a ~= a and b ~= b)) end
        for key, value in pairs(a) do compare(value, b[key]) end
        for key in pairs(b) do assert(a[key] ~= nil) end
    end
    pcall(cmsgpack.unpack_limit, ARGV[1], ARGV[1]:byte(1, 2))
    local is_valid, _, value = pcall(cmsgpack.unpack_one, ARGV[1])
    local packed = cmsgpack.pack(value)
    if is_valid and is_plain(value, 0) then compare(value, cmsgpack.unpack(packed)) end
";

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    fuzz::scripts::run(SCRIPT, &[input]);
});
