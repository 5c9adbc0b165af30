"""Sends many requests at once on one thread, over connections that stay open."""

import asyncio
import time

LOST = (OSError, asyncio.IncompleteReadError, asyncio.TimeoutError)
"""Reasons for a missing response: the connection was refused or failed, or the time was over."""


class Nodes:
    """Connections to the nodes. Each carries one request at a time."""

    def __init__(self, addresses):
        self.addresses = addresses
        self.idle = [[] for _ in addresses]

    async def ask(self, node, method, path, body=b"", headers=(), timeout_s=1.0):
        """Returns status and body of a request, or one of the errors in `LOST`. The node gets the time limit too."""
        return await asyncio.wait_for(self._ask(node, method, path, body, headers, timeout_s), timeout_s)

    async def _ask(self, node, method, path, body, headers, timeout_s):
        reader, writer = (
            self.idle[node].pop() if self.idle[node] else await asyncio.open_connection(*self.addresses[node])
        )
        lines = [f"{method} {path} HTTP/1.1", "Host: localhost", f"Content-Length: {len(body)}"]
        lines += [f"Quorate-Timeout-Ms: {timeout_s * 1000:.0f}", *headers, "", ""]
        try:
            writer.write("\r\n".join(lines).encode() + body)
            head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
            length = int(head.split("content-length:")[1].split("\r\n")[0]) if "content-length:" in head else 0
            answer = int(head.split()[1]), await reader.readexactly(length)
        except BaseException:
            writer.close()
            raise
        self.idle[node].append((reader, writer))
        return answer

    def close(self):
        for _, writer in (connection for node in self.idle for connection in node):
            writer.close()


async def at_pace(every_s, until, begin):
    """Calls `begin(number)` at fixed intervals until `until`, whatever became of the earlier calls, then waits for
    all.
    """
    began, tasks = time.monotonic(), []
    while (due := began + len(tasks) * every_s) < until:
        await asyncio.sleep(max(0.0, due - time.monotonic()))
        tasks.append(asyncio.ensure_future(begin(len(tasks))))
    return await asyncio.gather(*tasks)
