"""The Python driver. Its commands are those of all four drivers; numbers of 64 bits travel as text."""

import json
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from quorate import Change, Client, Keyspace, Mirror, QuorateError, Transaction, tuple_key, txn


def move(source: str, target: str, amount: int, tx: Transaction) -> None:
    for account, change in (source, -amount), (target, amount):
        tx.put(account, str(int(tx.get(account).value or 0) + change))


def successes(count: int, call: Callable[[int], object]) -> int:
    """Makes all calls at once."""
    with ThreadPoolExecutor(count) as pool:
        calls = [pool.submit(call, number) for number in range(count)]
    return sum(call.exception() is None for call in calls)


def reads_of(tx: Transaction, steps: list[dict[str, Any]]) -> Iterator[object]:
    for step in steps:
        match step:
            case {"do": "get", "key": key}:
                yield item.text if (item := tx.get(key)).exists else None
            case {"do": "get_many", "keys": keys}:
                yield [item.text if item.exists else None for item in tx.get_many(keys)]
            case {"do": "list", **arguments}:
                yield [[item.key, item.text] for item in tx.list(**arguments)]
            case {"do": "put", "key": key, "value": value}:
                tx.put(key, value)
            case {"do": "delete", "key": key}:
                tx.delete(key)
            case {"do": "increment", "key": key, "by": by}:
                tx.increment(key, by)
            case _:
                raise ValueError(f"unknown step {step}")


