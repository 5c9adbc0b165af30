"""The Overview, while nodes die, are cut off, join and leave under the open page."""

import argparse
import re
import subprocess
from pathlib import Path
from random import Random

from playwright.sync_api import Locator, expect

import harness
from browser import FULL_NODE, Tab, console_of, open_console
from fixture import with_users
from harness import shapes
from harness.cluster import Cluster
from harness.dev_process import DevProcess
from harness.lab_process import WAIT_S, Lab
from harness.relays import Relays

SAFETY, TOLERANCE = "Is my data safe now?", "What can still fail?"
GREEN_PARTS = """[...document.querySelectorAll('main *')].filter((element) => {
  const [own, page] = [element, document.body].map((one) => getComputedStyle(one));
  return own.getPropertyValue('--tone') === page.getPropertyValue('--ok');
}).length"""


def answer(tab: Tab, question: str) -> Locator:
    return tab.page.locator(".answer", has_text=question).locator("strong")


def drawn(tab: Tab, node: int) -> Locator:
    return tab.page.locator(f".drawing [data-node='{node}']")


def in_lane(tab: Tab, node: int, selector: str) -> Locator:
    return tab.page.locator(f".timeline [data-lane='{node}'] {selector}").first


def expect_healthy(tab: Tab, nodes: int) -> None:
    expect(tab.page.locator(".drawing [data-node]")).to_have_count(nodes)
    expect(answer(tab, SAFETY)).to_have_text("Yes")
    expect(answer(tab, TOLERANCE)).to_have_text("1 node")


