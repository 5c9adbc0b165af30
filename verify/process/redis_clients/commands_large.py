"""Random commands on collections of thousands of members, whose trees have three levels of pages."""

from collections.abc import Iterable
from random import Random

from commands import option

MEMBERS = 4000


def name(number: int) -> str:
    """Returns a member. Some share a long prefix, and a few are longer than a page."""
    prefix = "p" * (3000 if number % 211 == 0 else 100 if number % 2 else 0)
    return f"{prefix}m{number}"


def place(dice: Random) -> int:
    return dice.randrange(MEMBERS)


def member(dice: Random) -> str:
    return name(place(dice))


def members(dice: Random) -> list:
    return [member(dice) for _ in range(count(dice))]


def count(dice: Random) -> int:
    return dice.choice([1, 1, 3, 30, 200])


def span(dice: Random) -> list:
    start = place(dice)
    return [start, start + count(dice)]


def ids(dice: Random) -> list:
    return [f"1-{number}" for number in range(*span(dice))]


def id_span(dice: Random) -> list:
    return [f"1-{number}" for number in span(dice)]


def consumer(dice: Random) -> str:
    return name(dice.choice([1, 2, dice.randrange(1, 60)]))


def flat(pairs: Iterable) -> list:
    return [item for pair in pairs for item in pair]


ALL = [name(number) for number in range(MEMBERS)]
SETUP = [
    ["RPUSH", "list", *ALL],
    ["SADD", "set", *ALL],
    ["HSET", "hash", *flat((field, 1) for field in ALL)],
    ["ZADD", "scores", *flat(enumerate(ALL))],
    ["ZADD", "names", *flat((0, text) for text in ALL)],
    *(["XADD", "stream", "1-*", "field", text] for text in ALL),
    ["XGROUP", "CREATE", "stream", "group", 0],
    ["XREADGROUP", "GROUP", "group", name(1), "COUNT", MEMBERS // 2, "STREAMS", "stream", ">"],
]

# Each collection is read completely at the end, as a copy.
FINAL = flat(
    (["COPY", key, "copy", "REPLACE"], ["DEL", key], read)
    for key, read in [
        ("list", ["LRANGE", "copy", 0, -1]),
        ("set", ["SMEMBERS", "copy"]),
        ("hash", ["HGETALL", "copy"]),
        ("scores", ["ZRANGE", "copy", 0, -1, "WITHSCORES"]),
        ("names", ["ZRANGE", "copy", 0, -1]),
        ("stream", ["XINFO", "STREAM", "copy", "FULL", "COUNT", 0]),
    ]
)

COMMANDS = {
    "lpush": lambda d: ["list", *members(d)],
    "rpush": lambda d: ["list", *members(d), *[name(0)] * 3, *[name(2)] * 40],
    **dict.fromkeys(["lpop", "rpop"], lambda d: ["list", count(d)]),
    "lrange": lambda d: ["list", *span(d)],
    "lindex": lambda d: ["list", -place(d)],
    "lset": lambda d: ["list", place(d), member(d)],
    "linsert": lambda d: ["list", d.choice(["BEFORE", "AFTER"]), member(d), member(d)],
    "lrem": lambda d: ["list", d.choice([0, 1, -1, 7, -7]), d.choice([member(d), name(0), name(2)])],
    "lpos": lambda d: ["list", member(d), "RANK", d.choice([1, -1, 2]), "COUNT", 0, *option(d, ["MAXLEN", place(d)])],
    "ltrim": lambda d: ["list", d.randrange(40), -1 - d.randrange(40)],
    "rpoplpush": lambda _: ["list", "list"],
    "hset": lambda d: ["hash", *flat((field, member(d)) for field in members(d))],
    **dict.fromkeys(["hdel", "hmget"], lambda d: ["hash", *members(d)]),
    "hincrby": lambda d: ["hash", member(d), 1],
    "hlen": lambda _: ["hash"],
    **dict.fromkeys(["sadd", "srem", "smismember"], lambda d: ["set", *members(d)]),
    "smove": lambda d: ["set", "moved", member(d)],
    "sintercard": lambda _: [2, "set", "moved"],
    "zadd": lambda d: ["scores", "CH", *flat((place(d) // 8 * 8, text) for text in members(d) + members(d))],
    **dict.fromkeys(["zrem", "zmscore"], lambda d: [d.choice(["scores", "names"]), *members(d)]),
    **dict.fromkeys(["zrank", "zrevrank"], lambda d: [d.choice(["scores", "names"]), member(d)]),
    **dict.fromkeys(["zrange", "zrevrange", "zrangebyscore", "zcount"], lambda d: ["scores", *span(d)]),
    **dict.fromkeys(["zremrangebyrank", "zremrangebyscore"], lambda d: ["scores", *span(d)]),
    **dict.fromkeys(["zpopmin", "zpopmax"], lambda d: ["scores", d.randrange(20)]),
    "zincrby": lambda d: ["scores", -place(d), member(d)],
    "zrangestore": lambda d: ["part", "scores", *span(d)],
    "zinterstore": lambda _: ["common", 2, "part", "set"],
    "zlexcount": lambda d: ["names", f"[{member(d)}", f"({member(d)}"],
    "zrevrangebylex": lambda d: ["names", f"[{member(d)}", "-", "LIMIT", count(d), count(d)],
    "xadd": lambda d: ["stream", "1-*", *flat((text, 1) for text in members(d))],
    "xdel": lambda d: ["stream", *ids(d)],
    "xtrim": lambda d: ["stream", "MINID", f"1-{place(d) // 4}"],
    "xrange": lambda d: ["stream", *id_span(d)],
    "xrevrange": lambda d: ["stream", f"1-{place(d)}", "-", "COUNT", count(d)],
    "xreadgroup": lambda d: (
        ["GROUP", "group", consumer(d), "COUNT", count(d), "STREAMS", "stream", d.choice([">", f"1-{place(d)}"])]
    ),
    "xack": lambda d: ["stream", "group", *ids(d)],
    "xclaim": lambda d: ["stream", "group", consumer(d), 0, *ids(d), *option(d, ["FORCE"])],
    "xautoclaim": lambda d: ["stream", "group", consumer(d), 0, f"1-{place(d)}", "COUNT", count(d)],
    "xpending": lambda d: ["stream", "group", *option(d, [*id_span(d), 99], ["-", "+", count(d), consumer(d)])],
    "xgroup": lambda d: ["DELCONSUMER", "stream", "group", name(d.randrange(2, 8))],
}

GROUPS = [(1, COMMANDS)]
