#!/usr/bin/env python3
"""Sends large and numerous calls to an etcd API, with gRPC for Python and the messages of `aetcd`.

ETCD_MEMBERS=N [ETCD_IS_QUORATE=1] [ETCD_USER=... ETCD_PASSWORD=...] with_limits.py http://HOST:PORT
"""

import asyncio
import base64
import contextlib
import json
import os
import sys
from http.client import HTTPConnection
from typing import Any

import grpc
from aetcd.rpc import rpc_pb2 as pb
from aetcd.rpc import rpc_pb2_grpc as services

OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]


class Client:
    def __init__(self, address: str) -> None:
        self.address = address
        self.channel = grpc.aio.insecure_channel(address, OPTIONS)
        self.kv = services.KVStub(self.channel)
        self.leases = services.LeaseStub(self.channel)
        self.options: dict[str, Any] = {"timeout": 120}

    async def log_in(self, user: str, password: str) -> None:
        login = await services.AuthStub(self.channel).Authenticate(pb.AuthenticateRequest(name=user, password=password))
        self.options["metadata"] = [("token", login.token)]

    async def grant(self) -> int:
        return (await self.leases.LeaseGrant(pb.LeaseGrantRequest(TTL=900), **self.options)).ID

    async def fill(self, folder: bytes, keys: int, value_bytes: int, lease: int = 0) -> list[Any]:
        """Puts keys with different values, and returns them as a range does."""
        for first in range(0, keys, 10):
            names = [b"%s/%04d" % (folder, number) for number in range(first, first + 10)]
            puts = [{"request_put": {"key": name, "value": name.ljust(value_bytes), "lease": lease}} for name in names]
            await self.kv.Txn(pb.TxnRequest(success=puts), **self.options)
        return list((await self.read(**within(folder))).kvs)

    async def read(self, **fields: Any) -> Any:
        return await self.kv.Range(pb.RangeRequest(**fields), **self.options)

    async def watch(self, requests: list[dict[str, Any]]) -> Any:
        """Returns one stream on which all these watches have begun."""
        creations = [pb.WatchRequest(create_request=request) for request in requests]
        stream = services.WatchStub(self.channel).Watch(iter(creations), **self.options)
        for _ in requests:
            response = await stream.read()
            assert response.created and not response.canceled, response
        return stream


def within(folder: bytes) -> dict[str, bytes]:
    return {"key": folder + b"/", "range_end": folder + b"0"}


async def previous_values(client: Client) -> None:
    """The end of a lease deletes 5 MB in one revision. A put follows, which must not overtake the deletions."""
    lease = await client.grant()
    stored = await client.fill(b"events", 1000, 5000, lease)
    request = {**within(b"events"), "prev_kv": True, "start_revision": stored[-1].mod_revision + 1}
    streams = [await client.watch([{**request, "fragment": fragment}]) for fragment in (False, True)]
    await client.leases.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease), **client.options)
    await client.kv.Put(pb.PutRequest(key=b"events/next"), **client.options)
    for stream in [*streams, await client.watch([request])]:
        events: list[Any] = []
        while len(events) <= len(stored):
            events += (await stream.read()).events
        assert events.pop().kv.key == b"events/next"
        assert [event.prev_kv for event in events] == stored
        stream.cancel()


async def too_many_previous_values(client: Client) -> None:
    """The end of a lease deletes 190 MB. Only the watch that requests these values is canceled."""
    lease = await client.grant()
    for number in range(190):
        put = pb.PutRequest(key=b"huge/%d" % number, value=bytes(1_000_000), lease=lease)
        deletion = (await client.kv.Put(put, **client.options)).header.revision + 1
    stream = await client.watch([{**within(b"huge"), "prev_kv": True, "start_revision": deletion}, {"key": b"other"}])
    await client.leases.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease), **client.options)
    ended = await stream.read()
    assert (ended.canceled, ended.compact_revision) == (True, deletion + 1) and "prev_kv" in ended.cancel_reason
    await client.kv.Put(pb.PutRequest(key=b"other"), **client.options)
    assert (await stream.read()).events[0].kv.key == b"other"
    stream.cancel()


