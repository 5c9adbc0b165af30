"""A `quorate dev` cluster of real processes, with its events, its HTTP API and functions to kill nodes.

Ends only processes that it started, by pid. Waits for conditions with a deadline, never for a fixed time.
"""

import http.client
import json
import os
import queue
import signal
import socket
import subprocess
import threading
import time
import urllib.parse

# Base ports of tests are from 12000 to 32000, less the largest offset of a port.
FIRST_PORT, PORTS = 12000, 19968


def free_base(count=3):
    """Returns a base port such that base..base+count (HTTP), base+100.. (peers), base+200.. (the etcd API),
    base+300.. (Redis), base+350.. (Redis Cluster) and base+400.. (Kafka) are free.

    Simultaneous tests do not collide: each process begins in its own block of 64 ports and uses up to 4 of them for
    HTTP. The other ports of the block are for the peers and APIs of other blocks. All are below the ports that the
    system gives to outgoing connections (32768 and up on Linux), so no connection can take a port before its node
    binds it.
    """
    first = os.getpid() * 64 % PORTS
    for step in range(0, PORTS, 448):
        base = FIRST_PORT + (first + step) % PORTS
        try:
            held = []
            for port in [base + offset + node for offset in (0, 100, 200, 300, 350, 400) for node in range(count)]:
                sock = socket.socket()
                held.append(sock)
                sock.bind(("127.0.0.1", port))
            return base
        except OSError:
            continue
        finally:
            for sock in held:
                sock.close()
    raise RuntimeError("no free ports")


class Timeout(Exception):
    """A condition did not become true in time."""


def wait_until(what, condition, seconds=30.0, every=0.02):
    """Polls until `condition()` is truthy, and returns its value."""
    deadline = time.monotonic() + seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise Timeout(f"{what}: not within {seconds} s")
        time.sleep(every)


class Cluster:
    """`quorate dev` as a child process."""

    def __init__(self, binary, data_dir, nodes=3, base=None, restart=True, more=()):
        self.binary, self.data_dir, self.nodes, self.more = binary, data_dir, nodes, more
        self.base = base or free_base(nodes)
        self.restart = restart
        self.process = None
        self.pids = {}
        self.events = []
        self._queue = queue.Queue()

    def start(self, wait_ready=True):
        command = [self.binary, "dev", "--json", "--nodes", str(self.nodes)]
        command += ["--data-dir", self.data_dir, "--http-port", str(self.base)]
        command += [*([] if self.restart else ["--no-restart"]), *self.more]
        self.process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, stdin=subprocess.DEVNULL
        )
        self.stderr = []
        threading.Thread(target=self._read_events, args=(self.process.stdout,), daemon=True).start()
        threading.Thread(target=self._read_errors, args=(self.process.stderr,), daemon=True).start()
        if wait_ready:
            self.wait_ready(range(self.nodes))
            wait_until("the pids of all nodes", lambda: len(self.pids) == self.nodes)
        return self

    def _read_events(self, stream):
        for line in stream:
            event = json.loads(line)
            self.events.append(event)
            if event.get("event") == "ready":
                self.pids[event["node"]] = event["pid"]

    def _read_errors(self, stream):
        for line in stream:
            self.stderr.append(line)

    def wait_ready(self, nodes, seconds=60):
        wait_until("nodes ready", lambda: all(self.is_ready(node) for node in nodes), seconds)
        wait_until("a leader", self.leader, seconds)

    def is_ready(self, node):
        try:
            return self.http(node, "GET", "/readyz", timeout=2)[0] == 200
        except OSError:
            return False

    def http(self, node, method, path, body=None, headers=None, timeout=10):
        """Sends a request. Returns (status, headers, body)."""
        connection = http.client.HTTPConnection("127.0.0.1", self.base + node, timeout=timeout)
        try:
            connection.request(method, path, body=body, headers=headers or {})
            answer = connection.getresponse()
            return answer.status, dict(answer.getheaders()), answer.read()
        except http.client.HTTPException as error:
            raise ConnectionError(str(error)) from error
        finally:
            connection.close()

    def put(self, node, key, value, timeout_ms=5000, headers=None):
        headers = {"Quorate-Timeout-Ms": str(timeout_ms), **(headers or {})}
        return self.http(node, "PUT", self.path(key), value, headers, timeout=timeout_ms / 1000 + 5)

    def get(self, node, key, timeout_ms=5000):
        headers = {"Quorate-Timeout-Ms": str(timeout_ms)}
        return self.http(node, "GET", self.path(key), None, headers, timeout=timeout_ms / 1000 + 5)

    @staticmethod
    def path(key):
        return "/v1/keyspaces/default/keys/" + urllib.parse.quote(key, safe="")

    def status(self, node):
        """Returns a node's own status; None while the node is down or starting."""
        try:
            status, _, body = self.http(node, "GET", "/v1/status", timeout=2)
        except OSError:
            return None
        return json.loads(body) if status == 200 else None

    def leader(self):
        """Returns the leader: the node that claims it in the highest term, or None."""
        leaders = [(s["term"], s["node"]) for n in range(self.nodes) if (s := self.status(n)) and s["role"] == "leader"]
        return str(max(leaders)[1]) if leaders else None

    def leader_node(self, seconds=30):
        return int(wait_until("a leader", self.leader, seconds))

    def kill(self, node):
        """Kills a node with SIGKILL, and waits until the process has exited."""
        # A restarted node can serve before the event with its new pid is read.
        wait_until(f"the pid of node {node}", lambda: alive(self.pids[node]), 10)
        pid = self.pids[node]
        os.kill(pid, signal.SIGKILL)
        wait_until(f"node {node} has exited", lambda: self.pids.get(node) != pid or not alive(pid), 10)
        return pid

    def cli(self, *arguments, check=True, timeout=600):
        endpoints = ",".join(f"http://127.0.0.1:{self.base + node}" for node in range(self.nodes))
        environment = {**os.environ, "QUORATE_ENDPOINTS": endpoints}
        ran = subprocess.run(
            [self.binary, *arguments], capture_output=True, text=True, env=environment, timeout=timeout
        )
        if check and ran.returncode != 0:
            raise AssertionError(f"{arguments}: exit {ran.returncode}\n{ran.stdout}\n{ran.stderr}")
        return ran

    def stop(self):
        """Stops the cluster with Ctrl-C. Returns the exit status."""
        if self.process and self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
            try:
                self.process.wait(20)
            except subprocess.TimeoutExpired:
                self.process.kill()
                raise AssertionError("quorate dev did not stop within 20 s of Ctrl-C") from None
        return self.process.returncode if self.process else None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()


def cpu_seconds(pids):
    """Returns the CPU time that the processes have used, with that of the kernel."""
    ticks = 0
    for pid in pids:
        with open(f"/proc/{pid}/stat", encoding="ascii") as stat:
            ticks += sum(map(int, stat.read().rsplit(")", 1)[1].split()[11:13]))
    return ticks / os.sysconf("SC_CLK_TCK")


def alive(pid):
    """Returns whether the process is running (a zombie is not)."""
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii", errors="replace") as stat:
            return stat.read().rsplit(")", 1)[1].split()[0] != "Z"
    except OSError:
        return False
