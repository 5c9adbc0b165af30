"""Random commands on lists and streams, with their blocking forms. No reply depends on the time, except idle times."""

from random import Random

from commands import index, key, member, option, value

LIST_KEYS = ["list:0", "list:1", "list:2"]
STREAM_KEYS = ["stream:0", "stream:1"]
LARGEST = 2**64 - 1


def mostly(dice: Random, usual: list, rare: list) -> object:
    return dice.choice(rare if dice.random() < 0.06 else usual)


def queue(dice: Random) -> object:
    return mostly(dice, LIST_KEYS, [key(dice)])


def queues(dice: Random) -> list:
    return [queue(dice) for _ in range(dice.randrange(1, 4))]


def side(dice: Random) -> object:
    return mostly(dice, ["LEFT", "right"], ["odd"])


def count(dice: Random) -> object:
    return mostly(dice, [1, 2, 3, 10], [0, -1, "x", 2**63 - 1])


def timeout(dice: Random) -> object:
    return mostly(dice, ["0.002"], [-1, "x"])


def push(dice: Random) -> list:
    return [queue(dice), *(member(dice) for _ in range(dice.randrange(1, 9)))]


def pop_from_first(dice: Random, keys: list, end: object) -> list:
    options = mostly(dice, [[], ["COUNT", count(dice)]], [["odd"], ["COUNT", 1, "COUNT", 1]])
    return [mostly(dice, [len(keys)], [0, 9, "x"]), *keys, end, *options]


LISTS = {
    **dict.fromkeys(["lpush", "rpush", "lpushx", "rpushx"], push),
    **dict.fromkeys(["lpop", "rpop"], lambda d: [queue(d), *mostly(d, [[], [count(d)]], [[1, 1]])]),
    **dict.fromkeys(["lrange", "ltrim"], lambda d: [queue(d), index(d), index(d)]),
    "llen": lambda d: [queue(d)],
    "lindex": lambda d: [queue(d), index(d)],
    "lset": lambda d: [queue(d), index(d), value(d)],
    "linsert": lambda d: [queue(d), mostly(d, ["BEFORE", "after"], ["odd"]), member(d), member(d)],
    "lrem": lambda d: [queue(d), index(d), member(d)],
    "lpos": lambda d: [
        *(queue(d), member(d)),
        *option(d, ["RANK", index(d)]),
        *option(d, ["COUNT", count(d)], ["COUNT", 0]),
        *option(d, ["MAXLEN", count(d)]),
    ],
    "lmove": lambda d: [queue(d), queue(d), side(d), side(d)],
    "rpoplpush": lambda d: [queue(d), queue(d)],
    "lmpop": lambda d: pop_from_first(d, queues(d), side(d)),
}

BLOCKING = {
    **dict.fromkeys(["blpop", "brpop"], lambda d: [*queues(d), timeout(d)]),
    **dict.fromkeys(["bzpopmin", "bzpopmax"], lambda d: [key(d), key(d), timeout(d)]),
    "blmove": lambda d: [queue(d), queue(d), side(d), side(d), timeout(d)],
    "brpoplpush": lambda d: [queue(d), queue(d), timeout(d)],
    "blmpop": lambda d: [timeout(d), *pop_from_first(d, queues(d), side(d))],
    "bzmpop": lambda d: [timeout(d), *pop_from_first(d, [key(d)], mostly(d, ["MIN", "max"], ["odd"]))],
}


def stream(dice: Random) -> object:
    return mostly(dice, STREAM_KEYS, [key(dice)])


def group(dice: Random) -> list:
    return [stream(dice), mostly(dice, ["first", "first", "second"], ["", "other"])]


def consumer(dice: Random) -> str:
    return dice.choice(["ann", "bob", ""])


def entry_id(dice: Random) -> object:
    return mostly(dice, [f"1-{dice.randrange(12)}"], [0, 1, 2, "-", "+", "x", "1-", "1-*", "01-+2", "$", -1])


def entry_ids(dice: Random) -> list:
    return [entry_id(dice) for _ in range(dice.randrange(1, 5))]


def bound(dice: Random, unbounded: str) -> object:
    return dice.choice([unbounded, unbounded, entry_id(dice), f"({entry_id(dice)}"])


