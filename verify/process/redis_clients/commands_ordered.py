"""SORT and the geo commands. No two elements have equal weights or places, since Redis leaves their order open."""

from random import Random

from commands import option

NUMBERS = ["1", "2", "10", "-3", "2.5", "1e2", "07"]
# Places gather near a city, the date line, the origin and a pole.
CENTRES = [(13.4, 52.5), (179.9, -16.5), (-179.9, -16.5), (0.0, 0.0), (20.0, 81.0)]
SETUP = [
    # Elements of earlier commands would lack weights.
    ["DEL", "list:0", "set:0", "scores:0"],
    *(["SET", f"weight-{number}", at * 5 % 7] for at, number in enumerate(NUMBERS)),
    *(["HSET", f"item-{number}", "name", f"n{at * 3 % 7}"] for at, number in enumerate(NUMBERS)),
]


def sorting(dice: Random) -> list:
    key = dice.choice(["list:0", "list:0", "set:0", "scores:0", "never-written", "weight-1"])
    unsorted = [] if key == "set:0" else ["BY", "nosort"]
    options = [
        option(dice, ["BY", "weight-*"], ["BY", "item-*->name"], unsorted),
        option(dice, ["LIMIT", dice.randrange(-1, 6), dice.choice([-1, 0, 1, 3, 99, "x"])]),
        option(dice, ["DESC"], ["ASC"]),
        option(dice, ["ALPHA"]),
        option(dice, ["GET", "#"], ["GET", "item-*->name", "GET", "weight-*"], ["GET", "item-*", "GET", "plain"]),
        option(dice, ["STORE", "sorted:0"]),
    ]
    return [key, *(word for words in dice.sample(options, len(options)) for word in words)]


def index(dice: Random) -> str:
    return dice.choices(["places:0", "places:1", "missing:0", "weight-1"], [20, 10, 1, 1])[0]


def member(dice: Random) -> str:
    return f"place-{dice.randrange(200)}"


def point(dice: Random) -> list[float]:
    (longitude, latitude), spread = dice.choice(CENTRES), dice.choice([0.01, 0.1, 3])
    return [(longitude + dice.uniform(-spread, spread) + 180) % 360 - 180, latitude + dice.uniform(-spread, spread)]


def additions(dice: Random) -> list:
    places = [word for _ in range(dice.choice([1, 3, 40])) for word in (*point(dice), member(dice))]
    wrong = dice.choice([[]] * 20 + [[181, 0, "far"], [0, "x", "odd"]])
    return [index(dice), *option(dice, ["NX"], ["XX", "CH"], ["CH"], ["NX", "XX"]), *places, *wrong]


def size(dice: Random, sides: int = 1) -> list:
    lengths = dice.choices([0, 1, 7.5, 60, 300, -1, "x"], [2, 9, 9, 9, 9, 1, 1], k=sides)
    return [*lengths, dice.choices(["km", "MI", "m", "ft", "yd"], [20, 9, 3, 3, 1])[0]]


def area(dice: Random) -> list:
    centre = dice.choice([["FROMMEMBER", member(dice)], ["FROMLONLAT", *point(dice)]] * 20 + [[]])
    return centre + dice.choice([["BYRADIUS", *size(dice)], ["BYBOX", *size(dice, 2)]] * 20 + [[]])


def selection(dice: Random, *stores: list[str]) -> list:
    """The order is given twice, since some commands lose their last word."""
    details = option(dice, ["WITHDIST"], ["WITHCOORD", "WITHHASH", "WITHDIST"], *stores)
    count = option(dice, ["COUNT", dice.randrange(9)], ["COUNT", 999, "ANY"])
    return [*details, *count, *[dice.choice(["ASC", "DESC"])] * 2]


STORES = ["STORE", "near:0"], ["STOREDIST", "near:0"]
SORTS = {
    **dict.fromkeys(["sort", "sort_ro"], sorting),
    "rpush": lambda d: ["list:0", d.choice(NUMBERS)],
    "sadd": lambda d: ["set:0", d.choice(NUMBERS)],
    "zadd": lambda d: ["scores:0", d.randrange(9), d.choice(NUMBERS)],
    "lrange": lambda _: ["sorted:0", 0, -1],
}
PLACES = {
    "geoadd": additions,
    "geodist": lambda d: [index(d), member(d), member(d), *option(d, size(d, 0))],
    **dict.fromkeys(["geohash", "geopos"], lambda d: [index(d), member(d), member(d)]),
    **dict.fromkeys(["georadius", "georadius_ro"], lambda d: [index(d), *point(d), *size(d), *selection(d, *STORES)]),
    **dict.fromkeys(
        ["georadiusbymember", "georadiusbymember_ro"], lambda d: [index(d), member(d), *size(d), *selection(d, *STORES)]
    ),
    "geosearch": lambda d: [index(d), *area(d), *selection(d)],
    "geosearchstore": lambda d: ["near:0", index(d), *area(d), *selection(d, ["STOREDIST"])],
    "zrange": lambda _: ["near:0", 0, -1, "WITHSCORES"],
}
GROUPS = [(1, SORTS), (2, PLACES)]
