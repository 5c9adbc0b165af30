"""redis-py's cluster client, with one address. After a line of input, the node at that address is dead.

with_python.py URL NODES
"""

import sys

from redis.cluster import RedisCluster

KEYS = {f"py:{number}": str(number) for number in range(40)}


def exercise(client: RedisCluster) -> None:
    client.flushdb()
    client.mset_nonatomic(KEYS)
    assert client.mget_nonatomic(list(KEYS)) == list(KEYS.values())
    assert set(client.scan_iter(count=3)) == set(KEYS)
    assert client.dbsize(target_nodes=client.PRIMARIES) == len(KEYS)
    assert client.pipeline(transaction=True).incr("{py}a").rpush("{py}b", "x").execute() == [1, 1]
    assert client.lmpop(1, "{py}b", direction="LEFT") == ["{py}b", ["x"]]
    with client.lock("py:lock", timeout=60):
        assert client.eval("return redis.call('get', KEYS[1])", 1, "py:7") == "7"
    assert len(client.cluster_shards()) == len(client.cluster_nodes()) == int(sys.argv[2])
    assert client.publish("unheard", "hello") == 0
    with client.pubsub() as subscriber:
        subscriber.ssubscribe("orders")
        node = client.get_node_from_key("orders")
        assert subscriber.get_sharded_message(timeout=20, target_node=node)["type"] == "ssubscribe"
        assert client.spublish("orders", "hello") >= 1
        assert subscriber.get_sharded_message(timeout=20, target_node=node)["data"] == "hello"


clients = [RedisCluster.from_url(sys.argv[1], protocol=version, decode_responses=True) for version in (2, 3)]
for each in clients:
    exercise(each)
print("ready", flush=True)
input()
for each in clients:
    assert {key: each.get(key) for key in KEYS} == KEYS
