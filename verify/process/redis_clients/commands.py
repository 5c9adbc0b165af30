"""Random commands with few keys and values, so that they affect each other. Some commands are wrong."""

KEYS = [f"key:{number}" for number in range(6)]
VALUES = ["", "a", "hello", "10", "-3", "0", "3.5", "9223372036854775807", " 7", "two words", b"\xff\x00\r\n"]

# Only for sums of fractions: Redis adds them with about 19 digits, and Quorate exactly.
FRACTION_KEYS = ["fraction:0", "fraction:1"]
# Sorted sets with equal scores. In sets with different scores, the result of a range by name is undefined.
NAME_KEYS = ["names:0", "names:1"]
MEMBERS = ["a", "b", "c", "d", "10", "", b"\xff"]

# Commands whose replies are times to live: in milliseconds if the name begins with a p, otherwise in seconds.
TIMES = {"ttl", "pttl", "expiretime", "pexpiretime"}
# Commands whose replies are in the order of a hash table.
WITHOUT_ORDER = {"keys", "hkeys", "hvals", "hgetall", "smembers", "sinter", "sunion", "sdiff"}
# Commands whose replies contain fractions.
FRACTIONS = {
    "incrbyfloat",
    "hincrbyfloat",
    "zscore",
    "zmscore",
    "zincrby",
    "zadd",
    "zmpop",
    "bzmpop",
    "bzpopmin",
    "bzpopmax",
    "zpopmin",
    "zpopmax",
    "zrange",
    "zrevrange",
    "zrangebyscore",
    "zrevrangebyscore",
    "zunion",
    "zinter",
    "zdiff",
}


def width(command):
    """Returns the number of items that belong together in a reply without order."""
    return 2 if command[0].lower() == "hgetall" else 1


def key(dice):
    return dice.choice(KEYS)


def value(dice):
    return dice.choice(VALUES)


def number(dice):
    return dice.choice([0, 1, -1, 2, 7, -12, 100, "x", "1.5", 9223372036854775807, -9223372036854775808])


def index(dice):
    return dice.choice(
        [0, 1, 2, 3, -1, -2, -5, 10, -10, "x"] if dice.random() < 0.1 else [0, 1, 2, 3, -1, -2, -5, 10, -10]
    )


def seconds(dice):
    """Returns a time to live. The possible times are far apart, so that none expires during the test and their order
    is certain.
    """
    return dice.choice([0, -1, "x"]) if dice.random() < 0.1 else dice.randrange(100, 1_000_000, 50)


def option(dice, *options):
    return dice.choice([[], [], *options])


def set_options(dice):
    expiry = option(dice, ["EX", seconds(dice)], ["PX", f"{seconds(dice)}000"], ["KEEPTTL"], ["EXAT", 4102444800])
    return option(dice, ["NX"], ["XX"], ["GET"], ["XX", "GET"], ["nx", "xx"], ["EX"]) + expiry


STRINGS = {
    "get": lambda d: [key(d)],
    "set": lambda d: [key(d), value(d), *set_options(d)],
    "setnx": lambda d: [key(d), value(d)],
    "setex": lambda d: [key(d), seconds(d), value(d)],
    "psetex": lambda d: [key(d), f"{seconds(d)}000", value(d)],
    "getset": lambda d: [key(d), value(d)],
    "getdel": lambda d: [key(d)],
    "getex": lambda d: [key(d), *option(d, ["EX", seconds(d)], ["PERSIST"], ["PX", 1000000], ["EX"])],
    "mget": lambda d: [key(d) for _ in range(d.randrange(1, 5))],
    "mset": lambda d: [item for _ in range(d.randrange(1, 4)) for item in (key(d), value(d))] + option(d, ["odd"]),
    "msetnx": lambda d: [item for _ in range(d.randrange(1, 3)) for item in (key(d), value(d))],
    "append": lambda d: [key(d), value(d)],
    "strlen": lambda d: [key(d)],
    "getrange": lambda d: [key(d), index(d), index(d)],
    "substr": lambda d: [key(d), index(d), index(d)],
    "setrange": lambda d: [key(d), d.choice([0, 1, 5, 20, -1, "x"]), value(d)],
    "incr": lambda d: [key(d)],
    "decr": lambda d: [key(d)],
    "incrby": lambda d: [key(d), number(d)],
    "decrby": lambda d: [key(d), number(d)],
    "incrbyfloat": lambda d: [d.choice(FRACTION_KEYS), d.choice(["0.1", "3", "-1.25", "5.0e3", "x", ""])],
}