async def large_transactions(client: Client) -> None:
    """Each range of a transaction over 6 MB equals the same range alone."""
    stored = await client.fill(b"large", 60, 100_000)
    everything = within(b"large")
    newest = {**everything, "limit": 1, "sort_target": "MOD", "sort_order": "DESCEND"}
    await client.kv.Put(pb.PutRequest(key=stored[7].key, value=b"newest"), **client.options)
    mixed = [everything, {**everything, "count_only": True}, {**everything, "revision": stored[20].mod_revision}]
    for ranges in ([newest], [*mixed, {"key": b"absent"}], [{"key": kv.key} for kv in stored]):
        nested = {"success": [{"request_range": fields} for fields in ranges]}
        is_absent = {"key": stored[0].key, "target": "VERSION", "version": 0}
        request = pb.TxnRequest(compare=[is_absent], failure=[{"request_txn": nested}])
        response = await client.kv.Txn(request, **client.options)
        assert not response.succeeded
        for fields, result in zip(ranges, response.responses[0].response_txn.responses, strict=True):
            found, alone = result.response_range, await client.read(**fields)
            assert (list(found.kvs), found.count, found.more) == (list(alone.kvs), alone.count, alone.more), fields
            assert found.header.revision == alone.header.revision


async def large_changes(client: Client) -> None:
    """A transaction reads 6 MB before, between and after its changes. A deletion returns the rest."""
    stored = await client.fill(b"moved", 60, 100_000)
    read = {"request_range": within(b"moved")}
    put = {"request_put": {"key": stored[30].key, "value": b"new", "prev_kv": True}}
    first, second = (
        {"request_delete_range": {"key": stored[start].key, "range_end": stored[end].key, "prev_kv": True}}
        for start, end in ((3, 6), (1, 9))
    )
    page = {"request_range": {**within(b"moved"), "limit": 4}}
    request = pb.TxnRequest(success=[read, put, first, read, page, second, read])
    results = (await client.kv.Txn(request, **client.options)).responses
    before, between, paged, after = (results[at].response_range for at in (0, 3, 4, 6))
    assert list(before.kvs) == stored and results[1].response_put.prev_kv == stored[30]
    (stored[30],) = (await client.read(key=stored[30].key)).kvs
    assert stored[30].version == 2
    assert list(results[2].response_delete_range.prev_kvs) == stored[3:6]
    assert list(between.kvs) == stored[:3] + stored[6:]
    assert (list(paged.kvs), paged.count, paged.more) == (between.kvs[:4], 57, True)
    assert list(results[5].response_delete_range.prev_kvs) == stored[1:3] + stored[6:9]
    assert list(after.kvs) == stored[:1] + stored[9:]
    rest = await client.kv.DeleteRange(pb.DeleteRangeRequest(**within(b"moved"), prev_kv=True), **client.options)
    assert (rest.deleted, list(rest.prev_kvs), rest.header.revision) == (52, list(after.kvs), after.header.revision + 1)


async def large_prefix(client: Client) -> None:
    """35 MB are read as JSON, and deleted in one call."""
    stored = await client.fill(b"routes", 250, 140_000)
    body = json.dumps({name: base64.b64encode(key).decode() for name, key in within(b"routes").items()})
    headers = {f"Grpc-Metadata-{name}": value for name, value in client.options.get("metadata", [])}
    with contextlib.closing(HTTPConnection(client.address, timeout=120)) as connection:
        connection.request("POST", "/v3/kv/range", body, headers)
        listed = json.load(connection.getresponse())
    assert [base64.b64decode(kv["value"]) for kv in listed["kvs"]] == [kv.value for kv in stored]
    assert (await client.kv.DeleteRange(pb.DeleteRangeRequest(**within(b"routes")), **client.options)).deleted == 250


