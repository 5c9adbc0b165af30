"""The callers of an application in Python, which answer the lines of runs.py."""

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable, Iterator

type Call = Callable[[str, str, int], Awaitable[int]]
"""Takes a function's name, a run's ID and its input. Starts the run, and returns its result."""


async def answer(call: Call, function: str, runs: str, callers: str, prefix: str, first_input: str) -> list[int]:
    results = [0] * int(runs)

    async def repeat(numbers: Iterator[int]) -> None:
        for number in numbers:
            results[number] = await call(function, f"{prefix}-{number}", int(first_input) + number)

    shared = iter(range(len(results)))
    await asyncio.gather(*(repeat(shared) for _ in range(int(callers))))
    return results


async def serve(call: Call) -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        print(json.dumps(await answer(call, *line.split())), flush=True)