GENERIC = {
    "del": lambda d: [key(d) for _ in range(d.randrange(1, 4))],
    "unlink": lambda d: [key(d)],
    "exists": lambda d: [key(d) for _ in range(d.randrange(1, 4))],
    "touch": lambda d: [key(d) for _ in range(d.randrange(1, 4))],
    "type": lambda d: [key(d)],
    "keys": lambda d: [d.choice(["*", "key:*", "key:[1-3]", "*5", "key:?", "nothing", "key:[^2]"])],
    "dbsize": lambda _: [],
    "expire": lambda d: (
        [key(d), seconds(d), *option(d, ["NX"], ["XX"], ["GT"], ["LT"], ["XX", "gt"], ["NX", "LT"], ["odd"])]
    ),
    "pexpire": lambda d: [key(d), f"{seconds(d)}000"],
    "expireat": lambda d: [key(d), d.choice([4102444800, 5102444800, 1, -1, "x"])],
    "pexpireat": lambda d: [key(d), d.choice([4102444800000, 5102444800000, 1])],
    "ttl": lambda d: [key(d)],
    "pttl": lambda d: [key(d)],
    "expiretime": lambda d: [key(d)],
    "pexpiretime": lambda d: [key(d)],
    "persist": lambda d: [key(d)],
    "rename": lambda d: [key(d), key(d)],
    "renamenx": lambda d: [key(d), key(d)],
    "copy": lambda d: [key(d), key(d), *option(d, ["REPLACE"], ["odd"])],
}


def member(dice):
    return dice.choice(MEMBERS)


def members(dice):
    return [member(dice) for _ in range(dice.randrange(1, 4))]


def keys(dice):
    return [key(dice) for _ in range(dice.randrange(1, 4))]


def counted(dice):
    some = keys(dice)
    return [dice.choice([len(some)] * 20 + [0, 5, "x"]), *some]


def fields(dice):
    return [item for _ in range(dice.randrange(1, 4)) for item in (member(dice), value(dice))]


def score(dice):
    return dice.choice([0, 1, 1, 2, 2.5, -1, 10, "inf", "-inf", "1e3"] + ["x"] * (dice.random() < 0.1))


def score_bound(dice):
    return dice.choice(["-inf", "+inf", 0, 1, "(1", 2, "(2.5", 10] + ["x"] * (dice.random() < 0.1))


def name_bound(dice):
    return dice.choice(["-", "+", "[a", "(a", "[c", "(d", "["] + ["x"] * (dice.random() < 0.1))


def limit(dice):
    return ["LIMIT", dice.choice([0, 1, -1]), dice.choice([0, 1, 2, -1])]


def combined(dice):
    """Returns options of unions and intersections."""
    return option(dice, ["AGGREGATE", "MIN"], ["AGGREGATE", "max"], ["AGGREGATE", "odd"], ["odd"])


def names(dice):
    """Returns a range by name."""
    return [dice.choice(NAME_KEYS), name_bound(dice), name_bound(dice)]


def zrange(dice):
    """Returns a key and a range of it."""
    order = option(dice, ["REV"])
    scores = option(dice, ["WITHSCORES"])
    kind = dice.randrange(3)
    if kind == 0:
        return [key(dice), index(dice), index(dice), *order, *scores, *option(dice, [], [], limit(dice))]
    if kind == 1:
        return [key(dice), score_bound(dice), score_bound(dice), "BYSCORE", *order, *scores, *option(dice, limit(dice))]
    return [*names(dice), "BYLEX", *order, *option(dice, limit(dice), ["WITHSCORES"])]


