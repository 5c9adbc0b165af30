#!/usr/bin/env python3
"""Tests that clients keep the standby side's addresses through a switch and its outage, and so outlast a promotion.

usage: sides.py BINARY
"""

import argparse
import asyncio
import os
import shutil
import sys
from collections.abc import Sequence
from random import Random

sys.path.insert(1, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))

from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaError
from aiokafka.protocol.metadata import MetadataRequest_v1

import harness
from disaster_recovery.region_cluster import CHANGE_S, EAST, WEST, RegionCluster
from harness.cluster import wait_until
from harness.ports import KAFKA
from wire import Connection

TOPIC = "orders"
ALL = {*EAST, *WEST}
# Far below the five minutes after which the producer would refresh its brokers by itself.
WRITE_S = 60


class Producer:
    """A producer of aiokafka, which knows only the brokers of its last Metadata response."""

    def __init__(self, cluster: RegionCluster, runner: asyncio.Runner) -> None:
        async def start() -> AIOKafkaProducer:
            producer = AIOKafkaProducer(bootstrap_servers=cluster.address(0, KAFKA), request_timeout_ms=3_000)
            await producer.start()
            return producer

        self._run = runner.run
        self._producer = self._run(start())

    def refresh(self) -> None:
        async def refresh() -> bool:
            return bool(await self._producer.client.force_metadata_update())

        # The producer runs only during its calls. The first refresh can thus end one that an earlier call began.
        for which in ("pending", "next"):
            wait_until(f"the producer's {which} refresh", lambda: self._run(refresh()), WRITE_S)
        known = {broker.nodeId for broker in self._producer.client.cluster.brokers()}
        assert known == ALL, known

    def write(self, when: str) -> None:
        async def send() -> bool:
            try:
                await asyncio.wait_for(self._producer.send_and_wait(TOPIC, b"order"), 5)
            except KafkaError, TimeoutError:
                return False
            return True

        wait_until(f"the producer writes {when}", lambda: self._run(send()), WRITE_S)

    def close(self) -> None:
        self._run(self._producer.stop())


def brokers(cluster: RegionCluster, node: int, topics: list[str]) -> set[int]:
    with Connection(cluster.kafka_address(node)) as connection:
        return {broker[0] for broker in connection.ask(MetadataRequest_v1(topics)).brokers}


def switch(cluster: RegionCluster, producer: Producer, old: Sequence[int], new: Sequence[int]) -> None:
    """The producer's last refresh is during the switch."""
    cluster.wait_placed()
    cluster.wait_copied(old[0])
    # The hold keeps the switch under way.
    cluster.cli("placer", "hold")
    cluster.cli("standby", "switch", f"--to={new[0]}", "--timeout-ms=60000")
    wait_until("the switch has begun", lambda: cluster.standby(new[0]).get("switching"), CHANGE_S)
    for node in ALL:
        assert brokers(cluster, node, []) == ALL, node
    members = cluster.etcd(None, "cluster/member/list", {}, new[0]).json()["members"]
    assert {member["name"] for member in members if member.get("isLearner")} == {f"node-{node}" for node in old}
    producer.refresh()
    cluster.cli("placer", "release")
    cluster.wait_voters(new, CHANGE_S, data_nodes=old)
    cluster.wait_copied(new[0])


def promote(cluster: RegionCluster, producer: Producer) -> None:
    for node in WEST:
        cluster.kill(node)
    assert cluster.recover(EAST[0], WEST, "--accept-data-loss").returncode == 0
    cluster.wait_ready(EAST, CHANGE_S)
    producer.write("after the promotion")


def test(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with RegionCluster(options.binary, folder, lambda _one, _other: 0) as cluster, asyncio.Runner() as runner:
        cluster.cli("stream", "create", TOPIC)
        cluster.add_standby(WEST, EAST)
        producer = Producer(cluster, runner)
        producer.write("at first")
        switch(cluster, producer, EAST, WEST)
        promote(cluster, producer)

        for node in WEST:
            shutil.rmtree(cluster.data_dir(node))
        cluster.add_standby(WEST, EAST)
        switch(cluster, producer, EAST, WEST)
        for node in EAST:
            cluster.kill(node)
        # An admin client asks for this list before it calls all brokers.
        wait_until("silent brokers are omitted", lambda: brokers(cluster, WEST[0], []) == {*WEST}, CHANGE_S)
        assert brokers(cluster, WEST[0], [TOPIC]) == ALL
        producer.refresh()
        cluster.start(*EAST).wait_copied(WEST[0])
        promote(cluster, producer)
        producer.close()
    return "a producer wrote after two switches, an outage of the standby side and two promotions"


if __name__ == "__main__":
    harness.main("sides", __doc__, test)
