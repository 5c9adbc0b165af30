"""Libraries of functions, valid and invalid, and their calls."""

HEAD, REGISTER, EMPTY = "#!lua name=first\n", "redis.register_function", "function() end"
READER = f"""{HEAD}local function run(keys, words) return redis.call(words[1], keys[1]) end
{REGISTER}{{function_name='Read', callback=run, flags={{'allow-stale', 'no-writes'}}, description='text'}}"""
WRITER = f"""#!lua name=second
{REGISTER}('write', function(keys, words) return {{redis.call('INCRBY', keys[1], words[1]), #words}} end)
{REGISTER}('globals', function() return KEYS end)
{REGISTER}('late', function() {REGISTER}('x', {EMPTY}) end)"""
REGISTRATIONS = ["()", "({}, 1)", "('a', 1)", f"('a-', {EMPTY})", "{}", "{x=1}", "{callback=1}", "{flags={'x'}}"]
INVALID = [
    *("x", "#!lua", "#!lua\n", "#!js name=a\n", "#!lua name=a name=b\n", "#!lua name=a-b\n", "#!lua name=a x=1\n"),
    *(HEAD + code for code in ("", "(", "x = 1", f"{REGISTER}('a', {EMPTY}) " * 2)),
    *(HEAD + REGISTER + arguments for arguments in REGISTRATIONS),
]
CALLS = """FCALL write 1 count 2; FCALL read 1 count GET; FCALL_RO READ 1 count GET; FCALL read 1 count INCR
    ; FCALL_RO write 1 count 1; FCALL write 1 count x; FCALL globals 0; FCALL late 0; FCALL none 0; FCALL write x
    ; FCALL write -1; FCALL write 2 a; MULTI; FCALL none 0; FCALL write 1 count 1; EXEC; EVAL return(KEYS) 1 a
    ; FUNCTION LIST LIBRARYNAME F* WITHCODE; FUNCTION LIST x; FUNCTION STATS; FUNCTION KILL; FUNCTION LOAD x y
    ; FUNCTION RESTORE x y; FUNCTION DELETE second; FUNCTION DELETE second; FCALL write 1 count 1; FUNCTION FLUSH x
    ; FUNCTION FLUSH ASYNC; FUNCTION LIST"""
EDGES = [
    *(["FUNCTION", "LOAD", text] for text in (*INVALID, READER, READER, READER.replace("first", "third"), WRITER)),
    ["FUNCTION", "LOAD", "REPLACE", WRITER.replace("#words", "#keys + 5")],
    *(line.split() for line in CALLS.split(";")),
]
