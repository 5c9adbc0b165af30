"""Scripts: the conversion of replies and results, the libraries, and the cache."""

from hashlib import sha1
from random import Random

# Each script runs the command in its arguments.
CALLS = [
    "return redis.call(unpack(ARGV))",
    "return redis.pcall(unpack(ARGV))",
    "redis.setresp(3) return redis.pcall(unpack(ARGV))",
]
HASHES = [sha1(text.encode(), usedforsecurity=False).hexdigest() for text in CALLS]
SETUP = [["SCRIPT", "LOAD", text] for text in CALLS]

EXPRESSIONS = [
    "nil",
    "true",
    "false",
    "-3.99",
    "{1, 'two', {3}, false, true, nil, 7}",
    "{KEYS, ARGV}",
    "redis.status_reply('FINE')",
    "redis.error_reply('CODE text')",
    "{err = 'text'}",
    "{double = 1.5}",
    "{map = {a = 1}}",
    "{set = {a = true}}",
    "{big_number = '123456789012345678901234567890'}",
    "{verbatim_string = {format = 'txt', string = 'text'}}",
    "redis.sha1hex('text')",
    "redis.call('echo', 0.1)",
    "redis.call('echo', 1700000000000 * 4096)",
    "redis.call('echo', {})",
    "redis.call('nothing')",
    "redis.call('multi')",
    "redis.call()",
    "redis.call('select', 0)",
    "redis.pcall('select', 'x')",
    "redis.pcall('wait', 0, 0)",
    "redis.pcall('cluster', 'keyslot', 'a')",
    "redis.call('command', 'getkeys', 'mset', 'a', 1)",
    "redis.pcall('flushdb', 'odd')",
    "{redis.call('flushdb'), redis.call('randomkey'), redis.call('incr', 'a'), redis.call('randomkey')}",
    "{redis.call('incr', 'a'), redis.call('flushall', 'async'), redis.call('dbsize')}",
    "error('text')",
    "undefined",
    "cjson.encode({1, 'a/b', {c = 1.5}, {}, cjson.null, 1700000000000})",
    """cjson.decode('[1, "\\\\u00e9", [true], 2e3]')""",
    "cmsgpack.pack({1, -200, 1.5, 0.1, 'text', {a = true}, 2^40})",
    "{cmsgpack.unpack(cmsgpack.pack(1, {'a'}))}",
    "{bit.band(-1, 255), bit.lshift(1, 31), bit.tohex(255, -4)}",
    "{struct.unpack('>hI4s', struct.pack('>hI4s', -2, 7, 'text'))}",
    "{string.gsub('a=1, b=2', '(%w)=(%d)', '%2=%1')}",
    "{string.find('f(a(b))c', '(%b())()')}",
]

EDGES = [
    *(["EVAL", f"return {expression}", 1, "key", "argument"] for expression in EXPRESSIONS),
    *(["EVAL", "return 1", keys] for keys in (-1, 1, "x")),
    ["EVAL", "return (", 0],
    *(["EVAL", f"return cjson.encode({{{keys} = 1}})", 0] for keys in ("[2^31]", "[1700000000123]", "5, [2^40]")),
    ["EVAL", "redis.call('set', 'kept', 1) error('text')", 0],
    ["GET", "kept"],
    *SETUP,
    ["SCRIPT", "EXISTS", HASHES[0], "0" * 40],
    ["EVALSHA", HASHES[0].upper(), 0, "PING"],
    ["SCRIPT", "FLUSH"],
    ["EVALSHA", HASHES[0], 0, "PING"],
]


# The payloads of the two systems differ, so they stay in a script.
RESTORE = """local p = redis.call('dump', KEYS[1])
return p and redis.pcall('restore', KEYS[1], ARGV[1], p, unpack(ARGV, 2))"""
RESTORE_OPTIONS = [["ABSTTL"], ["IDLETIME", 5], ["IDLETIME", -1], ["FREQ", 255], ["FREQ", 256], ["FREQ"], ["odd"]]


def restored(dice: Random, key: str) -> list:
    """Returns a script that replaces a key by its own dump."""
    ttl = dice.choice([0] * 12 + [5_000_000, 4102444800000, -1, "x"])
    options = dice.sample(RESTORE_OPTIONS, dice.choice([0, 0, 1, 2])) + [["REPLACE"]] * (dice.random() < 0.9)
    return ["EVAL", RESTORE, 1, key, ttl, *(word for option in options for word in option)]


def wrapped(dice: Random, command: list) -> list:
    """Returns a script that runs the command."""
    name, scripts = dice.choice([("EVAL", CALLS), ("EVALSHA", HASHES)])
    # Only in Redis is PFCOUNT a write.
    suffix = "" if command[0].lower() == "pfcount" else dice.choice(["", "", "", "_RO"])
    return [name + suffix, dice.choice(scripts), 0, *command]


def unwrapped(command: list) -> list:
    """Returns the command that a script of `wrapped` runs. Any other command is returned unchanged."""
    return command[3:] if command[0].startswith("EVAL") and command[1] in CALLS + HASHES else command
