//! Uses the first line as a format of `struct`, and the rest as data. `size`, `pack` and `unpack` agree on the length.
#![no_main]

const SCRIPT: &str = "
    local format, data = ARGV[1], ARGV[2]
    pcall(struct.pack, format, data, -1, 2^64, 0/0, data)
    pcall(struct.unpack, format, data, data:byte())
    local is_fixed, size = pcall(struct.size, format)
    local values = {pcall(struct.unpack, format, data)}
    if not is_fixed then return end
    assert(values[1] == (size <= #data))
    if values[1] then assert(values[#values] == size + 1 and #struct.pack(format, unpack(values, 2)) == size) end
";

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    fuzz::scripts::run(SCRIPT, &fuzz::scripts::lines::<2>(input));
});
