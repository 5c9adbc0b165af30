"""The benchmark's functions with Quorate's asynchronous client. Arguments: the endpoints, and the most callers."""

import asyncio
import sys

from quorate import AsyncClient, AsyncRun, AsyncTransaction

from callers import serve

NAMES = "a", "b", "c"


async def add(run: AsyncRun, name: str, number: int) -> int:
    async def step(_: object) -> int:
        return number + 1

    return await run.step(name, step)


async def main(endpoints: str, concurrency: str) -> None:
    async with AsyncClient(endpoints.split(","), deadline_s=120) as client, asyncio.TaskGroup() as tasks:
        keyspace = client.keyspace()

        @keyspace.function("one")
        async def one(run: AsyncRun, number: int) -> int:
            return await add(run, "a", number)

        @keyspace.function("three")
        async def three(run: AsyncRun, number: int) -> int:
            for name in NAMES:
                number = await add(run, name, number)
            return number

        @keyspace.function("writes")
        async def writes(run: AsyncRun, number: int) -> int:
            async def write(tx: AsyncTransaction) -> int:
                tx.increment(f"counter/{run.id}")
                return number + 1

            for name in NAMES:
                number = await run.transaction(name, write)
            return number

        @keyspace.function("parent")
        async def parent(run: AsyncRun, children: int) -> int:
            started = [await run.start(str(number), one, number) for number in range(children)]
            return sum(await run.gather("all", started))

        functions = {"one": one, "three": three, "writes": writes, "parent": parent}
        workers = [function.worker() for function in functions.values()]
        for worker in workers:
            tasks.create_task(worker.run(concurrency=int(concurrency), signals=False))

        async def call(name: str, run_id: str, number: int) -> int:
            if name == "counter":
                return int((await keyspace.get(f"counter/{run_id}")).text)
            await functions[name].start(run_id, number)
            return await functions[name].result(run_id)

        await serve(call)
        for worker in workers:
            worker.stop()


asyncio.run(main(*sys.argv[1:]))
