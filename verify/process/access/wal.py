"""Reads the write-ahead log of a stopped node (core/storage/LOG.md and core/keyspace/FORMAT.md)."""

import struct
from collections.abc import Iterator
from pathlib import Path

SEGMENT_HEADER_BYTES = 4096
FRAME, WRITE, ENTRY = struct.Struct("<4sI8x"), struct.Struct("<BB2xIQ"), struct.Struct("<8xI")
RESET, ENTRIES, HARD_STATE = 1, 2, 4
# The beginnings of a record of the shard's clock (kind 43), and of a command with conditions (kind 32).
CLOCK, WITH_CONDITIONS = b"\x01\x2b", b"\x01\x20\x0a"
# The streams' `Tick` and `Expire` (kind 58), and the start of the tracking of evicted idempotency keys (kind 57).
TIMER_COMMANDS = (b"\x01\x3a\x00\x00", b"\x01\x3a\x00\x16", b"\x01\x39\x08\x00")
# The beginning of `StoreStarts`, which the regular comparison of a spread stream's shards writes.
STORE_STARTS = b"\x01\x3a\x00\x1d"


def frames(segment: bytes) -> Iterator[bytes]:
    at = SEGMENT_HEADER_BYTES
    while segment[at : at + 4] == b"QFRM":
        _, length = FRAME.unpack_from(segment, at)
        at += FRAME.size
        yield segment[at : at + length]
        at += length + -length % 8


def entries(data_dir: Path) -> dict[tuple[int, int], bytes]:
    """The data of all entries, by group and index."""
    found = {}
    for path in sorted(data_dir.glob("wal-*.log")):
        _head, *payloads = frames(path.read_bytes())
        for payload in payloads:
            at = 0
            while at < len(payload):
                _, flags, count, group = WRITE.unpack_from(payload, at)
                at += WRITE.size + (16 if flags & RESET else 0)
                if flags & ENTRIES:
                    (first,) = struct.unpack_from("<Q", payload, at)
                    at += 16
                    for index in range(first, first + count):
                        (length,) = ENTRY.unpack_from(payload, at)
                        at += ENTRY.size + length
                        found[group, index] = payload[at - length : at]
                at += 24 if flags & HARD_STATE else 0
    return found


def is_of_timer(entry: bytes) -> bool:
    """Whether a leader writes this entry without a request, while its leases and its history are younger than 1 h."""
    wrapped = (WITH_CONDITIONS + bytes([len(command)]) + command for command in TIMER_COMMANDS)
    stores_starts = entry.startswith(WITH_CONDITIONS) and entry.startswith(STORE_STARTS, len(WITH_CONDITIONS) + 1)
    return not entry or stores_starts or entry.startswith((CLOCK, *wrapped))
