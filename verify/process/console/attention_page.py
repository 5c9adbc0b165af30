"""The page Attention after a real partition: held writes, differences, superseded writes and a lost write."""

import argparse
import json
import random
from urllib.parse import quote

from playwright.sync_api import Locator, Route, expect

import harness
from browser import FULL_NODE, HTML, Tab, console_of
from fixture import with_users
from harness.api_clients import HttpResponse
from harness.cluster import Cluster, wait_until
from harness.relays import Relays
from keys_page import press, write

KEYSPACES: dict[str, dict[str, object]] = {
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
# Held writes whose keys or outcomes change during the review.
OVERTAKEN = ["Newer", "Raced", "Late"]
BOTH = [f"minority {HTML}", f"majority {HTML}"]
WAIT_S = 60


def key_path(keyspace: str, name: str) -> str:
    return f"/v1/keyspaces/{keyspace}/keys/{quote(f'{name} {HTML}')}"


def partition(cluster: Cluster, relays: Relays, created: list[str]) -> None:
    """Cuts off a leader of `early`, writes the same keys on both sides, and heals the cluster."""

    def put(node: int, path: str, side: str, status: int | None = None) -> HttpResponse:
        def accepted() -> HttpResponse | None:
            response = cluster.http(cluster.root, "PUT", path, f"{side} {HTML}".encode(), node=node)
            is_accepted = response.status == status if status else response.status < 300
            return response if is_accepted else None

        return wait_until(f"node {node} accepts {path}", accepted, WAIT_S)

    # A shard's first write with `ack = leader` waits for the majority, so it must precede the cut.
    lost = key_path("early", "lost")
    alone = json.loads(put(0, lost, "earlier").headers["quorate-receipt"])["served_by"]
    other = (alone + 1) % cluster.nodes
    relays.split([alone])
    put(alone, lost, "minority")
    if "feed" in created:
        put(alone, key_path("feed", "post"), "minority")
        put(other, key_path("feed", "post"), "majority")
    put(other, lost, "majority")
    if "orders" in created:
        put(alone, key_path("orders", "degraded"), "minority", 202)
        rules = {action: rule for action, (rule, _) in ACTIONS.items()} | dict.fromkeys(OVERTAKEN, "hold")
        for name, rule in rules.items():
            put(other, key_path("orders", name), "majority")
            put(alone, f"{key_path('orders', name)}?reconcile={rule}", "minority", 202)
    relays.heal()

    def is_reconciled() -> bool:
        differences = cluster.ask_json(FULL_NODE, "/v1/keyspaces/orders/differences") or {}
        losses = (cluster.ask_json(FULL_NODE, "/v1/lost-writes") or {}).get("items", [])
        conflicts = (cluster.ask_json(FULL_NODE, "/v1/keyspaces/feed/conflicts") or {}).get("items")
        states = [loss.get("state") for loss in losses]
        is_listed = differences.get("total") == len(ACTIONS) + len(OVERTAKEN)
        is_done = {"early": states == ["lost"], "orders": is_listed, "feed": conflicts}
        return all(is_done[name] for name in created)

    wait_until("both sides are reconciled", is_reconciled, WAIT_S)


def lost_write(tab: Tab) -> None:
    page, dialog, cards = tab.page, tab.page.get_by_role("dialog"), tab.page.locator(".card")
    loss = cards.filter(has_text=f"lost {HTML}")
    expect(loss.locator("pre")).to_have_text(BOTH[1])
    tab.review("lost-writes")
    loss.get_by_role("button", name="Acknowledge").click()
    dialog.get_by_role("button", name="Acknowledge").click()
    expect(page.get_by_text("No lost writes")).to_be_visible()


def superseded_write(tab: Tab) -> None:
    page, cards = tab.page, tab.page.locator(".card")
    page.get_by_role("button", name="feed").click()
    expect(cards.filter(has_text=f"post {HTML}").locator("pre")).to_have_text(BOTH)
    tab.review("superseded-writes")


def resolve_differences(tab: Tab, cluster: Cluster) -> None:
    first = cluster.admin("GET", "/v1/keyspaces/orders/differences?limit=4")
    rest = cluster.admin("GET", f"/v1/keyspaces/orders/differences?limit=4&after={first['next']}")
    assert (len(first["differences"]), len(rest["differences"]), rest["next"]) == (4, 3, None)

    page, dialog, cards = tab.page, tab.page.get_by_role("dialog"), tab.page.locator(".card")
    page.get_by_role("button", name="orders 5 held").click()
    expect(cards.filter(has_text=HTML)).to_have_count(len(ACTIONS) + len(OVERTAKEN))
    tab.review("differences")
    for action, (_, side) in ACTIONS.items():
        item = cards.filter(has=page.get_by_role("heading", name=f"{action} {HTML}"))
        expect(item.locator("pre")).to_have_text(BOTH)
        item.get_by_role("button", name=action).click()
        expect(dialog.locator(".command")).to_contain_text(f"{action.lower()} p-")
        if action != "Acknowledge":
            dialog.get_by_label("to confirm").fill(f"{action} {HTML}")
        dialog.get_by_role("button", name=action).click()
        expect(dialog).to_have_count(0)
        expect(item.get_by_role("button", name=action)).to_have_count(0)
        stored = cluster.http(cluster.root, "GET", key_path("orders", action)).body.decode()
        assert stored == f"{side} {HTML}", f"after {action}: {stored}"


def overtaken_writes(tab: Tab, cluster: Cluster) -> None:
    """Apply replaces no value that it has not shown, and Acknowledge all removes no later difference."""
    page, dialog = tab.page, tab.page.get_by_role("dialog")

    def card(name: str) -> Locator:
        return page.locator(".card").filter(has=page.get_by_role("heading", name=f"{name} {HTML}"))

    def put(name: str, value: str) -> None:
        cluster.admin("PUT", key_path("orders", name), value.encode())

    def stored(name: str) -> str:
        return cluster.http(cluster.root, "GET", key_path("orders", name)).body.decode()

    def begin(name: str, action: str) -> Locator:
        card(name).get_by_role("button", name=action).click()
        dialog.get_by_label("to confirm").fill(f"{name} {HTML}")
        return dialog.get_by_role("button", name=action)

    put("Newer", "newer")
    expect(card("Newer").locator("pre")).to_have_text([*BOTH, "newer"])
    tab.review("held-overtaken")
    submit = begin("Newer", "Apply")
    expect(dialog.locator("pre")).to_have_text("newer")
    put("Newer", "newest")
    with tab.expecting(412):
        submit.click()
        expect(dialog).to_contain_text("the write is still held")
    expect(dialog.locator("pre")).to_have_text("newest")
    assert stored("Newer") == "newest"
    tab.review("apply-overtaken")
    tab.lose_response(submit, "POST")
    submit.click()
    expect(dialog).to_have_count(0)
    assert stored("Newer") == BOTH[0]

    def overtake(route: Route) -> None:
        put("Raced", "raced")
        route.fallback()

    submit = begin("Raced", "Apply")
    with tab.expecting(412), page.route("**/decision", overtake):
        submit.click()
        expect(dialog).to_contain_text("the write is still held")
    assert stored("Raced") == "raced"
    submit.click()
    expect(dialog).to_have_count(0)
    expect(card("Raced").locator("pre")).to_have_text([BOTH[0], "raced"])
    submit = begin("Raced", "Undo")
    tab.lose_response(submit, "POST")
    submit.click()
    expect(dialog).to_have_count(0)
    assert stored("Raced") == "raced"

    expect(card("Raced")).to_have_count(0)
    page.get_by_role("button", name="Acknowledge all").click()
    dialog.get_by_label("to confirm").fill("orders")
    url = "/v1/keyspaces/orders"
    (late,) = [
        one["id"] for one in cluster.admin("GET", f"{url}/differences")["differences"] if one["outcome"] == "held"
    ]
    cluster.admin("POST", f"{url}/provisional/{late}/decision", {"decision": "apply"})
    dialog.get_by_role("button", name="Acknowledge all").click()
    expect(dialog).to_have_count(0)
    assert [one["id"] for one in cluster.admin("GET", f"{url}/differences")["differences"]] == [late]


def cut_off_edit(tab: Tab) -> None:
    """A node that reaches no other replica of a leaderless keyspace checks a write against its own copy."""
    form = tab.page.get_by_role("dialog")
    tab.go("keys", keyspace="feed", key=f"post {HTML}")
    press(tab, "New key")
    form.get_by_role("textbox", name="Key", exact=True).fill(f"post {HTML}")
    press(tab, "Write")
    expect(form).to_contain_text("The key already exists")
    press(tab, "Cancel")
    write(tab, "Edit", Value="edited")
    expect(tab.page.locator(".value")).to_contain_text("edited")


def attention(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    relays = Relays()
    with with_users(options.binary, scratch, nodes=3, enforced=False, relays=relays) as cluster:
        created = []
        for name, contract in KEYSPACES.items():
            with harness.check(name):
                cluster.create_keyspace(name, contract)
                created.append(name)
        cluster.wait_ready().wait_placed()
        partition(cluster, relays, created)

        with console_of(options, cluster, node=FULL_NODE) as tab:
            page = tab.page
            tab.go("attention")
            lost_write(tab)
            if "feed" in created:
                superseded_write(tab)
            if "orders" in created:
                resolve_differences(tab, cluster)
                overtaken_writes(tab, cluster)

            # The same cluster serves to show that the page Streams continues without a majority.
            cluster.admin("PUT", "/v1/keyspaces/default/streams/events", {})
            cluster.admin("POST", "/v1/keyspaces/default/streams/events/records", HTML.encode())
            tab.go("streams", keyspace="default")
            expect(page.get_by_role("table", name="Records")).to_contain_text(HTML)
            tab.allow(503, 504)
            relays.split([FULL_NODE])
            expect(page.get_by_text("The node reaches no majority")).to_be_visible()
            expect(page.get_by_role("table", name="Records")).to_contain_text(HTML)
            if "feed" in created:
                cut_off_edit(tab)
    return "each list shows both values, and each action has its effect"


PARTS: dict[str, harness.Part] = {"attention": attention}