HASHES = {
    "hset": lambda d: [key(d), *fields(d), *option(d, [], [], ["odd"])],
    "hmset": lambda d: [key(d), *fields(d)],
    "hsetnx": lambda d: [key(d), member(d), value(d)],
    "hget": lambda d: [key(d), member(d)],
    "hmget": lambda d: [key(d), *members(d)],
    "hgetall": lambda d: [key(d)],
    "hkeys": lambda d: [key(d)],
    "hvals": lambda d: [key(d)],
    "hlen": lambda d: [key(d)],
    "hexists": lambda d: [key(d), member(d)],
    "hstrlen": lambda d: [key(d), member(d)],
    "hdel": lambda d: [key(d), *members(d)],
    "hincrby": lambda d: [key(d), member(d), number(d)],
    "hincrbyfloat": lambda d: [key(d), d.choice(["f", "g"]), d.choice(["0.1", "3", "-1.25", "x"])],
}

SETS = {
    "sadd": lambda d: [key(d), *members(d)],
    "srem": lambda d: [key(d), *members(d)],
    "smembers": lambda d: [key(d)],
    "scard": lambda d: [key(d)],
    "sismember": lambda d: [key(d), member(d)],
    "smismember": lambda d: [key(d), *members(d)],
    "smove": lambda d: [key(d), key(d), member(d)],
    # Only counts with a certain result: otherwise the removed members are random.
    "spop": lambda d: [key(d), d.choice([0, -1, "x"])],
    "sinter": keys,
    "sunion": keys,
    "sdiff": keys,
    "sinterstore": lambda d: [key(d), *keys(d)],
    "sunionstore": lambda d: [key(d), *keys(d)],
    "sdiffstore": lambda d: [key(d), *keys(d)],
    "sintercard": lambda d: counted(d) + option(d, ["LIMIT", 1], ["LIMIT", -1], ["odd"]),
}

SORTED_SETS = {
    "zadd": lambda d: (
        [d.choice(NAME_KEYS), 0, member(d), 0, member(d)]
        if d.random() < 0.3
        else [key(d)]
        + option(d, ["NX"], ["XX"], ["GT"], ["LT"], ["XX", "GT", "CH"], ["INCR"], ["NX", "GT"], ["NX", "XX"])
        + [item for _ in range(d.randrange(1, 4)) for item in (score(d), member(d))]
        + option(d, [], [], ["odd"])
    ),
    "zincrby": lambda d: [key(d), score(d), member(d)],
    "zscore": lambda d: [key(d), member(d)],
    "zmscore": lambda d: [key(d), *members(d)],
    "zrem": lambda d: [key(d), *members(d)],
    "zcard": lambda d: [key(d)],
    "zcount": lambda d: [key(d), score_bound(d), score_bound(d)],
    "zlexcount": names,
    "zrank": lambda d: [key(d), member(d)],
    "zrevrank": lambda d: [key(d), member(d)],
    "zmpop": lambda d: (
        [d.choice([1, 1, 1, 0, "x"]), key(d), d.choice(["min", "MAX"]), *option(d, ["count", 2], ["count", 0])]
    ),
    "zpopmin": lambda d: [key(d), *option(d, [1], [2], [0], [-1], ["x"])],
    "zpopmax": lambda d: [key(d), *option(d, [1], [2])],
    "zrange": zrange,
    "zrevrange": lambda d: [key(d), index(d), index(d), *option(d, ["WITHSCORES"])],
    "zrangebyscore": lambda d: [key(d), score_bound(d), score_bound(d), *option(d, ["WITHSCORES"], limit(d))],
    "zrevrangebyscore": lambda d: [key(d), score_bound(d), score_bound(d), *option(d, limit(d))],
    "zrangebylex": lambda d: names(d) + option(d, limit(d)),
    "zrevrangebylex": lambda d: names(d) + option(d, limit(d)),
    "zrangestore": lambda d: [key(d), *zrange(d)],
    "zremrangebyrank": lambda d: [key(d), index(d), index(d)],
    "zremrangebyscore": lambda d: [key(d), score_bound(d), score_bound(d)],
    "zremrangebylex": names,
    "zunion": lambda d: counted(d) + combined(d) + option(d, ["WITHSCORES"]),
    "zinter": lambda d: counted(d) + combined(d) + option(d, ["WITHSCORES"]),
    "zdiff": lambda d: counted(d) + option(d, ["WITHSCORES"], ["odd"]),
    "zunionstore": lambda d: [key(d), *counted(d), *combined(d)],
    "zinterstore": lambda d: [key(d), *counted(d), *combined(d)],
    "zdiffstore": lambda d: [key(d), *counted(d)],
    "zintercard": lambda d: counted(d) + option(d, ["LIMIT", 1], ["odd"]),
}

