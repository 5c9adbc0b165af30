"""Loads at full speed for `profiles.py` and `train.py`, from `wrk`, `quorate bench` and `redis-benchmark`.

Each load takes a cluster, a number of clients and its seconds. It returns the nodes' CPU µs for one operation.
"""

import functools
import json
import re
import subprocess
import tempfile
import time
from collections.abc import Callable

from harness.api_clients import key_path
from harness.cluster import Cluster, cpu_seconds
from harness.ports import REDIS

KEYS, VALUE_BYTES = 10_000, 256
# The load of benches/vs-redis.
REDIS_KEYS, REDIS_VALUE_BYTES, REDIS_CLIENTS = 100_000, 64, 50
# The requests are encoded before the measurement. Arguments: method, keys, value, seed.
WRK_SCRIPT = """
local requests = {}
function init(args)
  math.randomseed(tonumber(args[4]))
  for key = 1, tonumber(args[2]) do
    local path = "/v1/keyspaces/default/keys/http/" .. key
    requests[key] = wrk.format(args[1], path, nil, args[1] == "PUT" and args[3] or nil)
  end
end
function request() return requests[math.random(#requests)] end
"""
# Adds an idempotency key to each request, as the clients do.
WRK_SCRIPT_WITH_KEYS = (
    WRK_SCRIPT
    + """
function request()
  local key = string.format("~auto:%011x%020x", os.time() * 1000, math.random(2^48))
  return (requests[math.random(#requests)]:gsub("\\r\\n", "\\r\\nIdempotency-Key: " .. key .. "\\r\\n", 1))
end
"""
)


def output(*command: object) -> str:
    return subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, text=True, check=True).stdout


def cpu_us(cluster: Cluster) -> float:
    return cpu_seconds(cluster.pids.values()) * 1e6


@functools.cache
def fill(cluster: Cluster) -> None:
    """Writes the keys of the HTTP workloads, once for each cluster."""
    puts = [{"method": "PUT", "path": key_path(f"http/{key + 1}"), "text": "x" * VALUE_BYTES} for key in range(KEYS)]
    for first in range(0, KEYS, 100):
        batch = json.dumps({"requests": puts[first : first + 100]})
        status, _, body = cluster.ask(0, "POST", "/v1/batch", batch)
        assert status == 200, body


def wrk(method: str, source: str, cluster: Cluster, clients: int, seconds: int) -> int:
    """Returns the number of successful requests."""
    nodes, drivers = min(cluster.nodes, clients), []
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(source)
        script.flush()
        for node in range(nodes):
            command = ["wrk", "-t1", f"-c{clients // nodes}", f"-d{seconds}", "-s", script.name, cluster.endpoint(node)]
            command += [method, str(KEYS), "x" * VALUE_BYTES, str(node)]
            drivers.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        reports = "".join(driver.communicate()[0] for driver in drivers)
    answered, failed = re.findall(r"(\d+) requests in", reports), re.findall(r"3xx responses: (\d+)", reports)
    return sum(map(int, answered)) - sum(map(int, failed))


def http(method: str, source: str, cluster: Cluster, clients: int, seconds: int) -> float:
    fill(cluster)
    before, done = cpu_us(cluster), wrk(method, source, cluster, clients, seconds)
    return (cpu_us(cluster) - before) / done


def etcd(workload: str, cluster: Cluster, clients: int, seconds: int) -> float:
    endpoints, pids = ",".join(cluster.etcd_endpoints()), ",".join(map(str, cluster.pids.values()))
    target = ["--target", "etcd", "--endpoints", endpoints, "--server-pid", pids]
    load = ["--workload", workload, "--clients", clients, "--seconds", seconds, "--warm-up", 0, "--keys", KEYS]
    [result] = json.loads(output(cluster.binary, "bench", "--json", *target, *load))["results"]
    return float(result["servers"]["cpu_seconds_per_million"])


def redis(command: str, pipeline: int, cluster: Cluster, _clients: int, seconds: int) -> float:
    port, requests = cluster.port(cluster.wait_leader(), REDIS), REDIS_CLIENTS * (100 + 20 * pipeline)
    load = ["-t", command, "-r", REDIS_KEYS, "-d", REDIS_VALUE_BYTES, "-c", REDIS_CLIENTS, "-P", pipeline]
    before, done, until = cpu_us(cluster), 0, time.monotonic() + seconds
    while time.monotonic() < until:
        output("redis-benchmark", "-p", port, "-q", "-n", requests, *load)
        done += requests
    return (cpu_us(cluster) - before) / done


WORKLOADS: dict[str, Callable[[Cluster, int, int], float]] = {
    **{f"http-{method.lower()}": functools.partial(http, method, WRK_SCRIPT) for method in ("GET", "PUT")},
    "http-put-once": functools.partial(http, "PUT", WRK_SCRIPT_WITH_KEYS),
    **{
        f"etcd-{name}": functools.partial(etcd, name)
        for name in ("range", "serializable-range", "put", "txn", "watch", "lease-keep-alive")
    },
    **{
        f"redis-{command}-{pipeline}": functools.partial(redis, command, pipeline)
        for command in ("set", "incr")
        for pipeline in (1, 16)
    },
}