def idle(dice: Random) -> object:
    """Returns a minimum of idle time that every entry has, or that only a claim with `IDLE` or `TIME` gives."""
    return mostly(dice, [0, 0, 3_000_000], [-1, "x"])


def trim(dice: Random) -> list:
    exact = [["MAXLEN", *option(dice, ["="]), count(dice)], ["minid", entry_id(dice)]]
    return mostly(dice, exact, [["LIMIT", 1], ["MAXLEN", 1, "LIMIT", 1], ["MAXLEN", 1, "MINID", 1], ["MAXLEN", "~"]])


def xadd(dice: Random) -> list:
    options = mostly(dice, [[]], [["NOMKSTREAM"], trim(dice), trim(dice)])
    fields = [item for _ in range(dice.randrange(1, 3)) for item in (member(dice), value(dice))]
    return [stream(dice), *options, mostly(dice, ["1-*"], [entry_id(dice), "0-*"]), *fields]


def read(dice: Random, newest: str) -> list:
    keys = dice.sample(STREAM_KEYS, 2) if dice.random() < 0.2 else [stream(dice)]
    options = [*option(dice, ["COUNT", count(dice)]), *option(dice, ["BLOCK", mostly(dice, [1], [-1, "x"])])]
    ids = [mostly(dice, [newest, newest, 0, entry_id(dice)], ["$", ">"]) for _ in keys]
    return [*options, *mostly(dice, [[]], [["NOACK"], ["odd"]]), "STREAMS", *keys, *ids]


def xgroup(dice: Random) -> list:
    position = [dice.choice([0, "$", entry_id(dice)]), *option(dice, [], ["ENTRIESREAD", index(dice)])]
    usual = [
        ["CREATE", *group(dice), *position],
        *[["create", *group(dice), *position, "MKSTREAM"]] * 3,
        ["SETID", *group(dice), *position],
        ["CREATECONSUMER", *group(dice), consumer(dice)],
        ["DELCONSUMER", *group(dice), consumer(dice)],
    ]
    return mostly(dice, usual, [["DESTROY", *group(dice)], ["SETID", *group(dice), 0, "MKSTREAM"], ["odd"]])


def xclaim(dice: Random) -> list:
    options = [["FORCE"], ["JUSTID"], ["IDLE", 9_000_000], ["TIME", 5], ["RETRYCOUNT", count(dice)]]
    options += [["LASTID", entry_id(dice)]]
    chosen = [word for words in dice.sample(options, dice.randrange(3)) for word in words]
    return [*group(dice), consumer(dice), idle(dice), *entry_ids(dice), *chosen]


def xpending(dice: Random) -> list:
    entries = [*option(dice, ["IDLE", idle(dice)]), bound(dice, "-"), bound(dice, "+"), count(dice)]
    return [*group(dice), *dice.choice([[], entries, [*entries, consumer(dice)]])]


def xinfo(dice: Random) -> list:
    whole = ["STREAM", stream(dice)]
    usual = [whole, [*whole, "FULL"], [*whole, "full", "COUNT", count(dice)]]
    usual += [["GROUPS", stream(dice)], ["consumers", *group(dice)]]
    return mostly(dice, usual, [["odd"], [*whole, "odd"]])


FREQUENT_STREAMS = {
    "xadd": xadd,
    "xgroup": xgroup,
    "xinfo": xinfo,
    "xreadgroup": lambda d: ["GROUP", group(d)[1], consumer(d), *read(d, ">")],
}

STREAMS = {
    "xlen": lambda d: [stream(d)],
    "xrange": lambda d: [stream(d), bound(d, "-"), bound(d, "+"), *option(d, ["COUNT", count(d)])],
    "xrevrange": lambda d: [stream(d), bound(d, "+"), bound(d, "-"), *option(d, ["COUNT", count(d)])],
    "xread": lambda d: read(d, "$"),
    "xack": lambda d: [*group(d), *entry_ids(d)],
    "xpending": xpending,
    "xclaim": xclaim,
    "xautoclaim": lambda d: (
        [*group(d), consumer(d), idle(d), bound(d, "-"), *option(d, ["COUNT", count(d)]), *option(d, ["JUSTID"])]
    ),
}

