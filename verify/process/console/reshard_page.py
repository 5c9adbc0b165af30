"""A reshard in the console: its preview, start, progress, pause, cancellation and outcome."""

import argparse
import contextlib
import http.client
import re
from random import Random

from playwright.sync_api import Locator, expect

import harness
from browser import Tab, console_of
from harness import shapes
from harness.cluster import WAIT_S, Cluster
from harness.configuration import STEADY_LEADER
from harness.held_reshards import (
    KEYSPACE,
    RESHARD,
    OpenTransaction,
    add_standby_node,
    in_pause,
    job,
    pause_for_restore,
    stopped,
    wait_job,
)


def open_card(tab: Tab) -> Locator:
    tab.go("shards")
    return tab.page.locator(".card", has=tab.page.get_by_role("heading", name="Reshard", exact=True))


def begin(dialog: Locator) -> None:
    dialog.get_by_label("to confirm").fill("default")
    dialog.get_by_role("button", name="Begin").click()


def cancel(tab: Tab, card: Locator, kind: str) -> None:
    card.get_by_role("button", name=f"Cancel the {kind}").click()
    tab.page.get_by_role("dialog").get_by_role("button", name=f"Cancel the {kind}").click()
    expect(tab.page.get_by_text(f"The {kind} is cancelled")).to_be_visible()


def reshard(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with Cluster(options.binary, scratch, settings=STEADY_LEADER) as cluster, console_of(options, cluster) as tab:
        for key in "abc":
            cluster.admin("PUT", f"{KEYSPACE}/keys/{key}", b"value")
        card, dialog, shards = open_card(tab), tab.page.get_by_role("dialog"), cluster.shape.shards
        expect(card).to_contain_text(f"Keyspace default has {shards} shard")
        card.get_by_role("button", name="Reshard").click()
        count = dialog.get_by_label("Shards", exact=True)
        count.fill("2.5")
        expect(dialog).to_contain_text("The number of shards must be a whole number")
        with tab.expecting(400):
            count.fill("1,000")
            expect(dialog).to_contain_text("is 1000, and must be from 1 to 64")

        with contextlib.closing(http.client.HTTPConnection(*cluster.http_address(), WAIT_S)) as watcher:
            headers = {"Authorization": f"Bearer {cluster.root.token}"} if cluster.root else {}
            watcher.request("GET", f"{KEYSPACE}/watch?shard=0&prefix=", headers=headers)
            assert watcher.getresponse().status == 200
            count.fill("4")
            for text in "3 keys", "1 watcher would be refused", "The history is gone", "--shards 4":
                expect(dialog).to_contain_text(text)
            tab.review("reshard-preview")
            with tab.expecting(409):
                begin(dialog)
                expect(dialog.get_by_role("alert")).to_contain_text(re.compile("[Nn]othing was changed: 1 watcher"))
            assert job(cluster) is None
            dialog.get_by_text("More", exact=True).click()
            dialog.get_by_label("Continue although").check()
            transaction = OpenTransaction(cluster)
            begin(dialog)
            wait_job(cluster, "preparing")
        expect(card).to_contain_text("its reshard waits for")
        expect(card).to_contain_text(f"from {shards} to 4")
        tab.screenshot("reshard-running")
        cancel(tab, card, "reshard")
        expect(card).to_contain_text("The reshard of keyspace default was cancelled")
        expect(card).to_contain_text(f"Keyspace default has {shards} shard")

        transaction.end()
        card.get_by_role("button", name="Reshard").click()
        count.fill("3")
        dialog.get_by_text("More", exact=True).click()
        dialog.get_by_label("Continue although").check()
        begin(dialog)
        expect(card).to_contain_text("into 3 shards succeeded, after a pause of")
        tab.page.reload()
        expect(card).to_contain_text(re.compile(rf"Last reshard.*done.*from {shards} to 3.*Pause.*Keys3"))
        tab.review("reshard-done")

        pause_for_restore(cluster)
        expect(card).to_contain_text("A command fills 4 new shards of default for a restore")
        cancel(tab, card, "restore")
        assert cluster.admin("GET", RESHARD)["running"] is None
    return "a reshard is previewed, refused, begun and cancelled, and the outcome of another outlasts a reload"


def reshard_pause(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with (
        Cluster(options.binary, scratch, shape=shapes.SMALL, spares=1, settings=STEADY_LEADER) as cluster,
        console_of(options, cluster) as tab,
    ):
        standby, main = add_standby_node(cluster), tab.page.locator("main")
        # A test can hold each phase for only 10 s, so the pages are loaded first.
        for page in "shards", "keyspaces", "overview":
            tab.go(page)
            expect(main.locator(".card").first).to_be_visible()
        transaction = OpenTransaction(cluster)
        cluster.admin("POST", f"{RESHARD}/start", {"shards": 4})
        with stopped(cluster, [standby]):
            expect(main).to_contain_text(re.compile(r"into 4 shards while it serves: pass \d+"))
            expect(main).not_to_contain_text(re.compile(r"(has|is) paused|get their replicas"))
            tab.screenshot("overview-passes")
        with in_pause(cluster, transaction, [standby]):
            for page, text in (
                ("overview", "A reshard has paused default."),
                ("keyspaces", "paused for a reshard"),
                ("shards", "Keyspace default is paused for a reshard"),
            ):
                tab.go(page)
                expect(main).to_contain_text(text)
                tab.screenshot(f"{page}-reshard")
                expect(main).not_to_contain_text(re.compile(r"default~|joins the cluster|Every shard is served"))
            expect(main.get_by_role("button", name="Cancel the reshard")).to_be_visible()
        expect(main).to_contain_text("into 4 shards succeeded, after a pause of")
        tab.go("overview")
        expect(main).to_contain_text("completion of a reshard")
        expect(main).not_to_contain_text("has paused")
    return "three pages show a reshard's passes, its pause and its end"


PARTS: dict[str, harness.Part] = {"reshard": reshard}
SHAPELESS_PARTS: dict[str, harness.Part] = {"reshard_pause": reshard_pause}
