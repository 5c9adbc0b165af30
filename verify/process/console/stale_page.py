"""A page shows current data, or says since when it is stale: after faults of the browser's network and of nodes."""

import argparse
import re
from random import Random

from playwright.sync_api import Locator, Route, expect

import harness
from browser import Tab, console_of
from fixture import with_users
from harness import shapes
from harness.api_clients import key_path
from harness.cluster import Cluster
from harness.configuration import STEADY_LEADER
from harness.relays import Relays
from overview_page import SAFETY, TOLERANCE, answer, drawn, expect_healthy

STALE = re.compile(r"Not updated since [\d:]+")
WRITES = 100


def link(tab: Tab, one: int, other: int, state: str) -> Locator:
    return tab.page.get_by_label(f"Link {one}\N{EN DASH}{other}: {state}")


def offline(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with with_users(options.binary, scratch) as cluster, console_of(options, cluster, cluster.root) as tab:
        page, main = tab.page, tab.page.get_by_role("main")
        cluster.admin("PUT", key_path("colour"), b"crimson")
        tab.go("keys", keyspace="default", key="colour")
        expect(main).to_contain_text("crimson")
        with tab.expecting(offline=True):
            page.context.set_offline(True)
            expect(page.locator("#banner")).to_contain_text("does not respond")
            cluster.admin("PUT", key_path("colour"), b"indigo")
            page.context.set_offline(False)
            expect(main).to_contain_text("indigo")

        # Only this list's requests hang, so the node counts as present.
        tab.go("keyspaces")
        expect(main.get_by_role("row", name="default")).to_be_visible()
        held: list[Route] = []
        with page.route(f"{tab.url}/v1/keyspaces?*", lambda route: held.append(route)):
            expect(main.locator(".stale")).to_have_text(STALE)
            expect(main.get_by_role("row", name="default")).to_be_visible()
            expect(page.locator("#banner")).to_be_empty()
            tab.screenshot("stale")
            cluster.create_keyspace("later")
            held[0].continue_()
        expect(main.get_by_role("row", name="later")).to_be_visible()
        expect(main.locator(".stale")).to_have_count(0)

        # The browser has not loaded this page's module yet.
        with tab.expecting(offline=True), page.route(f"{tab.url}/**", lambda route: route.abort()):
            page.get_by_role("link", name="Top", exact=True).click()
            expect(page.locator("#banner")).to_contain_text("does not respond")
        expect(main).to_contain_text("Busiest keys")
    return "a key is read again after a break, a late list is dated, and a page that could not load opens later"


def cut_link(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    relays = Relays()
    with (
        Cluster(options.binary, scratch, shape=shapes.SMALL, relays=relays, settings=STEADY_LEADER) as cluster,
        console_of(options, cluster, node=0) as tab,
    ):
        tab.go("overview", lose="0")
        expect(link(tab, 1, 2, "round trip")).to_be_attached()
        prediction = tab.page.locator(".prediction")
        expect(prediction).to_contain_text("The remaining nodes serve default.")

        relays.links[1, 2].silent = relays.links[2, 1].silent = True
        expect(link(tab, 1, 2, "silent")).to_be_attached()
        expect(link(tab, 0, 1, "round trip")).to_be_attached()
        expect(answer(tab, TOLERANCE)).to_have_text("No node")
        expect(prediction).to_contain_text("Requests fail without a majority in default.")
        expect(prediction).to_contain_text("The prediction includes the silent link 1\N{EN DASH}2.")
        tab.review("overview-cut-link")

        relays.heal()
        expect(link(tab, 1, 2, "round trip")).to_be_attached()
        expect(prediction).to_contain_text("The remaining nodes serve default.")
        expect_healthy(tab, 3)
    return "a cut link between two other nodes is drawn, and the open prediction follows it"


def killed_leader(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with Cluster(options.binary, scratch, shape=shapes.SMALL, settings=STEADY_LEADER) as cluster:
        for name in "abc":
            cluster.create_keyspace(name)
        for number in range(WRITES):
            cluster.admin("PUT", key_path(f"k{number}"), b"1")
        cluster.wait_same_hash()
        leader = cluster.wait_leader()
        with console_of(options, cluster, node=(leader + 1) % 3) as tab:
            tab.go("overview")
            tolerance = tab.page.locator(".answer", has_text=TOLERANCE)
            expect(tolerance).to_contain_text("to 4 keyspaces and the cluster's metadata.")

            tab.allow(503, 504)
            cluster.kill(leader)
            expect(drawn(tab, leader)).to_contain_text("silent")
            expect(answer(tab, SAFETY)).to_have_text("Yes, with fewer copies")
            tab.go("keyspaces", keyspace="default")
            row = tab.page.get_by_role("table", name="Replicas").get_by_role("row", name=f"node {leader} silent")
            # The node lacks only the entries of the election, and none of the writes.
            expect(row.get_by_role("cell").nth(2)).to_have_text(re.compile(r"^\d$"))
            health = cluster.admin("GET", "/v1/cluster", node=(leader + 1) % 3)["health"]
            assert health["keyspaces"][0]["problems"][0]["message"].startswith("the cluster's metadata: "), health
    return "a killed leader does not lack the whole log, and the metadata counts as no keyspace"


PARTS: dict[str, harness.Part] = {"offline": offline}
SHAPELESS_PARTS: dict[str, harness.Part] = {part.__name__: part for part in (cut_link, killed_leader)}