async def many_keys(client: Client) -> None:
    """A lease ends with 17,000 keys, and a transaction counts and deletes 101,000 others."""
    lease = await client.grant()
    for first in range(0, 118_000, 125):
        fields = {"lease": lease} if first < 17_000 else {}
        puts = [{"request_put": {"key": b"many/%06d" % number, **fields}} for number in range(first, first + 125)]
        await client.kv.Txn(pb.TxnRequest(success=puts), **client.options)
    await client.leases.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease), **client.options)
    steps = [{"request_range": {**within(b"many"), "count_only": True}}, {"request_delete_range": within(b"many")}]
    counted, deleted = (await client.kv.Txn(pb.TxnRequest(success=steps), **client.options)).responses
    assert counted.response_range.count == deleted.response_delete_range.deleted == 101_000


async def concurrent_lists(client: Client) -> None:
    stored = await client.fill(b"pods", 10, 20)
    method = client.channel.unary_stream("/etcdserverpb.KV/RangeStream", pb.RangeRequest.SerializeToString)

    async def has_all_keys() -> bool:
        pieces = b"".join([piece async for piece in method(pb.RangeRequest(**within(b"pods")), **client.options)])
        return all(kv.SerializeToString() in pieces for kv in stored)

    assert all(await asyncio.gather(*(has_all_keys() for _ in range(500))))


async def many_watches(client: Client) -> None:
    stream = await client.watch([{"key": b"watched/%d" % number} for number in range(4200)])
    await client.kv.Put(pb.PutRequest(key=b"watched/4199"), **client.options)
    assert (await stream.read()).watch_id == 4199
    stream.cancel()


async def many_lock_waiters(client: Client) -> None:
    """More calls wait than a leader blocks reads. Each acquires its lock when the holder's lease ends."""
    method = client.channel.unary_unary("/v3lockpb.Lock/Lock")
    holder, waiter, locks = 101, 102, 1100

    def lock_all(lease: int) -> asyncio.Future[list[bytes]]:
        # aetcd lacks this message. Its fields are the name and the lease.
        return asyncio.gather(*(method(b"\n\nlocks/%04d\x10%c" % (n, lease), **client.options) for n in range(locks)))

    for lease in (holder, waiter):
        await client.leases.LeaseGrant(pb.LeaseGrantRequest(ID=lease, TTL=900), **client.options)
    await lock_all(holder)
    waiting = lock_all(waiter)
    while not waiting.done() and (await client.read(**within(b"locks"), count_only=True)).count < 2 * locks:
        await asyncio.wait([waiting], timeout=0.1)
    assert not waiting.done(), waiting.exception()
    await client.leases.LeaseRevoke(pb.LeaseRevokeRequest(ID=holder), **client.options)
    await waiting


async def authorities(client: Client) -> None:
    address = client.address
    names = [f"#initially=[{address};{address}]", f"http://{address}", ",".join([address] * 12)]
    targets = [(f"ipv4:{address},{address}", [])] + [(address, [("grpc.default_authority", name)]) for name in names]
    for target, options in targets:
        async with grpc.aio.insecure_channel(target, OPTIONS + options) as channel:
            # Later calls refer to the first call's headers.
            for _ in range(3):
                await services.KVStub(channel).Put(pb.PutRequest(key=b"k", value=bytes(50_000)), **client.options)


async def main() -> None:
    client = Client(sys.argv[1].removeprefix("http://"))
    if user := os.environ.get("ETCD_USER"):
        await client.log_in(user, os.environ["ETCD_PASSWORD"])
    checks = [
        previous_values,
        large_transactions,
        large_changes,
        large_prefix,
        many_watches,
        authorities,
        concurrent_lists,
    ]
    is_quorate = "ETCD_IS_QUORATE" in os.environ
    # etcd can stall with so many calls for locks.
    if is_quorate:
        checks.append(many_lock_waiters)
    # One copy of this data is enough.
    if os.environ["ETCD_MEMBERS"] == "1":
        checks += [many_keys, too_many_previous_values] if is_quorate else [many_keys]
    for check in checks:
        await check(client)
        print(f"ok    {check.__name__}", flush=True)


if __name__ == "__main__":
    asyncio.run(main())