def overview(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with (
        Cluster(options.binary, scratch) as cluster,
        console_of(options, cluster) as tab,
    ):
        tab.go("overview")
        expect_healthy(tab, cluster.nodes)
        tab.review("overview")

        tab.press_until(drawn(tab, 1))
        tab.page.keyboard.press("Enter")
        drawn(tab, 2).click()
        prediction = tab.page.locator(".prediction")
        expect(prediction).to_contain_text("NO_QUORUM")
        expect(prediction).to_contain_text("--lose 1,2")
        tab.review("overview-prediction")
        tab.page.get_by_role("button", name="Clear").click()

        cluster.kill(2)
        expect(drawn(tab, 2)).to_contain_text("silent")
        expect(answer(tab, SAFETY)).to_have_text("Yes, with fewer copies")
        expect(answer(tab, TOLERANCE)).to_have_text("No node")
        *others, last = map(str, cluster.running())
        warning = re.compile(rf"Nodes {', '.join(others)} and {last} have not heard from node 2 for [\d.]+ m?s\.")
        expect(tab.page.locator(".findings li", has_text="node 2")).to_have_text([warning])
        expect(answer(tab, "What needs me?")).to_have_text("Node 2")
        expect(in_lane(tab, 2, "[data-bar='silent']")).to_be_visible()
        expect(tab.page.locator(".timeline")).to_contain_text("The events of node 2 are missing")
        tab.review("overview-node-down")
        tab.go("keyspaces", keyspace="default")
        expect(tab.page.locator(".stat", has_text="May fail now")).to_contain_text("0 of 3")
        expect(tab.page.get_by_role("table", name="Replicas")).to_contain_text("node 2 silent")
        tab.go("overview")
        expect(drawn(tab, 2)).to_contain_text("silent")

        with tab.expecting(503, offline=True):
            cluster.kill(cluster.entry_node)
            expect(tab.page.locator("#banner")).to_contain_text(re.compile("does not respond.* ago"))
            expect(drawn(tab, 1)).to_be_visible()
            tab.screenshot("overview-lost")
            # The page would keep trying after this block.
            tab.page.goto("about:blank")
    return "the page predicts a loss, shows a dead node, and says when its own node is gone"


def cut_off(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with Lab(options.binary, scratch) as lab, open_console(options, lab.endpoint(0)) as tab:
        tab.go("overview")
        expect_healthy(tab, 3)
        expect(tab.page.get_by_role("navigation").get_by_role("link", name="Lab")).to_have_count(0)
        tab.go("overview", lose="1,2")
        prediction = tab.page.locator(".prediction")
        expect(prediction.locator(".notice").first).to_have_text(re.compile("Requests fail without a majority.*reject"))
        expect(prediction.locator(".notice").last).to_have_text("The remaining nodes serve accept.")
        expect(prediction.locator("details:not([open]) summary")).to_have_text(["accept"])
        tab.review("overview-two-lost")
        tab.go("overview")
        lab.quorate("lab cut 0")
        expect(answer(tab, SAFETY)).to_have_text("No majority in reach")
        tab.page.reload()
        expect(answer(tab, SAFETY)).to_have_text("No majority in reach")
        for node in 1, 2:
            expect(drawn(tab, node)).to_contain_text("silent")
        expect(tab.page.locator("#banner")).to_be_empty()
        tab.review("overview-cut-off")
        expect(in_lane(tab, 0, "[data-bar='degraded']")).to_be_visible()
        lab.quorate("lab heal")
        expect_healthy(tab, 3)
        tab.page.reload()
        expect(in_lane(tab, 0, "[data-bar='silent']")).to_be_visible()
        expect(in_lane(tab, 0, "[data-bar='degraded']")).to_be_visible()
        tab.review("overview-healed")
        tab.page.get_by_role("button", name="Problems").click()
        expect(tab.page.get_by_role("table", name="Events")).to_contain_text("Node 0 serves without a majority")
    return "a node without a majority serves the page, which says so and recovers after the heal"


def minority_login(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    relays = Relays()
    with with_users(options.binary, scratch, nodes=3, relays=relays) as cluster:
        assert cluster.root
        # The default ends a cut-off node's weak reads before the browser has opened the stream.
        cluster.admin("PATCH", "/v1/access", {"stale_s": 24 * 60 * 60})
        with harness.check("paxos") as paxos:
            cluster.create_keyspace("registers", {"replication": "paxos"})
        cluster.admin("PUT", "/v1/keyspaces/default/streams/events", {})
        cluster.admin("POST", "/v1/keyspaces/default/streams/events/records", b"first")
        cluster.wait_same_hash()
        relays.split([FULL_NODE])
        with open_console(options, cluster.endpoint(FULL_NODE)) as tab:
            tab.allow(503, 504)
            tab.log_in(cluster.root.token)
            tab.go("overview")
            expect(answer(tab, SAFETY)).to_have_text("No majority in reach")
            if paxos.verdict == "passed":
                expect(tab.page.get_by_role("row", name="registers")).to_contain_text("no majority in reach")
            tab.go("streams", keyspace="default")
            expect(tab.page.get_by_role("table", name="Records")).to_contain_text("first")
            expect(tab.page.locator("#banner")).to_be_empty()
    return "a node without a majority accepts a login, and serves the overview and a stream"


def outage(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    relays = Relays()
    with (
        Cluster(options.binary, scratch, shape=shapes.GROWN, relays=relays) as cluster,
        console_of(options, cluster, node=0) as tab,
    ):
        tab.go("overview")
        expect_healthy(tab, cluster.nodes)
        assert tab.page.evaluate(GREEN_PARTS)
        relays.links[0, 1].delay_s = 0.2
        expect(tab.page.locator(".answer.warn", has_text="What needs me?")).to_contain_text("slow link to node")
        tab.screenshot("overview-slow-link")
        relays.links[0, 1].delay_s = 0

        lost = cluster.majority_of_a_shard()
        tab.allow(503, 504)
        for node in lost:
            cluster.kill(node)
        expect(answer(tab, "What needs me?")).to_have_text("Nodes {} and {}".format(*lost))
        expect(answer(tab, SAFETY)).to_have_text("Shards are stopped")
        expect(answer(tab, TOLERANCE)).to_have_text("No node")
        expect(tab.page.get_by_role("table", name="Keyspaces")).to_contain_text("of 6 shards stopped")
        expect(tab.page.get_by_label(": serves some").first).to_be_visible()
        expect(tab.page.get_by_label(": not ready")).to_have_count(0)
        assert not tab.page.evaluate(GREEN_PARTS)
        tab.review("overview-outage")
        for page in "shards", "keyspaces":
            tab.go(page, keyspace="default")
            expect(tab.page.locator(".notice.bad", has_text="default").first).to_be_visible()
            assert not tab.page.evaluate(GREEN_PARTS)
            tab.screenshot(f"{page}-outage")
        tab.go("keyspaces")
        expect(tab.page.get_by_role("row").filter(has_text="default")).to_contain_text("of 6 shards stopped")
        tab.review("keyspace-list-outage")
    return "a slow link needs the operator, and nothing is green while the voters have a majority but a shard has none"


def members(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    data_dir = str(Path(scratch, "dev"))

    def change(*arguments: str) -> None:
        subprocess.run([options.binary, "dev", *arguments, "--data-dir", data_dir], check=True, timeout=WAIT_S)

    with (
        DevProcess(options.binary, data_dir) as cluster,
        open_console(options, cluster.endpoint()) as tab,
    ):
        tab.go("overview")
        expect_healthy(tab, 3)
        change("add")
        expect(drawn(tab, 3)).to_contain_text(re.compile("follower|lead"))
        expect_healthy(tab, 4)
        change("remove", "1")
        expect(drawn(tab, 1)).to_have_count(0)
        expect_healthy(tab, 3)
        moves = tab.page.locator(".timeline [data-lane='0']")
        for text in "node 3 joins as a learner", "node 1 is removed", "has the voters 0, 2, 3 in":
            expect(moves).to_contain_text(text)
    return "the open page shows a node that joins, and drops a node that leaves"


PARTS: dict[str, harness.Part] = {"overview": overview, "minority_login": minority_login}
SHAPELESS_PARTS: dict[str, harness.Part] = {part.__name__: part for part in (cut_off, members, outage)}