CONNECTION = {
    "ping": lambda d: option(d, ["hello"], ["too", "many"]),
    "echo": lambda d: [value(d)],
    "select": lambda _: [0],
}


def bit_offset(dice):
    return dice.choice([-1, "x", 2**32, "#1"]) if dice.random() < 0.05 else dice.randrange(90)


def bit_range(dice):
    ends = [dice.choice([index(dice), dice.randrange(-50, 50), number(dice)]) for _ in "ab"]
    return [*ends, dice.choice(["BIT", "bit", "BYTE", "x"]), "more"][: dice.choice([0, 1, 2, 2, 3, 3, 3, 4])]


def bit_fields(dice, names):
    words = []
    for name in dice.choices(names, k=dice.randrange(4)):
        kind = dice.choice(["u1", "i1", "u4", "i5", "u8", "i8", "u16", "i33", "u63", "i64"] * 5 + ["u64", "i0", "U8"])
        words += option(dice, ["OVERFLOW", dice.choice(["WRAP", "SAT", "fail"] * 9 + ["x"])])
        words += [name, kind, dice.choice([bit_offset(dice), f"#{dice.randrange(3)}"])]
        if name != "GET":
            words.append(dice.choice([dice.randrange(-300, 300), dice.randrange(-(2**62), 2**62)] * 9 + ["x"]))
    return words[:-1] if dice.random() < 0.05 else words


BITS = {
    "getbit": lambda d: [key(d), bit_offset(d)],
    "setbit": lambda d: [key(d), bit_offset(d), d.choice([0, 0, 1, 1, 1, 2, "x"])],
    "bitcount": lambda d: [key(d), *bit_range(d)],
    "bitpos": lambda d: [key(d), d.choice([0, 1] * 9 + [2, "x"]), *bit_range(d)],
    "bitop": lambda d: [d.choice(["AND", "or", "XOR", "NOT", "x"]), *(key(d) for _ in range(d.randrange(2, 5)))],
    "bitfield": lambda d: [key(d), *bit_fields(d, ["GET", "SET", "INCRBY"])],
    "bitfield_ro": lambda d: [key(d), *bit_fields(d, ["GET"] * 9 + ["SET"])],
}

GROUPS = [(5, STRINGS), (3, BITS), (4, GENERIC), (4, HASHES), (4, SETS), (8, SORTED_SETS), (0.3, CONNECTION)]


