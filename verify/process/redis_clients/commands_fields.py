"""The commands of Redis 8 for expiring fields, among others that keep, replace or copy the deadlines."""

from random import Random
from typing import Any

from commands import option, seconds

# Commands whose replies are lists of times.
TIMES = {"httl", "hpttl", "hexpiretime", "hpexpiretime"}
LATER_S = 4_102_444_800
LINES = """HSET h a 1 b 2; HEXPIRE h 100 FIELDS 0; HEXPIRE h 100 FIELDS 2 a; HEXPIRE h 100 FIELDS 1 a b;
    HEXPIRE h 100 FIELDS x a; HEXPIRE h 100 ODD 1 a; HEXPIRE h 100 NX XX FIELDS 1 a; HEXPIRE h -1 FIELDS 1 a;
    HEXPIRE h 9223372036854775807 FIELDS 1 a; HPEXPIREAT h 70368744177663 FIELDS 1 a; HPEXPIRETIME h FIELDS 1 a;
    HPEXPIREAT h 70368744177664 FIELDS 1 a; HPEXPIREAT h 4102444800001 FIELDS 1 a; HEXPIRETIME h FIELDS 2 a b;
    HPEXPIREAT h 4102444800001 GT FIELDS 1 a; HPEXPIREAT h 4102444800001 LT FIELDS 1 a; HTTL h FIELDS 0; HTTL h 1 a b;
    HTTL h FIELDS 2 a; HPERSIST h FIELDS 2 a; HPERSIST h FIELDS 0 a; HGETDEL h FIELDS 2 a; HGETDEL h ODD 1 a;
    HGETEX h EX 9 PX 9 FIELDS 1 a; HGETEX h EX FIELDS 1 a; HGETEX h FIELDS 2 a; HGETEX h EX -1 FIELDS 1 a;
    HGETEX h KEEPTTL FIELDS 1 a; HSETEX h FNX FXX FIELDS 1 a 1; HSETEX h FIELDS 2 a 1;
    HSETEX h PERSIST FIELDS 1 a 1; HSETEX none FXX FIELDS 1 a 1; HSETEX none PXAT 1 FIELDS 1 a 1; EXISTS none;
    HSETEX h EX 9 KEEPTTL FIELDS 1 a 1; HSCAN h 0 MATCH a NOVALUES; HSCAN h 0 NOVALUES MATCH b NOVALUES COUNT 5;
    HSCAN h 0 MATCH NOVALUES; HSCAN h 0 NOVALUES ODD; HSCAN none 0 ODD; HEXPIRE h 0 FIELDS 3 a a b; EXISTS h"""
EDGES = [line.split() for line in LINES.split(";")]


def key(dice: Random) -> str:
    return f"hash:{dice.randrange(3)}"


def field(dice: Random) -> str:
    return dice.choice("abcde")


def value(dice: Random) -> str:
    return dice.choice(["1", "text", "p" * 3000])


def fields(dice: Random, with_values: bool = False) -> list[Any]:
    items = [[field(dice), value(dice)] if with_values else [field(dice)] for _ in range(dice.randrange(1, 4))]
    return ["FIELDS", len(items), *(word for item in items for word in item)]


def moment(dice: Random) -> int:
    return dice.choice([1, LATER_S, LATER_S, LATER_S + 100])


def condition(dice: Random) -> Any:
    return option(dice, ["NX"], ["XX"], ["GT"], ["lt"])


def expiry(dice: Random, other: str) -> Any:
    times = ["EX", seconds(dice)], ["PX", f"{seconds(dice)}000"], ["EXAT", moment(dice)], ["PXAT", 1000 * moment(dice)]
    return option(dice, *times, [other])


EXPIRING = {
    "hexpire": lambda d: [key(d), seconds(d), *condition(d), *fields(d)],
    "hpexpire": lambda d: [key(d), f"{seconds(d)}000", *condition(d), *fields(d)],
    "hexpireat": lambda d: [key(d), moment(d), *condition(d), *fields(d)],
    "hpexpireat": lambda d: [key(d), 1000 * moment(d), *condition(d), *fields(d)],
    **dict.fromkeys([*sorted(TIMES), "hpersist", "hgetdel"], lambda d: [key(d), *fields(d)]),
    "hgetex": lambda d: [key(d), *expiry(d, "PERSIST"), *fields(d)],
    "hsetex": lambda d: [key(d), *option(d, ["FNX"], ["FXX"]), *expiry(d, "KEEPTTL"), *fields(d, with_values=True)],
}
HASHES = {
    **dict.fromkeys(["hset", "hsetnx"], lambda d: [key(d), field(d), value(d)]),
    "hincrby": lambda d: [key(d), field(d), 2],
    **dict.fromkeys(["hdel", "hget"], lambda d: [key(d), field(d)]),
    **dict.fromkeys(["hgetall", "hlen", "ttl"], lambda d: [key(d)]),
}
KEYS = {
    "rename": lambda d: [key(d), key(d)],
    "copy": lambda d: [key(d), key(d), "REPLACE"],
    "expire": lambda d: [key(d), seconds(d)],
    "set": lambda d: [key(d), "text"],
    **dict.fromkeys(["del", "persist"], lambda d: [key(d)]),
}
GROUPS = [(10, EXPIRING), (10, HASHES), (1, KEYS)]