RARE_STREAMS = {
    "xdel": lambda d: [stream(d), *entry_ids(d)],
    "xtrim": lambda d: [stream(d), *trim(d)],
    "xsetid": lambda d: (
        [stream(d), entry_id(d), *option(d, ["ENTRIESADDED", d.randrange(-1, 20)], ["MAXDELETEDID", entry_id(d)])]
    ),
}


def any_key(dice: Random) -> object:
    return dice.choice([queue, stream, stream])(dice)


GENERIC = {
    "del": lambda d: [any_key(d), any_key(d)],
    "type": lambda d: [any_key(d)],
    "rename": lambda d: [any_key(d), key(d)],
    "copy": lambda d: [*d.sample(d.choice([LIST_KEYS, STREAM_KEYS]), 2), "REPLACE"],
}

GROUPS = [(25, LISTS), (5, BLOCKING), (35, FREQUENT_STREAMS), (30, STREAMS), (4, RARE_STREAMS), (1.5, GENERIC)]

EDGES = [
    ["XADD", "last", f"{LARGEST - 1}-{LARGEST}", "f", "v"],
    ["XADD", "last", "*", "f", "v"],
    ["XADD", "last", f"{LARGEST}-{LARGEST}", "f", "v"],
    ["XADD", "last", "*", "f", "v"],
    ["XADD", "last", LARGEST + 1, "f", "v"],
    ["XRANGE", "last", f"({LARGEST}-{LARGEST}", "+"],
    ["XRANGE", "last", "-", "(0-0"],
    ["XRANGE", "last", f"({LARGEST - 1}-{LARGEST}", "+"],
    ["XREAD", "STREAMS", "last", f"{LARGEST}-{LARGEST}"],
    *(["XADD", "capped", "MAXLEN", "~", 430, f"{number + 1}", "f", "v"] for number in range(620)),
    ["XLEN", "capped"],
    ["XTRIM", "capped", "MAXLEN", "~", 0, "LIMIT", 150],
    ["XTRIM", "capped", "MINID", "~", 350],
    ["XTRIM", "capped", "MAXLEN", "~", 0],
    ["EXISTS", "capped"],
    ["RPUSH", "one", "a"],
    ["EXPIRE", "one", 1000],
    ["RPOPLPUSH", "one", "one"],
    ["TTL", "one"],
    ["LRANGE", "one", -(2**63), 2**63 - 1],
    ["LINDEX", "one", -(2**63)],
]

# Commands that prepare keys, commands that then block on a connection each, and commands that wake them all. Waiters
# that are woken together pop in any order, so no reply depends on that order.
WAKES = [
    ([], [["BLPOP", "a", "b", 0], ["BRPOP", "b", 0]], [["RPUSH", "b", 1, 2, 3]]),
    ([], [["BRPOPLPUSH", "a", "a", 0], ["BRPOPLPUSH", "a", "a", 0], ["BLPOP", "a", 0]], [["RPUSH", "a", 1]]),
    ([], [["BLMOVE", "a", "b", "LEFT", "RIGHT", 0], ["BRPOPLPUSH", "b", "c", 0]], [["RPUSH", "a", 1]]),
    ([["SET", "b", 1]], [["BRPOPLPUSH", "a", "b", 0], ["BLPOP", "a", 0]], [["RPUSH", "a", 1]]),
    ([], [["BLMPOP", 0, 2, "a", "b", "RIGHT", "COUNT", 2]], [["RPUSH", "c", 1, 2, 3], ["RENAME", "c", "b"]]),
    ([], [["BLPOP", "a", 0]], [["EVAL", "return redis.call('rpush', 'a', 1)", 0]]),
    ([], [["BZPOPMIN", "a", 0], ["BZMPOP", 0, 1, "a", "MAX"]], [["ZADD", "a", 1, "x", 2, "y", 3, "z"]]),
    (
        [["XADD", "a", 1, "f", 1]],
        [["XREAD", "BLOCK", 0, "STREAMS", "a", "b", "$", "$"]] * 2,
        [["XADD", "a", 2, "f", 2]],
    ),
    (
        [["XGROUP", "CREATE", "a", name, "$", "MKSTREAM"] for name in "gh"],
        [["XREADGROUP", "GROUP", name, "ann", "BLOCK", 0, "STREAMS", "a", ">"] for name in "gh"],
        [["XADD", "a", 1, "f", 1]],
    ),
]
