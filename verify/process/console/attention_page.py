"""The page Attention after a real partition: held writes, differences, superseded writes and a lost write."""

import argparse
import random
from urllib.parse import quote

from playwright.sync_api import expect

import harness
from browser import HTML, open_console
from cluster import Cluster, wait_until
from fixture import with_users
from relays import Relays

KEYSPACES = {
    "early": {"ack": "leader"},
    "orders": {"on_partition": "degrade", "degrade_after_ms": 3000},
    "feed": {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"},
}
# For each action of the page: the rule of its provisional write, and the key's value after the action.
ACTIONS = {
    "Apply": ("hold", "minority"),
    "Refuse": ("hold", "majority"),
    "Undo": ("refuse", "minority"),
    "Acknowledge": ("refuse", "majority"),
}
WAIT_S = 60


def key_path(keyspace: str, name: str) -> str:
    return f"/v1/keyspaces/{keyspace}/keys/{quote(f'{name} {HTML}')}"


def partition(cluster: Cluster, relays: Relays) -> None:
    """Cuts off the leader of `early`, writes the same keys on both sides, and heals the cluster."""

    def put(node: int, path: str, side: str, status: int | None = None) -> None:
        def is_accepted() -> bool:
            response = cluster.http(None, "PUT", path, f"{side} {HTML}".encode(), node=node)
            return response.status == status if status else response.status < 300

        wait_until(f"node {node} accepts {path}", is_accepted, WAIT_S)

    put(0, key_path("early", "ready"), "majority")
    alone = cluster.admin("GET", "/v1/keyspaces/early/leaders")["leaders"][0]
    other = (alone + 1) % cluster.nodes
    relays.split([alone])
    put(alone, key_path("early", "lost"), "minority")
    put(alone, key_path("feed", "post"), "minority")
    put(other, key_path("feed", "post"), "majority")
    put(other, key_path("early", "lost"), "majority")
    put(alone, key_path("orders", "degraded"), "minority", 202)
    for action, (rule, _) in ACTIONS.items():
        put(other, key_path("orders", action), "majority")
        put(alone, f"{key_path('orders', action)}?reconcile={rule}", "minority", 202)
    relays.heal()

    def is_reconciled() -> bool:
        differences = cluster.ask_json(0, "/v1/keyspaces/orders/differences") or {}
        losses = (cluster.ask_json(0, "/v1/lost-writes") or {}).get("items", [])
        conflicts = (cluster.ask_json(0, "/v1/keyspaces/feed/conflicts") or {}).get("items")
        states = [loss.get("state") for loss in losses]
        return differences.get("total") == len(ACTIONS) and states == ["lost"] and bool(conflicts)

    wait_until("both sides are reconciled", is_reconciled, WAIT_S)


def attention(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    relays = Relays()
    with with_users(options.binary, scratch, nodes=3, enforced=False, relays=relays) as cluster:
        for name, contract in KEYSPACES.items():
            cluster.admin("PUT", f"/v1/keyspaces/{name}", contract)
        cluster.wait_ready()
        partition(cluster, relays)
        first = cluster.admin("GET", "/v1/keyspaces/orders/differences?limit=3")
        rest = cluster.admin("GET", f"/v1/keyspaces/orders/differences?limit=3&after={first['next']}")
        assert (len(first["differences"]), len(rest["differences"]), rest["next"]) == (3, 1, None)

        with open_console(options, cluster.endpoint()) as tab:
            page, dialog = tab.page, tab.page.get_by_role("dialog")
            cards, both = page.locator(".card"), [f"minority {HTML}", f"majority {HTML}"]

            tab.go("attention")
            loss = cards.filter(has_text=f"lost {HTML}")
            expect(loss.locator("pre")).to_have_text(both[1])
            tab.review("lost-writes")
            loss.get_by_role("button", name="Acknowledge").click()
            dialog.get_by_role("button", name="Acknowledge").click()
            expect(page.get_by_text("No lost writes")).to_be_visible()

            page.get_by_role("button", name="feed").click()
            expect(cards.filter(has_text=f"post {HTML}").locator("pre")).to_have_text(both)
            tab.review("superseded-writes")

            page.get_by_role("button", name="orders 2 held").click()
            expect(cards.filter(has_text=HTML)).to_have_count(len(ACTIONS))
            tab.review("differences")
            for action, (_, side) in ACTIONS.items():
                item = cards.filter(has=page.get_by_role("heading", name=f"{action} {HTML}"))
                expect(item.locator("pre")).to_have_text(both)
                item.get_by_role("button", name=action).click()
                expect(dialog.locator(".command")).to_contain_text(f"{action.lower()} p-")
                if action != "Acknowledge":
                    dialog.get_by_label("to confirm").fill(f"{action} {HTML}")
                dialog.get_by_role("button", name=action).click()
                expect(dialog).to_have_count(0)
                expect(item.get_by_role("button", name=action)).to_have_count(0)
                value = cluster.http(None, "GET", key_path("orders", action)).body.decode()
                assert value == f"{side} {HTML}", f"after {action}: {value}"

            # The same cluster serves to show that the page Streams continues without a majority.
            cluster.admin("PUT", "/v1/keyspaces/default/streams/events", {})
            cluster.admin("POST", "/v1/keyspaces/default/streams/events/records", HTML.encode())
            tab.go("streams", keyspace="default")
            expect(page.get_by_role("table", name="Records")).to_contain_text(HTML)
            tab.allow(503, 504)
            relays.split([0])
            expect(page.get_by_text("The node reaches no majority")).to_be_visible()
            expect(page.get_by_role("table", name="Records")).to_contain_text(HTML)
    return "each list shows both values, and each action has its effect"


PARTS: dict[str, harness.Part] = {"attention": attention}
