"""HyperLogLogs. Their keys are apart from other strings, since only Redis writes each count into the value."""

from random import Random

from commands import key

KEYS = [f"sketch:{number}" for number in range(4)]


def sketch(dice: Random) -> str:
    return dice.choice(KEYS)


def sources(dice: Random) -> list[str]:
    return [key(dice) if dice.random() < 0.05 else sketch(dice) for _ in range(dice.randrange(1, 4))]


def elements(dice: Random) -> list[bytes]:
    """Returns elements of all short lengths. A few of the larger lists make a value dense."""
    return [dice.randbytes(dice.randrange(20)) for _ in range(dice.choice([0, 1, 1, 3, 20, 1000]))]


COMMANDS = {
    "pfadd": lambda d: [sketch(d), *elements(d)],
    "pfcount": sources,
}
RARE_COMMANDS = {
    "pfmerge": lambda d: [sketch(d), *sources(d)[1:]],
    "del": lambda d: [sketch(d)],
}
GROUPS = [(4, COMMANDS), (1, RARE_COMMANDS)]
