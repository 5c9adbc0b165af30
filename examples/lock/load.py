"""Workers add lines to one page under a lock; now and then the holder is stopped, and resumed once another has written.

Invariant: no line that was acknowledged is lost, none that was refused is there, and tokens rise. Ends and stops only
processes that it started.
"""

import pathlib
import random
import signal
import subprocess
import sys
import threading
import time

from quorate import Client

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

STOPS_MIN = 2
"""However short the run."""
WORKER = pathlib.Path(__file__).with_name("worker.py")


class Worker:
    """A process of its own, so that it can be stopped like any."""

    def __init__(self, name: str, page: str, nodes: list[str], broken: bool, think_s: float) -> None:
        command = [sys.executable, str(WORKER), name, "--lines=0", f"--page={page}", f"--endpoints={','.join(nodes)}"]
        command += [f"--think-s={think_s}", *(["--without-fencing"] if broken else [])]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.said: list[tuple[str, int]] = []
        self.listener = threading.Thread(target=self._listen)
        self.listener.start()

    def _listen(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            what, token = line.split()
            self.said.append((what, int(token)))

    def thinks(self) -> bool:
        """Whether it holds the lock, and is between its read and its write."""
        assert self.process.poll() is None, "a worker has exited"
        return bool(self.said) and self.said[-1][0] == "thinks"

    def end(self) -> None:
        """Lets it finish its line."""
        assert self.process.stdin is not None
        self.process.stdin.close()
        self.process.wait(60)
        self.listener.join()


def tokens(workers: list[Worker], what: str) -> list[int]:
    """Of all workers that said so."""
    return [token for worker in workers for said, token in list(worker.said) if said == what]


def stand_still(workers: list[Worker]) -> None:
    """Stops a holder between its read and its write, until another has written."""
    holder = fire.wait_until("somebody thinks", lambda: next(filter(Worker.thinks, workers), None))
    holder.process.send_signal(signal.SIGSTOP)
    try:
        token = holder.said[-1][1]
        fire.wait_until("another writes", lambda: max(tokens(workers, "wrote"), default=0) > token)
    finally:
        holder.process.send_signal(signal.SIGCONT)


def findings(text: str, workers: list[Worker]) -> list[str]:
    """Returns the violations of the invariant."""
    lines = [int(line.split()[0]) for line in text.splitlines()]
    wrong = [
        f"the line of token {token} was acknowledged, and is lost"
        for token in tokens(workers, "wrote")
        if token not in lines
    ]
    wrong += [
        f"the line of token {token} was refused, and is there" for token in tokens(workers, "refused") if token in lines
    ]
    if lines != sorted(set(lines)):
        wrong.append(f"tokens do not rise: {lines}")
    return wrong


def main() -> int:
    """Works for a while, then reads the page."""
    given = fire.options(__doc__, "--without-fencing", "writes carry no token: a late one undoes those of others")
    dice = random.Random(given.seed)
    page = f"page/{given.seed:08x}"
    print(f"seed {given.seed}")
    with fire.nodes(given) as nodes, Client(nodes) as client:
        until, stops = time.monotonic() + given.seconds, 0
        workers = [Worker(f"worker-{n}", page, nodes, given.broken, think_s=0.1) for n in range(given.clients)]
        try:
            while time.monotonic() < until or stops < STOPS_MIN:
                stand_still(workers)
                stops += 1
                time.sleep(dice.uniform(0.1, 0.5))
        finally:
            for worker in workers:
                worker.end()
        wrote, refused = len(tokens(workers, "wrote")), len(tokens(workers, "refused"))
        said = f"{wrote} lines written, {stops} holders stopped for too long, {refused} late writes refused"
        return fire.verdict(said, findings(client.keyspace().get(page).text, workers))


if __name__ == "__main__":
    sys.exit(main())
