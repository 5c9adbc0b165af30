"""Four workloads on the keyspace `default` that keep books of their results. None of their calls may fail.

The Python client has its default time limit, and the workloads repeat no call.
"""

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from random import Random

from backup_cluster import KEYS_PER_WRITE, repeating

# isort: split
from quorate import Client, Credentials, Job, txn

import rdkafka
from consumers import kafka_at
from harness import resp
from harness.cluster import Cluster, wait_until
from parts import WAIT_S, equal

ACCOUNTS = [f"account/{number}" for number in range(32)]
OPENING_BALANCE = 1000
# These keys never change. They make the first pass long enough for many calls.
ARCHIVE = {f"archive/{number}": number for number in range(10_000)}
PARTITIONS = 6
QUEUE, DONE = "{items}:queue", "{items}:done"
# With this size, the list of finished items soon has several pages.
ITEM_BYTES = 200
# Each workload completes so many operations between two events of a test.
OPERATIONS = 10


def client_at(cluster: Cluster, nodes: Sequence[int]) -> Client:
    return Client(cluster.endpoints(nodes), credentials=Credentials(token=cluster.root.token) if cluster.root else None)


def item(number: int) -> bytes:
    return b"%d" % number + b"." * ITEM_BYTES


class Books:
    """Transfers that each add a job, a worker, Kafka's transactions with a consumer, and a Redis queue.

    The Redis connections go to the first of `nodes`, which must keep running.
    """

    def __init__(self, cluster: Cluster, nodes: Sequence[int], dice: Random) -> None:
        self.cluster, self.nodes, self.dice = cluster, nodes, dice
        self.balances = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)
        self.counts = Counter[str]()
        self.consumed: list[list[bytes | None]] = [[] for _ in range(PARTITIONS)]
        self.failures: list[BaseException] = []
        self.longest_transfer_s = 0.0

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs the workloads. At the end of the block, their consumers finish the remaining work."""
        cluster, broker = self.cluster, kafka_at(self.cluster, self.nodes)
        with (
            client_at(cluster, self.nodes) as client,
            broker.consumer("auditors") as self.consumer,
            contextlib.closing(cluster.redis(cluster.root, self.nodes[0])) as self.pusher,
            contextlib.closing(cluster.redis(cluster.root, self.nodes[0])) as self.mover,
            ThreadPoolExecutor(1) as pool,
        ):
            self.bank = client.keyspace()
            puts = [txn.put(key, str(value)) for key, value in {**self.balances, **ARCHIVE}.items()]
            for first in range(0, len(puts), KEYS_PER_WRITE):
                self.bank.transact(then=puts[first : first + KEYS_PER_WRITE])
            self.bank.stream("notices").create({"partitions": PARTITIONS})
            self.consumer.subscribe([broker.create("ledger", PARTITIONS)])
            self.producer = broker.transactional("till")
            worker = self.bank.group("senders").worker("notices", on_error=lambda error, _: self.failures.append(error))
            working = pool.submit(worker.run, self._notify, concurrency=2)
            try:
                with repeating(*map(self._reporting, (self._consume, self._move))):
                    with repeating(*map(self._reporting, (self._transfer, self._produce, self._push))):
                        self.wait_progress()
                        yield
                        self.wait_progress()
                    self._wait("the consumers finish", self._is_drained)
            finally:
                worker.stop()
            working.result()
        equal(self.failures, [])

    def _reporting(self, step: Callable[[], None]) -> Callable[[], None]:
        def run() -> None:
            try:
                step()
            except Exception as error:
                self.failures.append(error)
                raise

        return run

    def _wait(self, what: str, condition: Callable[[], bool]) -> None:
        wait_until(what, lambda: self.failures or condition(), 2 * WAIT_S)
        if self.failures:
            raise AssertionError(f"calls have failed: {self.failures}") from self.failures[0]

    def wait_progress(self) -> None:
        kinds = "transfers", "jobs", "transactions", "records", "pushed", "moved"
        goals = {kind: self.counts[kind] + OPERATIONS for kind in kinds}
        self._wait("all workloads continue", lambda: all(self.counts[kind] >= goal for kind, goal in goals.items()))

    def _is_drained(self) -> bool:
        counts = self.counts
        pairs = ("jobs", counts["transfers"]), ("records", counts["transactions"] * PARTITIONS)
        return all(counts[kind] >= goal for kind, goal in (*pairs, ("moved", counts["pushed"])))

    def _transfer(self) -> None:
        (payer, payee), amount = self.dice.sample(ACCOUNTS, 2), self.dice.randrange(1, OPENING_BALANCE // 2)
        number, began = str(self.counts["transfers"]), time.monotonic()
        moves = [txn.increment(payer, -amount), txn.increment(payee, amount)]
        notice = [txn.put(f"unsent/{number}", "1"), txn.append("notices", number)]
        done = self.bank.transact(when=[txn.at_least(payer, amount)], then=[*moves, *notice])
        self.longest_transfer_s = max(self.longest_transfer_s, time.monotonic() - began)
        equal(done.succeeded, self.balances[payer] >= amount)
        if done.succeeded:
            self.balances[payer] -= amount
            self.balances[payee] += amount
            equal([answer.number for answer in done.answers[:2]], [self.balances[payer], self.balances[payee]])
            self.counts["transfers"] += 1

    def _notify(self, job: Job) -> None:
        job.finish(then=[txn.delete(f"unsent/{job.text}"), txn.increment(f"sent/{job.text}")])
        self.counts["jobs"] += 1

    def _produce(self) -> None:
        self.producer.begin_transaction()
        for partition in range(PARTITIONS):
            self.producer.produce("ledger", b"%d" % self.counts["transactions"], partition=partition)
        self.producer.commit_transaction(WAIT_S)
        self.counts["transactions"] += 1

    def _consume(self) -> None:
        messages = self.consumer.consume(1000, 0.2)
        for message in map(rdkafka.checked, messages):
            self.consumed[message.partition() or 0].append(message.value())
        self.counts["records"] += len(messages)

    def _push(self) -> None:
        reply = self.pusher.one("RPUSH", QUEUE, item(self.counts["pushed"]))
        assert not isinstance(reply, resp.Error), reply
        self.counts["pushed"] += 1

    def _move(self) -> None:
        if (reply := self.mover.one("BLMOVE", QUEUE, DONE, "LEFT", "RIGHT", 1)) is not None:
            equal(reply, item(self.counts["moved"]))
            self.counts["moved"] += 1

    def check(self, nodes: Sequence[int]) -> None:
        """Compares the books with the data that these nodes serve."""
        cluster, counts = self.cluster, self.counts
        with client_at(cluster, nodes) as client:
            bank = client.keyspace()
            archive, balances, unsent, sent = (
                {entry.key: int(entry.text) for entry in bank.scan(prefix)}
                for prefix in ("archive/", "account/", "unsent/", "sent/")
            )
        equal(archive.items() ^ ARCHIVE.items(), set())
        equal((sum(balances.values()), balances), (len(ACCOUNTS) * OPENING_BALANCE, self.balances))
        equal((unsent, counts["jobs"]), ({}, counts["transfers"]))
        equal(sent.items() ^ {(f"sent/{number}", 1) for number in range(counts["transfers"])}, set())
        (queue,) = cluster.admin("GET", "/v1/keyspaces/default/groups/senders/queues", node=nodes[0])["queues"]
        equal([queue[state] for state in ("waiting", "running", "retrying", "dead")], [0] * 4)
        broker, records = kafka_at(cluster, nodes), [b"%d" % number for number in range(counts["transactions"])]
        for partition in range(PARTITIONS):
            equal(broker.values("ledger", partition), records)
            equal(self.consumed[partition], records)
        with contextlib.closing(cluster.redis(cluster.root, nodes[0])) as connection:
            equal((connection.one("LLEN", QUEUE), counts["moved"]), (0, counts["pushed"]))
            assert connection.one("LRANGE", DONE, 0, -1) == list(map(item, range(counts["pushed"]))), "items differ"

    def summary(self) -> str:
        return (
            "{transfers} transfers and jobs, {transactions} transactions and {pushed} items".format_map(self.counts)
            + f"; the longest transfer took {self.longest_transfer_s:.1f} s"
        )
