"""The page Locks: a holder and its waiter, and the revocation that passes the lock on."""

import argparse
import random
from urllib.parse import quote

from playwright.sync_api import expect

import harness
from browser import HTML, console_of
from fixture import with_users

BASE = "/v1/keyspaces/jobs"
NAME = f"{{a}}/{HTML}"
LOCK = f"{BASE}/locks/{quote(NAME)}"


def locks(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with (
        with_users(options.binary, scratch, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        page, dialog = tab.page, tab.page.get_by_role("dialog")

        def grant(beside: str) -> str:
            return str(cluster.admin("POST", f"{BASE}/leases", {"ttl_ms": 600_000, "beside": beside})["id"])

        cluster.create_keyspace("jobs", {"shards": max(3, cluster.shape.shards)})
        holder, waiter = grant(NAME), grant(NAME)
        token = cluster.admin("POST", LOCK, {"lease": holder, "value": HTML})["token"]
        queued = cluster.http(
            cluster.root, "POST", LOCK, {"lease": waiter, "keep_place": True}, {"Quorate-Timeout-Ms": "2000"}
        )
        assert queued.status == 504, queued

        tab.go("locks", keyspace="jobs")
        row = page.get_by_role("table", name="Locks").locator("tbody tr")
        expect(row.locator("td")).to_contain_text([NAME, HTML, str(token), "1", holder, "of 10 min"])
        tab.press_until(row.get_by_role("button"))
        page.keyboard.press("Enter")
        queue = page.get_by_role("table", name="Queue").locator("tbody tr")
        expect(queue).to_contain_text([holder, waiter])
        tab.review("locks")

        queue.first.get_by_role("button", name="Revoke").click()
        expect(dialog).to_contain_text(f"lease revoke {holder} --keyspace jobs")
        expect(dialog.get_by_role("button", name="Revoke")).to_be_disabled()
        dialog.get_by_label("to confirm").fill(NAME)
        dialog.get_by_role("button", name="Revoke").click()
        expect(row).to_contain_text(waiter)
        assert cluster.admin("GET", LOCK)["holder"]["lease"] == waiter

        # The pages of leases continue through all shards.
        granted = {waiter, *(grant(f"key-{number}") for number in range(30))}
        ids = page.get_by_role("table", name="Leases").locator("td:first-child")
        expect(ids).to_have_count(25)
        page.get_by_role("button", name="Close").click()
        expect(queue).to_have_count(0)
        shown = ids.all_inner_texts()
        page.get_by_role("button", name="Next").click()
        expect(ids).to_have_count(6)
        assert {*shown, *ids.all_inner_texts()} == granted
    return "a revocation passes the lock to its waiter, and the pages list the leases of all shards"


PARTS: dict[str, harness.Part] = {"locks": locks}
