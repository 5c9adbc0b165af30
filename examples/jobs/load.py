"""A BullMQ application queues and sends mails while leaders are killed.

Invariant: every job that was acknowledged to the producer is done.
"""

import argparse
import contextlib
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.parse
from collections import Counter
from collections.abc import Callable, Iterator

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire
import stores

DRAIN_SECONDS = 60


def store(given: argparse.Namespace, folder: str) -> contextlib.AbstractContextManager[stores.Store]:
    """The servers to work on. A cluster that is already running has no failovers."""
    if given.broken:
        return stores.redis(folder)
    if given.under_fire:
        return stores.quorate(given.under_fire, given.nodes, folder)
    node = urllib.parse.urlsplit(given.endpoints.split(",")[0])
    url = f"redis://{node.hostname}:{node.port + stores.REDIS}"
    return contextlib.nullcontext((url, lambda: None))


def install(folder: str) -> None:
    """Copies the application, and installs its dependencies from npm."""
    for name in ("mailer.js", "package.json"):
        shutil.copy(pathlib.Path(__file__).with_name(name), folder)
    command = ["npm", "install", "--no-audit", "--no-fund", "--prefer-offline", "--silent"]
    subprocess.run(command, cwd=folder, check=True)


@contextlib.contextmanager
def mailer(folder: str, role: str, *arguments: str) -> Iterator[Callable[[], list[str]]]:
    """Runs the application. Yields a function that returns the jobs that it has printed."""
    jobs, log = pathlib.Path(folder, f"{role}.txt"), pathlib.Path(folder, f"{role}.log")
    command = ["node", "mailer.js", role, *arguments]
    with jobs.open("w") as out, log.open("w") as errors:
        process = subprocess.Popen(command, cwd=folder, stdout=out, stderr=errors)

    def printed() -> list[str]:
        # BullMQ repeats a rejected script forever.
        assert "can use only one shard" not in log.read_text(), "the store rejects the queue's scripts"
        return jobs.read_text().split()

    try:
        yield printed
    except Exception:
        print(log.read_text()[-2000:], file=sys.stderr)
        raise
    finally:
        process.kill()
        process.wait()


def wait_for_more(jobs: Callable[[], list[str]]) -> None:
    """Waits until the application has printed another job."""
    before = len(jobs())
    fire.wait_until("the application makes progress", lambda: len(jobs()) > before)


def main() -> int:
    """Queues jobs for a while, waits until the queue is empty, then compares."""
    given = fire.options(__doc__, "--on-redis", "use redis-server with a promoted replica instead: it loses jobs")
    queue, dice, failovers = f"mails-{given.seed:08x}", random.Random(given.seed), 0
    print(f"seed {given.seed}")
    with tempfile.TemporaryDirectory() as folder, store(given, folder) as (url, fail_over):
        install(folder)
        with mailer(folder, "work", url, queue, str(4 * given.clients)) as sent:
            with mailer(folder, "produce", url, queue, str(given.clients)) as acknowledged:
                wait_for_more(sent)
                until = time.monotonic() + given.seconds
                while time.monotonic() < until:
                    time.sleep(dice.uniform(0.5, 1.5))
                    if given.under_fire:
                        fail_over()
                        failovers += 1
                    wait_for_more(acknowledged)
            unfinished = "EXISTS " + " ".join(f"bull:{queue}:{state}" for state in ("delayed", "wait", "active"))
            fire.wait_until("the queue is empty", lambda: stores.ask(url, unfinished) == ":0", DRAIN_SECONDS)
        jobs, runs = acknowledged(), Counter(sent())
    lost = [f"{job} was acknowledged and never sent" for job in jobs if job not in runs]
    repeated = sum(count > 1 for count in runs.values())
    said = f"{len(jobs)} jobs acknowledged, {failovers} leaders killed: {len(lost)} lost, {repeated} done again"
    return fire.verdict(said, lost)


if __name__ == "__main__":
    sys.exit(main())