# Commands whose replies must be identical in every digit, in this order.
EDGES = [
    *(["SELECT", number] for number in ("x", -1, 16, 15)),
    # Reads of a database that no write has created.
    *(line.split() for line in ("GET a", "LRANGE a 0 -1", "HGETALL a", "TTL a", "XREAD STREAMS a 0", "XINFO STREAM a")),
    *(line.split() for line in ("DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "FLUSHDB", "ZRANGE a 0 1 WITHSCORES")),
    *(line.split() for line in ("MULTI", "LLEN a", "DBSIZE", "PUBLISH a b", "EXEC", "SELECT 0")),
    *(line.split() for line in ("READONLY", "READWRITE", "ASKING", "CLUSTER INFO", "ROLE", "LATER", "LATER a b")),
    *(line.split() for line in ("CLIENT later", "CLIENT SETNAME", "COMMAND later", "CONFIG GET cluster-enabled")),
    # Redis 7.0 reads no further argument for a missing key. Redis 8 rejects those of BITCOUNT and BITPOS.
    *(line.split() for line in ("BITCOUNT a 0", "BITCOUNT a x y", "BITCOUNT a 0 1 x", "BITPOS a 0 x", "BITPOS a 2")),
    *(line.split() for line in ("BITPOS a 1 0 1 BIT x", "HSCAN a 0 x", "SSCAN a 0 COUNT 0", "ZSCAN a x")),
    ["ZADD", "z", "1e400", "a"],
    ["ZADD", "z", "-1e400", "a"],
    ["ZADD", "z", "1e-400", "a"],
    ["ZADD", "z", "inf", "a", "1e300", "b"],
    ["ZRANGEBYSCORE", "z", "-1e400", "1e400"],
    ["SET", "k", "v", "PXAT", 1999999999999],
    ["PEXPIRETIME", "k"],
    ["EXPIREAT", "k", 4102444800],
    ["PEXPIRETIME", "k"],
    ["PEXPIREAT", "k", 4102444800123, "GT"],
    ["PEXPIRETIME", "k"],
    ["SET", "k", "v", "EX", 9000000001],
    ["TTL", "k"],
    ["EXPIRE", "k", 10000000000],
    ["TTL", "k"],
    ["SET", "k", "v", "EX", 9223372036854774],
    ["EXPIRE", "k", 9223372036854775807],
    ["MSET", *(item for number in range(1000) for item in (f"many:{number}", number))],
    ["MGET", *(f"many:{number}" for number in range(1000))],
    ["EXISTS", *(f"many:{number}" for number in range(1000)), "none"],
    ["SDIFF", *(f"none:{number}" for number in range(700))],
    ["MSETNX", *(item for number in range(400) for item in (f"more:{number}", number))],
    ["DEL", *(f"many:{number}" for number in range(700)), "none"],
    ["UNLINK", *(f"many:{number}" for number in range(1000))],
    ["HSET", "h", *(item for number in range(300) for item in (f"field:{number}", number))],
    ["HDEL", "h", *(f"field:{number}" for number in range(1, 400))],
    ["HINCRBY", "h", "field:0", 1],
    ["MULTI"],
    ["SETEX", "result", 100, "done"],
    ["PUBLISH", "result", "done"],
    ["GET", "result"],
    ["EXEC"],
    ["MULTI"],
    ["PUBLISH", "result"],
    ["PUBLISH", "result", "done"],
    ["EXEC"],
    ["MULTI"],
    *(["SET", f"key {number}", number] for number in range(600)),
    ["EXEC"],
]


def draw(dice, groups):
    """Returns a command with its arguments."""
    group = dice.choices([group for _, group in groups], [weight for weight, _ in groups])[0]
    name = dice.choice(list(group))
    arguments = group[name](dice)
    # SPOP without its count is valid, and removes a random member. A refused SELECT leaves no database.
    if dice.random() < 0.01 and name not in ("spop", "select"):
        arguments = arguments[:-1]
    return [dice.choice([name, name.upper()]), *arguments]


def transaction(dice, next_command):
    """Returns commands that are executed together, or not at all if a watched key has changed."""
    asked = [["WATCH", *keys(dice)]] if dice.random() < 0.5 else []
    if dice.random() < 0.5:
        asked.append(["SET", key(dice), "changed"])
    asked.append(["MULTI"])
    while len(asked) < 6:
        asked.append(next_command())
    return [*asked, ["EXEC"] if dice.random() < 0.8 else ["DISCARD"]]
