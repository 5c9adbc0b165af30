"""A client that a child process inherits."""

import asyncio
import contextlib
import gc
import os
import pathlib
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import httpx
import pytest
from test_credentials import SecuredNode, node  # noqa: F401

from quorate import AsyncClient, BulkheadPolicy, Client, DeadlineExceededError, Keyspace, NewRecord, RetryPolicy

NAMES = ["ann", "bob", "eve"]


def in_children(*jobs: Callable[[], object]) -> None:
    """Runs the jobs concurrently, each in a child, and checks that all succeed."""
    children = []
    for job in jobs:
        if (pid := os.fork()) == 0:
            try:
                signal.signal(signal.SIGALRM, signal.SIG_DFL)
                signal.alarm(30)
                job()
                gc.collect()
                os._exit(0)
            finally:
                traceback.print_exc()
                os._exit(1)
        children.append(pid)
    assert [os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) for pid in children] == [0] * len(jobs)


def check_children_are_independent(keys: Keyspace) -> None:
    def work(name: str) -> None:
        assert {keys.get(name).text for _ in range(20)} == {name}
        keys.counter("jobs").increment()
        assert next(changes).events[0].key == "jobs"
        keys.client.close()

    first = keys.put("jobs", "0").revision
    watch = keys.watch("jobs", from_revision=first)
    changes = iter(watch)
    next(changes)
    started = watch.receipt
    for name in NAMES:
        keys.put(name, name)
    in_children(keys.client.close, *(partial(work, name) for name in NAMES))
    jobs = keys.get("jobs")
    assert jobs.text == "3", "each child has its own idempotency keys"
    assert [next(changes).revision for _ in NAMES][-1] == jobs.mod_revision
    assert watch.receipt is started, "the parent's watch kept its connection"


def test_children_get_their_own_responses(keyspace: Keyspace) -> None:
    check_children_are_independent(keyspace)


def test_children_leave_tls_connections_intact(node: SecuredNode) -> None:  # noqa: F811
    with Client(node.url, credentials=node.credentials) as client:
        check_children_are_independent(client.keyspace())


def test_a_child_leaves_the_parents_lock_and_lease(keyspace: Keyspace) -> None:
    def leave() -> None:
        assert not lease.revoke()
        blocks.close()
        with pytest.raises(DeadlineExceededError), lock:
            pytest.fail("the parent holds the lock")
        lock.name = "{job}/other"
        with lock:
            lock.keyspace.put("{job}:child", "done")

    with contextlib.ExitStack() as blocks:  # Its end raises an error if a lease was lost.
        lease = blocks.enter_context(keyspace.lease(ttl_s=60))
        lock = blocks.enter_context(keyspace.lock("{job}/main", ttl_s=60, wait_s=0))
        in_children(leave)
        lock.keyspace.put("{job}:parent", "done")


def test_a_child_does_not_wait_for_the_parents_threads(keyspace: Keyspace, endpoints: list[str]) -> None:
    with Client(endpoints, bulkhead=BulkheadPolicy(running_max=1, waiting_max=0)) as client:
        cache, step = client.keyspace(keyspace.name).cached(), threading.Barrier(2, timeout=60)
        assert client._bulkheads
        bulkheads = client._bulkheads.get()
        bulkheads.enter(f"reads of keyspace {keyspace.name}", 0)

        def hold() -> None:
            with client._lock(), client.session._lock(), client._connections._lock(), cache._lock(), bulkheads._lock:
                step.wait()
                step.wait()

        threading.Thread(target=hold).start()
        step.wait()
        try:
            in_children(lambda: cache.get("a"), client.close)
        finally:
            step.wait()


def test_a_child_follows_the_nodes_too(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    def work() -> None:
        refreshed = threading.Event()
        monkeypatch.setattr(client, "refresh_nodes", refreshed.set)
        client.nodes.list()
        assert refreshed.wait(20)

    client.follow_nodes()
    in_children(work)


def test_children_draw_different_pauses(tmp_path: pathlib.Path) -> None:
    with Client("unused.invalid:1", retry=RetryPolicy(backoff_s=1)) as client:
        in_children(*[lambda: (tmp_path / str(client.pause_s(1))).touch()] * 2)
    assert len(list(tmp_path.iterdir())) == 2


def test_a_child_is_another_consumer(keyspace: Keyspace) -> None:
    def work() -> None:
        assert consumer.poll(wait_s=0) is None, "the record is leased to the parent"

    keyspace.stream("orders").create({"partitions": 1})
    keyspace.stream("orders").append(NewRecord("pen"))
    consumer = keyspace.group("billing").consumer("orders")
    assert consumer.poll()
    in_children(work)


def test_a_child_uses_an_async_client_in_its_own_loop(keyspace: Keyspace, endpoints: list[str]) -> None:
    async def parent() -> None:
        async def child() -> None:
            written = await keys.put("a", "child")
            assert (await anext(changes)).revision == written.revision
            await lock.__aexit__(None, None, None)
            await client.aclose()

        async with AsyncClient(endpoints) as client, client.keyspace(keyspace.name).lock("{job}", ttl_s=60) as lock:
            keys = client.keyspace(keyspace.name)
            await client.follow_nodes()
            changes = aiter(keys.watch("a", from_revision=(await keys.put("a", "parent")).revision))
            await anext(changes)
            with pytest.raises(asyncio.TimeoutError):  # The read stays pending in the parent's loop.
                await asyncio.wait_for(anext(changes), 0.01)
            in_children(lambda: asyncio.run(child()))
            assert (await anext(changes)).revision == (await keys.get("a")).mod_revision

    asyncio.run(parent())


def test_gunicorn_workers_use_a_preloaded_client(
    keyspace: Keyspace, endpoints: list[str], tmp_path: pathlib.Path
) -> None:
    for name in NAMES:
        keyspace.put(name, name)
    settings = {"QUORATE_ENDPOINTS": ",".join(endpoints), "KEYSPACE": keyspace.name, "WEB_CONCURRENCY": str(len(NAMES))}
    # Gunicorn creates its control socket in one of these directories.
    environment = {**os.environ, **settings, "HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "--preload", f"--bind=fd://{listener.fileno()}", "preloaded_app"]
        urls = [f"http://127.0.0.1:{listener.getsockname()[1]}/?{name}" for name in NAMES]
        here = pathlib.Path(__file__).parent
        with subprocess.Popen(command, cwd=here, env=environment, pass_fds=[listener.fileno()]) as server:
            try:
                with ThreadPoolExecutor(len(urls)) as pool:
                    assert list(pool.map(lambda url: httpx.get(url, timeout=60, trust_env=False).text, urls)) == NAMES
            finally:
                server.terminate()
    assert keyspace.get("requests").text == "3"
