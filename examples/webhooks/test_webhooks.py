"""The shop's tests, as a user of the client writes them: a real node, a stand-in for the subscribers, and no sleep."""

from collections.abc import Iterable

import httpx
import pytest
from quorate import Keyspace
from quorate.testing import Server

from webhooks import Sender, Shop

pytest_plugins = ["quorate.pytest_plugin"]

URLS = ["http://warehouse.invalid/", "http://accounting.invalid/"]


class Subscribers:
    """Responds with these statuses, and then with 204."""

    def __init__(self, shop: Shop, server: Server, statuses: Iterable[int] = ()) -> None:
        self.calls: list[httpx.Request] = []
        self._server = server
        self._statuses, self._sender = iter(statuses), Sender(shop, httpx.MockTransport(self._respond))

    def _respond(self, request: httpx.Request) -> httpx.Response:
        self.calls.append(request)
        return httpx.Response(next(self._statuses, 204))

    def get_webhooks(self) -> list[BaseException]:
        """Runs the shop's worker until it is idle, and returns its failures."""
        return self._server.run_until_idle((self._sender.worker(), self._sender.send))


@pytest.fixture
def shop(quorate_keyspace: Keyspace) -> Shop:
    created = Shop(quorate_keyspace, "shop")
    created.create(backoff_ms=3_600_000, attempts_max=3, dead_letter=quorate_keyspace.stream("failed").create().name)
    return created


def test_an_order_that_is_placed_twice_has_each_webhook_once(shop: Shop, quorate_server: Server) -> None:
    subscribers = Subscribers(shop, quorate_server)
    shop.place("17", URLS)
    shop.place("17", URLS)
    assert subscribers.get_webhooks() == []
    assert sorted(str(call.url) for call in subscribers.calls) == sorted(URLS)
    assert shop.keyspace.get("shop/sent/17").text == "2"


def test_a_failed_call_is_repeated_after_its_backoff_under_the_same_key(shop: Shop, quorate_server: Server) -> None:
    subscribers = Subscribers(shop, quorate_server, [503])
    shop.place("17", URLS[:1])
    assert [type(failure) for failure in subscribers.get_webhooks()] == [httpx.HTTPStatusError]
    assert not shop.keyspace.get("shop/sent/17").exists

    assert quorate_server.skip_waits(shop.keyspace) == 1
    assert subscribers.get_webhooks() == []
    first, second = (call.headers["Idempotency-Key"] for call in subscribers.calls)
    assert (first, shop.keyspace.get("shop/sent/17").text) == (second, "1")


def test_a_webhook_that_always_fails_is_dead_after_its_attempts(shop: Shop, quorate_server: Server) -> None:
    subscribers = Subscribers(shop, quorate_server, [503] * 10)
    shop.place("17", URLS[:1])
    while subscribers.get_webhooks():
        quorate_server.skip_waits(shop.keyspace)
    assert (len(subscribers.calls), shop.senders.queues().queues[0].dead) == (3, 1)
