#!/usr/bin/env python3
"""Tests an etcd API with the Python client `aetcd` (`pip install aetcd`): keys, transactions, watches, leases, locks,
maintenance, and features of gRPC itself.

ETCD_MEMBERS=N [ETCD_USER=... ETCD_PASSWORD=...] with_python.py HOST:PORT

Prints each check, and exits with 1 at the first failure.
"""

import asyncio
import os
import sys

import aetcd
import grpc
from aetcd import rpc


def check(what, held):
    print(f"{'ok  ' if held else 'FAIL'}  {what}", flush=True)
    if not held:
        sys.exit(1)


async def keys(client):
    first = await client.put(b"py/a", b"1")
    check("put", first.header.revision > 0)
    again = await client.put(b"py/a", b"2", prev_kv=True)
    check("put with the previous value", again.prev_kv.value == b"1")
    got = await client.get(b"py/a")
    check("get", got.value == b"2" and got.version == 2 and got.mod_revision == again.header.revision)
    check("get of nothing", await client.get(b"py/none") is None)
    for number in range(5):
        await client.put(b"py/many/%d" % number, b"v%d" % (9 - number))
    many = await client.get_prefix(b"py/many/", sort_order="descend", sort_target="value")
    check("a prefix, sorted by value", [kv.key[-1:] for kv in many] == [b"0", b"1", b"2", b"3", b"4"])
    some = await client.get_range(b"py/many/1", b"py/many/3")
    check("a range", len(some) == 2 and some.count == 2)
    check("replace, when it is as expected", await client.replace(b"py/a", b"2", b"3"))
    check("replace, when it is not", not await client.replace(b"py/a", b"2", b"4"))
    deleted = await client.delete(b"py/a", prev_kv=True)
    check("delete", deleted.prev_kv.value == b"3")
    check("delete of a prefix", (await client.delete_prefix(b"py/many/")).deleted == 5)


async def transactions(client):
    await client.put(b"py/txn", b"x")
    t = client.transactions
    done, answers = await client.transaction(
        compare=[t.value(b"py/txn") == b"x", t.version(b"py/txn") > 0],
        success=[t.put(b"py/txn", b"success"), t.get(b"py/txn")],
        failure=[t.put(b"py/txn", b"failure")],
    )
    check("a transaction that compares", done and len(answers) == 2)
    check("reads what it wrote", (await client.get(b"py/txn")).value == b"success")
    done, _ = await client.transaction(
        compare=[t.value(b"py/txn") == b"x"], success=[t.delete(b"py/txn")], failure=[t.put(b"py/txn", b"failure")]
    )
    check("a transaction that does not", not done and (await client.get(b"py/txn")).value == b"failure")


async def watches(client):
    begun = await client.put(b"py/watched", b"1")
    watch = await client.watch(b"py/watched", start_revision=begun.header.revision, prev_kv=True)
    await client.put(b"py/watched", b"2")
    await client.delete(b"py/watched")
    kind, seen = aetcd.rtypes.EventKind, []
    async for event in watch:
        seen.append((event.kind, event.kv.value))
        if len(seen) == 3:
            break
    await watch.cancel()
    check("a watch from a revision", seen == [(kind.PUT, b"1"), (kind.PUT, b"2"), (kind.DELETE, b"")])

    async def write():
        await client.put(b"py/prefix/1", b"x")

    writing = asyncio.ensure_future(asyncio.wait_for(client.watch_prefix_once(b"py/prefix/"), 20))
    await asyncio.sleep(0)
    while not writing.done():
        await write()
        await asyncio.wait([writing], timeout=0.05)
    check("a watch of a prefix", writing.result().kv.key == b"py/prefix/1")


async def leases(client):
    lease = await client.lease(60)
    await client.put(b"py/leased", b"1", lease=lease)
    check("a key is bound to a lease", (await client.get(b"py/leased")).lease == lease.id)
    info = await client.get_lease_info(lease.id)
    check("a lease knows its keys", list(info.keys) == [b"py/leased"] and info.grantedTTL == 60)
    refreshed = await lease.refresh()
    check("keep-alive", refreshed.TTL == 60)
    await lease.revoke()
    check("revoked, and its keys are gone", await client.get(b"py/leased") is None)
    check("and it is unknown", (await client.get_lease_info(lease.id)).TTL == -1)


async def locks(client):
    async with client.lock(b"py/lock", ttl=30) as lock:
        check("a lock is acquired", await lock.is_acquired())
        other = client.lock(b"py/lock", ttl=30)
        check("and by nobody else", not await other.acquire(timeout=1))
    check("and released", await client.lock(b"py/lock", ttl=30).acquire(timeout=5))


async def maintenance(client):
    status = await client.status()
    check("status", bool(status.version) and status.raft_term > 0)
    members = [member async for member in client.members()]
    check("members", len(members) == int(os.environ["ETCD_MEMBERS"]))
    check("no alarms", [alarm async for alarm in client.list_alarms()] == [])
    revision = (await client.put(b"py/compact", b"1")).header.revision
    await client.put(b"py/compact", b"2")
    await client.compact(revision)
    check("compacted", True)


async def transport(client, address):
    """Tests features that every gRPC client has: compression, limits, and the health service."""

    def stub(compression=None):
        return grpc.aio.insecure_channel(
            address, options=[("grpc.max_send_message_length", -1)], compression=compression
        )

    async with stub() as plain, stub(grpc.Compression.Gzip) as zipped, stub(grpc.Compression.Deflate) as deflated:
        try:
            await rpc.KVStub(plain).Put(
                rpc.PutRequest(key=b"py/large", value=b"x" * 2_200_000), metadata=client.metadata
            )
            refused = None
        except grpc.RpcError as error:
            refused = error.code(), error.details()
        check(
            "a message that is too large",
            refused
            == (grpc.StatusCode.RESOURCE_EXHAUSTED, "grpc: received message larger than max (2200015 vs. 2097152)"),
        )
        asked = plain.unary_unary("/grpc.health.v1.Health/Check")
        check("the health service", await asked(b"") == b"\x08\x01")
        # etcd 3.4 does not support compression.
        if (await client.status()).version.startswith("3.4."):
            return
        await rpc.KVStub(zipped).Put(rpc.PutRequest(key=b"py/zipped", value=b"z" * 5_000), metadata=client.metadata)
        got = await rpc.KVStub(zipped).Range(rpc.RangeRequest(key=b"py/zipped"), metadata=client.metadata)
        check("messages compressed by gzip", got.kvs[0].value == b"z" * 5_000)
        try:
            await rpc.KVStub(deflated).Range(rpc.RangeRequest(key=b"py/zipped"), metadata=client.metadata)
            refused = None
        except grpc.RpcError as error:
            refused = error.code(), error.details()
        check(
            "and by nothing else",
            refused
            == (grpc.StatusCode.UNIMPLEMENTED, 'grpc: Decompressor is not installed for grpc-encoding "deflate"'),
        )


async def main():
    host, port = sys.argv[1].rsplit("/", 1)[-1].rsplit(":", 1)
    login = {"username": os.environ.get("ETCD_USER"), "password": os.environ.get("ETCD_PASSWORD")}
    async with aetcd.Client(host=host, port=int(port), **login) as client:
        for part in (keys, transactions, watches, leases, locks, maintenance):
            await part(client)
        await transport(client, f"{host}:{port}")


asyncio.run(asyncio.wait_for(main(), 120))
