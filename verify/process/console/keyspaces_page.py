"""The page Keyspaces."""

import argparse
import random

from playwright.sync_api import expect

import harness
from browser import HTML, console_of
from fixture import with_users

ORDERS = "/v1/keyspaces/orders"


def keyspaces(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with (
        with_users(options.binary, scratch, nodes=3, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        page, form = tab.page, tab.page.get_by_role("dialog")
        cluster.create_keyspace("small", {"quota_bytes": 1000})
        cluster.admin("PUT", "/v1/keyspaces/small/keys/k", b"x" * 99)
        tab.go("keyspaces")
        expect(page.get_by_role("row", name="small")).to_contain_text("10% of")
        with harness.check("quota"):
            cluster.admin("PUT", "/v1/keyspaces/small/keys/k", b"x" * 499)
            expect(page.get_by_role("row", name="small")).to_contain_text("50% of")
        tab.review("keyspaces")

        tab.press_until(page.get_by_role("button", name="New keyspace"))
        page.keyboard.press("Enter")
        form.get_by_label("Name").fill(HTML)
        expect(form).to_contain_text(f'"{HTML}" is not a valid keyspace name')
        form.get_by_label("Name").fill("orders")
        form.get_by_label("On partition").select_option("accept")
        expect(form).to_contain_text("only one side of a partition can have a majority")
        tab.review("keyspaces-contradiction")
        form.get_by_role("button", name="Use the nearest valid contract").click()
        expect(form).to_contain_text("This contract is valid")
        form.get_by_label("On partition").select_option("degrade")
        form.get_by_label("Shards").fill("2")
        expect(form).to_contain_text("accepts provisional writes")
        expect(form).to_contain_text("keyspace create --on-partition degrade --shards 2 orders")
        tab.review("keyspaces-create")
        form.get_by_role("button", name="Create").click()

        expect(page.get_by_role("heading", name="orders", exact=True)).to_be_visible()
        created = cluster.admin("GET", ORDERS)
        assert (created["contract"]["on_partition"], created["contract"]["shards"]) == ("degrade", 2), created
        expect(page.get_by_text(created["explanation"]["partition"].replace("`", ""))).to_be_visible()
        expect(page.get_by_role("table", name="Shards").get_by_role("row")).to_have_count(3)
        tab.review("keyspace")

        page.get_by_role("button", name="Alter contract").click()
        form.get_by_label("Shards").fill("3")
        expect(form).to_contain_text("cannot be changed")
        form.get_by_label("Shards").fill("2")
        form.get_by_label("Write ack").select_option("all")
        expect(form).to_contain_text("ack: quorum -> all")
        # The form must not overwrite a change that its user has not seen.
        cluster.admin("PATCH", ORDERS, {"history_ttl_s": 60})
        with tab.expecting(412):
            form.get_by_role("button", name="Alter").click()
            expect(form).to_contain_text("CONFLICT")
        form.get_by_role("button", name="Cancel").click()
        expect(page.get_by_text("Contract, version 2")).to_be_visible()
        page.get_by_role("button", name="Alter contract").click()
        form.get_by_label("Write ack").select_option("all")
        form.get_by_role("button", name="Alter").click()
        expect(page.get_by_text("Contract, version 3")).to_be_visible()
        assert cluster.admin("GET", ORDERS)["contract"]["ack"] == "all"

        page.get_by_role("button", name="Alter contract").click()
        form.get_by_role("button", name="Alter").click()
        expect(page.get_by_text("Nothing was changed: no setting differs")).to_be_visible()

        page.get_by_role("button", name="Protection").click()
        form.get_by_role("button", name="Protect").click()
        expect(page.get_by_text("The keyspace is protected.")).to_be_visible()
        assert cluster.http(cluster.root, "DELETE", ORDERS).json()["code"] == "PROTECTED"
        page.get_by_role("button", name="Protection").click()
        form.get_by_label("to confirm").fill("orders")
        form.get_by_role("button", name="Lift the protection").click()
        expect(page.get_by_text("The keyspace is no longer protected.")).to_be_visible()

        page.get_by_role("button", name="Delete").click()
        expect(form.get_by_role("button", name="Delete")).to_be_disabled()
        form.get_by_label("to confirm").fill("orders")
        # A refresh can arrive between the deletion and the return to the list.
        with tab.expecting(404):
            page.keyboard.press("Enter")
            expect(page.get_by_role("row", name="small")).to_be_visible()
        assert cluster.http(cluster.root, "GET", ORDERS).status == 404

        with tab.expecting(400, 404):
            tab.go("keyspaces", keyspace=HTML)
            expect(page.locator("[data-problem]")).to_be_visible()
            expect(page.get_by_role("heading", name=HTML)).to_be_visible()
    return "a keyspace is explained, created, altered and deleted"


PARTS: dict[str, harness.Part] = {"keyspaces": keyspaces}
