"""The page Locks: a holder and its waiter, the actions that pass the lock on, and locks among many leases."""

import argparse
import random
from urllib.parse import quote

from playwright.sync_api import expect

import harness
from browser import HTML, console_of
from fixture import with_users
from jobs_page import confirm, run_shown_command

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


def crowded(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        page, lock = tab.page, f"{BASE}/locks/nightly"

        def grant(number: int) -> list[str]:
            """Grants leases in the lock's shard, where their IDs ascend."""
            request = {"method": "POST", "path": f"{BASE}/leases", "json": {"ttl_ms": 600_000, "beside": "nightly"}}
            answers = cluster.admin("POST", "/v1/batch", {"requests": [request] * number})["answers"]
            return sorted((answer["json"]["id"] for answer in answers), key=lambda lease: int(lease, 16))

        cluster.create_keyspace("jobs", {"shards": max(3, cluster.shape.shards)})
        *_, holder, waiter = grant(40)
        cluster.admin("POST", lock, {"lease": holder, "value": "host-1"})
        cluster.admin("PUT", f"{BASE}/keys/address?lease={holder}", b"10.0.0.1")
        place = {"lease": waiter, "keep_place": True, "value": "host-2"}
        assert cluster.http(cluster.root, "POST", lock, place, {"Quorate-Timeout-Ms": "2000"}).status == 504

        tab.go("locks", keyspace="jobs")
        row = page.get_by_role("table", name="Locks").locator("tbody tr")
        expect(row.get_by_role("button")).to_have_text("nightly")
        page.get_by_label("Name of a lock").fill("nightly")
        page.keyboard.press("Enter")
        queue = page.get_by_role("table", name="Queue").locator("tbody tr")
        expect(queue).to_contain_text(["host-1", "host-2"])

        # The holder's lease opens in the window, also from the end of the page.
        page.get_by_role("button", name="Next").click()
        page.get_by_role("table", name="Leases").get_by_role("button", name=holder).click()
        keys = page.get_by_role("table", name="Keys of the lease")
        expect(keys).to_contain_text("address")
        expect(page.get_by_role("heading", name=f"Lease {holder}")).to_be_in_viewport()
        tab.review("lease")
        page.get_by_role("button", name="Renew").click()
        run_shown_command(tab, cluster)
        confirm(tab, "Renew")
        keys.get_by_role("link", name="nightly", exact=True).click()
        queue.first.get_by_role("button", name="Release").click()
        confirm(tab, "Release", "nightly")
        expect(row).to_contain_text("host-2")
        assert [key["key"] for key in cluster.admin("GET", f"{BASE}/leases/{holder}")["keys"]] == ["address"]

        page.get_by_role("button", name="New lease").click()
        confirm(tab, "Grant")
        expect(page.get_by_text("The lease has no keys")).to_be_visible()

        for _ in range(4):
            grant(120)
        omission = page.locator(".notice", has_text="The lists are not complete")
        omission.get_by_role("button", name="Next").click()
        expect(page.get_by_role("table", name="Leases").locator("tbody tr")).to_have_count(40 + 1 + 4 * 120 - 500)
        expect(page.get_by_text("No lock uses these leases")).to_be_visible()
    return "a lock among many leases is listed with its waiters, its holder's lease opens, and a partial list says so"


PARTS: dict[str, harness.Part] = {"locks": locks, "locks-crowded": crowded}