class Commands:
    lock: Any
    mirror: Mirror
    changes: Iterator[Change]

    def __init__(self, keys: Keyspace) -> None:
        self.keys = keys

    def run(self, command: dict[str, Any]) -> object:
        keys, runs = self.keys.client.keyspace(command.get("keyspace", self.keys.name)), iter(range(1, sys.maxsize))
        match command:
            case {"op": "put", "key": key, "value": value}:
                ttl_s = command["ttl_ms"] / 1000 if "ttl_ms" in command else None
                keys = self.lock.keyspace if command.get("fenced") else keys
                keys.put(key, value, ttl_s=ttl_s, keep_ttl=command.get("keep_ttl", False))
            case {"op": "get", "key": key}:
                entry = keys.get(key, read=command.get("read"), deadline_s=command.get("timeout_ms", 10_000) / 1000)
                return entry.text if entry.exists else None
            case {"op": "scan", "prefix": prefix}:
                return {item.key: item.text for item in keys.scan(prefix)}
            case {"op": "increment", "key": key, "by": by}:
                return str(keys.transact(then=[txn.increment(key, int(by))]).answers[0].number)
            case {"op": "swap", "key": key, "expected": expected, "value": value}:
                done = keys.transact(
                    when=[txn.holds(key, expected)], then=[txn.put(key, value)], otherwise=[txn.get(key)]
                )
                return (found := done.answers[0].found) and found.text
            case {"op": "transfer", "from": source, "to": target, "amount": amount}:

                def transfer(tx: Transaction) -> int:
                    move(source, target, amount, tx)
                    return next(runs)

                return keys.transaction(transfer, idempotency_key=command.get("idempotency_key"))
            case {"op": "burst", "prefix": prefix, "accounts": accounts, "count": count}:
                moves = [
                    partial(move, f"{prefix}{n % accounts}", f"{prefix}{(n + 1) % accounts}", 1) for n in range(count)
                ]
                return successes(count, lambda number: keys.transaction(moves[number]))
            case {"op": "puts", "prefix": prefix, "count": count}:
                return successes(count, lambda number: keys.put(f"{prefix}{number}", "1"))
            case {"op": "function", "steps": steps}:
                return keys.transaction(lambda tx: {"runs": next(runs), "reads": list(reads_of(tx, steps))})
            case {"op": "rewrite", "key": key, "value": value}:
                keys.transaction(lambda tx: tx.put(tx.get(key).key, value, keep_ttl=True))
            case {"op": "expiry", "key": key}:
                return (expiry := keys.expiry(key)) and round(expiry * 1000)
            case {"op": "list", "prefix": prefix, "limit": limit, "descending": descending}:
                return [item.key for item in keys.list(prefix, limit=limit, descending=descending).items]
            case {"op": "tuple", "parts": parts}:
                return tuple_key(*(int(part["int"]) if "int" in part else part["text"] for part in parts))
            case {"op": "create", "name": name, "contract": contract}:
                keys.client.create_keyspace(name, contract)
            case {"op": "watches", "prefix": prefix, "count": count}:
                for _ in range(count):
                    threading.Thread(target=list, args=[keys.watch(prefix=prefix, after="now")], daemon=True).start()
            case {"op": "consume_function", "stream": stream, "group": group}:
                consumer = keys.group(group).consumer(stream, member="driver")
                if not (polled := consumer.poll(wait_s=0)):
                    return 0

                def count_records(tx: Transaction) -> int:
                    for record in polled.records:
                        tx.increment(f"seen/{record.text}")
                    tx.commit_delivery(consumer, polled)
                    return len(polled.records)

                return keys.transaction(count_records)
            case {"op": "total", "prefix": prefix, "into": into}:

                def total(tx: Transaction) -> int:
                    tx.put(into, str(sum(int(item.text) for item in tx.list(prefix))))
                    return next(runs)

                return keys.transaction(total)
            case {"op": "append", "stream": stream, "value": value}:
                keys.stream(stream).append(value)
            case {"op": "consume", "stream": stream, "group": group}:
                consumer = keys.group(group).consumer(stream, member="driver")
                if not (delivery := consumer.poll(wait_s=0)):
                    return 0
                values = [record.text for record in delivery.records]
                effects = [
                    op for each in values for op in (txn.increment(f"seen/{each}"), txn.put(f"last/{each}", each))
                ]
                return len(values) if consumer.transact(delivery, then=effects).succeeded else 0
            case {"op": "lock", "name": name, "ttl_ms": ttl_ms, "wait_ms": wait_ms}:
                self.lock = keys.lock(name, ttl_s=ttl_ms / 1000, wait_s=wait_ms / 1000).__enter__()
                return str(self.lock.token)
            case {"op": "campaign", "name": name, "value": value, "ttl_ms": ttl_ms}:
                self.lock = keys.election(name).campaign(value, ttl_s=ttl_ms / 1000).__enter__()
                return str(self.lock.token)
            case {"op": "proclaim", "value": value}:
                self.lock.proclaim(value)
            case {"op": "leader", "name": name}:
                return (leader := keys.election(name).leader()) and leader.text
            case {"op": "observe", "name": name, "until": until}:
                next(seen for seen in keys.election(name).observe() if seen and seen.text == until)
            case {"op": "lost", "wait_ms": wait_ms}:
                return self.lock.wait_lost(wait_ms / 1000)
            case {"op": "release"}:
                self.lock.__exit__(None, None, None)
            case {"op": "watch", "prefix": prefix}:
                self.changes = iter(keys.watch(prefix=prefix, after=keys.list(prefix).position))
            case {"op": "changes", "count": count}:
                events: list[object] = []
                while len(events) < count:
                    events += [[event.key, event.now and event.now.text] for event in next(self.changes).events]
                return events
            case {"op": "mirror", "prefix": prefix}:
                self.mirror = keys.mirror(prefix).open()
            case {"op": "mirrored", "sync": syncs}:
                if syncs:
                    self.mirror.sync()
                staleness_ms = self.mirror.staleness_s * 1000
                return {"items": {key: item.text for key, item in self.mirror.items()}, "staleness_ms": staleness_ms}
            case _:
                raise ValueError(f"unknown command {command}")
        return None


if __name__ == "__main__":
    commands = Commands(Client().keyspace(sys.argv[1]))
    for line in sys.stdin:
        try:
            reply = {"ok": commands.run(json.loads(line))}
        except QuorateError as error:
            reply = {"error": error.code, "applied": error.applied, "detail": str(error), "next": error.next_step}
        print(json.dumps(reply), flush=True)
