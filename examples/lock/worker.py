"""A worker that adds lines to a shared page: it reads the page, thinks, and writes it back, all under a lock.

usage: worker.py NAME [--lines 1] [--think-s 0.1] [--page page] [--without-fencing] [--endpoints http://...,http://...]

Prints one line per step: `thinks TOKEN`, then `wrote TOKEN`, `refused TOKEN` or `unknown TOKEN`. With
`--lines 0` it continues until its input ends.
"""

import argparse
import select
import sys
import time

from quorate import Client, FencedError, InvalidArgumentError, Keyspace, LeaseLostError, QuorateError

TTL_S = 1.0


def tell(what: str, token: int) -> None:
    """Prints a step without buffering."""
    print(what, token, flush=True)


def add_line(keyspace: Keyspace, page: str, name: str, think_s: float, *, fenced: bool = True) -> None:
    """Reads, thinks, writes.

    While it thinks, this process may be paused until its lease expires. Another holder may then write the page. The
    fence prevents the late write from undoing that holder's write.
    """
    with keyspace.lock(f"{page}/lock", ttl_s=TTL_S) as lock:
        before = keyspace.get(page)
        tell("thinks", lock.token)
        time.sleep(think_s)
        text = (before.text if before.exists else "") + f"{lock.token} {name}\n"
        try:
            (lock.keyspace if fenced else keyspace).put(page, text)
            tell("wrote", lock.token)
        except FencedError:
            tell("refused", lock.token)
        except QuorateError:
            tell("unknown", lock.token)


def ended() -> bool:
    """Whether the parent process has closed standard input."""
    return bool(select.select([sys.stdin], [], [], 0)[0]) and not sys.stdin.read(1)


def main() -> None:
    """Adds its lines."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name")
    parser.add_argument("--lines", type=int, default=1)
    parser.add_argument("--think-s", type=float, default=0.1)
    parser.add_argument("--without-fencing", action="store_true")
    parser.add_argument("--page", default="page")
    parser.add_argument("--endpoints", default="http://127.0.0.1:7400,http://127.0.0.1:7401,http://127.0.0.1:7402")
    given = parser.parse_args()
    with Client(given.endpoints.split(",")) as client:
        added = 0
        while added < given.lines or (given.lines == 0 and not ended()):
            added += 1
            try:
                add_line(client.keyspace(), given.page, given.name, given.think_s, fenced=not given.without_fencing)
            except LeaseLostError:
                continue  # said already, by `refused`
            except InvalidArgumentError as failure:
                sys.exit(f"{given.name}: {failure}")
            except QuorateError as failure:
                print(f"{given.name}: {failure}", file=sys.stderr)


if __name__ == "__main__":
    main()
