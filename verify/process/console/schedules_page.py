"""The delayed records and the schedules on a stream's page: their counts, their lists, and their actions."""

import argparse
import base64
import random
import re
import time
from typing import Any
from urllib.parse import quote

from playwright.sync_api import Locator, expect

import harness
from browser import HTML, Tab, console_of
from fixture import with_users
from harness.cluster import Cluster, wait_until
from jobs_page import confirm, run_shown_command

STREAM = "/v1/keyspaces/default/streams/emails"
DAY_MS = 86_400_000
# A page has ten records.
NAMED = 12
# No schedule is due during the test: this day comes only in leap years, at one minute.
RARE = "30 6 29 feb *"
DIGEST = f"digest/{HTML}"


def fill(cluster: Cluster) -> str:
    """Returns the assigned ID of the earliest record."""
    due_ms = round(time.time() * 1000) + 3 * DAY_MS
    cluster.admin("PUT", STREAM, {})
    for number in range(NAMED):
        record = {"key": HTML, "value": f"mail {number} {HTML}", "deliver_at_ms": due_ms + 1 + number}
        cluster.admin("PUT", f"{STREAM}/delayed/{quote(f'{number}/{HTML}', safe='')}", {"record": record})
    digest = {"record": {"value": f"digest {HTML}"}, "cron": RARE, "zone": "Europe/Berlin"}
    cluster.admin("PUT", f"{STREAM}/schedules/{quote(DIGEST, safe='')}", digest)
    cluster.admin("PUT", f"{STREAM}/schedules/sweep", {"record": {"value": "sweep"}, "every_ms": 366 * DAY_MS})
    return str(cluster.admin("POST", f"{STREAM}/records?deliver_at_ms={due_ms}", b"first")["delayed_id"])


def appended(cluster: Cluster) -> list[str]:
    records = cluster.admin("GET", f"{STREAM}/records?partition=0&from=earliest")["records"]
    return [base64.b64decode(record["value_base64"]).decode() for record in records]


def rows_of(tab: Tab, table: str) -> Locator:
    return tab.page.get_by_role("table", name=table).locator("tbody tr")


def is_done(tab: Tab, message: str) -> None:
    expect(tab.page.locator("#toasts")).to_contain_text(message)
    expect(tab.page.get_by_role("dialog")).to_have_count(0)


def check_lists(tab: Tab, assigned: str) -> None:
    page, records, schedules = tab.page, rows_of(tab, "Delayed records"), rows_of(tab, "Schedules")
    tab.go("streams", keyspace="default", stream="emails")
    expect(page.locator(".facts")).to_contain_text(re.compile(rf"{NAMED + 1} records, the next at .* \(in 3 days\)"))
    expect(records).to_have_count(10)
    expect(records.first.get_by_role("cell")).to_contain_text([assigned, "in 3 days", "0", "none", "first"])
    expect(records.nth(1).get_by_role("cell")).to_contain_text([f"0/{HTML}", HTML, f"mail 0 {HTML}"])
    expect(schedules.first.get_by_role("cell")).to_contain_text([DIGEST, f"{RARE} in Europe/Berlin", f"digest {HTML}"])
    expect(schedules.last).to_contain_text("every 366d")
    tab.review("delayed")
    card = page.locator(".card", has=page.get_by_role("heading", name="Delayed records"))
    card.get_by_role("button", name="Next").click()
    expect(records).to_have_count(NAMED + 1 - 10)
    card.get_by_role("button", name="Previous").click()
    expect(records).to_have_count(10)


def check_search(tab: Tab, cluster: Cluster) -> None:
    """A record of the second page is found by its name, opened and moved."""
    page, dialog, records = tab.page, tab.page.get_by_role("dialog"), rows_of(tab, "Delayed records")
    name = f"{NAMED - 1}/{HTML}"

    def find(text: str) -> None:
        page.get_by_label("Name or ID of a record").fill(text)
        page.keyboard.press("Enter")

    find("absent")
    expect(page.get_by_text("No delayed records with the name absent")).to_be_visible()
    find(name)
    expect(records).to_have_count(1)
    records.get_by_role("button", name=name).click()
    expect(dialog.locator("pre")).to_have_text(f"mail {NAMED - 1} {HTML}")
    run_shown_command(tab, cluster)
    tab.review("delayed-record")
    page.keyboard.press("Escape")
    records.get_by_role("button", name="Move").click()
    dialog.get_by_label("Due").fill("9d")
    confirm(tab, "Move")
    is_done(tab, f"Moved record {name}")
    expect(records).to_contain_text("in 9 days")
    find("")
    expect(records).to_have_count(10)


def check_new_items(tab: Tab, cluster: Cluster) -> None:
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    page.get_by_role("button", name="Append", exact=True).click()
    dialog.get_by_label("Value").fill("reminder")
    dialog.get_by_label("Due").fill("2d")
    dialog.get_by_role("textbox", name=re.compile("^Name")).fill("ann")
    run_shown_command(tab, cluster)
    confirm(tab, "Append")
    is_done(tab, "Replaced the delayed record ann")
    expect(rows_of(tab, "Delayed records").first.get_by_role("cell")).to_contain_text(["ann", "in 48 h", "reminder"])

    page.get_by_role("button", name="New schedule").click()
    dialog.get_by_role("textbox", name=re.compile("^Name")).fill("leap")
    dialog.get_by_label("Times").fill(RARE)
    dialog.get_by_label("Value").fill("party")
    run_shown_command(tab, cluster)
    confirm(tab, "Save")
    is_done(tab, "Replaced schedule leap")
    rows_of(tab, "Schedules").get_by_role("button", name="leap").click()
    expect(dialog).to_contain_text(f"{RARE} in UTC")
    expect(dialog.locator("pre")).to_have_text("party")


def check_delayed(tab: Tab, cluster: Cluster, assigned: str) -> None:
    page, records = tab.page, rows_of(tab, "Delayed records")

    def press(value: str, action: str) -> None:
        records.filter(has_text=value).get_by_role("button", name=action).click()

    press("first", "Append now")
    confirm(tab, "Append now")
    is_done(tab, f"Record {assigned} is due")
    press("mail 0 <", "Cancel")
    tab.review("cancel-delayed")
    confirm(tab, "Cancel the record", f"0/{HTML}")
    is_done(tab, f"Cancelled record 0/{HTML}")
    # The dialog's command comes first, so the dialog finds the record cancelled.
    press("mail 1 <", "Cancel")
    run_shown_command(tab, cluster)
    confirm(tab, "Cancel the record", f"1/{HTML}")
    expect(page.get_by_role("dialog")).to_contain_text("Nothing has changed")
    page.keyboard.press("Escape")
    press("mail 2 <", "Append now")
    run_shown_command(tab, cluster)
    page.keyboard.press("Escape")
    expect(page.locator(".facts")).to_contain_text(f"{NAMED - 3} records")
    wait_until("the moved records are appended", lambda: appended(cluster) == ["first", f"mail 2 {HTML}"])


def check_schedules(tab: Tab, cluster: Cluster) -> None:
    page, schedules = tab.page, rows_of(tab, "Schedules")

    def listed() -> Any:
        return [(one["name"], one["paused"]) for one in cluster.admin("GET", f"{STREAM}/schedules")["schedules"]]

    for action, done, is_paused in ("Pause", "Paused", True), ("Run now", "Ran", True), ("Resume", "Resumed", False):
        schedules.first.get_by_role("button", name=action).click()
        confirm(tab, action)
        is_done(tab, f"{done} schedule {DIGEST}")
        assert listed() == [(DIGEST, is_paused), ("sweep", False)]
        expect(schedules.first.locator(".badge")).to_have_count(int(is_paused))
    schedules.first.get_by_role("button", name="Delete").click()
    confirm(tab, "Delete", DIGEST)
    is_done(tab, f"Deleted schedule {DIGEST}")
    expect(schedules).to_have_count(1)
    for action in "Pause", "Run now", "Resume", "Delete":
        schedules.get_by_role("button", name=action).click()
        run_shown_command(tab, cluster)
        page.keyboard.press("Escape")
    expect(page.get_by_text("No schedules")).to_be_visible()
    assert (appended(cluster)[2:], listed()) == ([f"digest {HTML}", "sweep"], [])


def schedules(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        assigned = fill(cluster)
        check_lists(tab, assigned)
        check_search(tab, cluster)
        check_delayed(tab, cluster, assigned)
        check_schedules(tab, cluster)
        check_new_items(tab, cluster)
    return "delayed records and schedules are listed, found, stored and changed, also by the shown commands"


def schedules_denied(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        fill(cluster)
        grants = [{"action": "write", "keyspace": "default", "kind": "streams", "name": "emails"}]
        with console_of(options, cluster, cluster.add_user("producer", grants)) as tab:
            tab.allow(403)
            tab.go("streams", keyspace="default", stream="emails")
            expect(tab.page.locator(".facts").first).to_contain_text(f"{NAMED + 1} records")
            for title in "Delayed records", "Schedules":
                card = tab.page.locator(".card", has=tab.page.get_by_role("heading", name=title))
                expect(card.locator("[data-problem=PERMISSION_DENIED]")).to_contain_text("read")
    return "denied lists leave the counts"


PARTS: dict[str, harness.Part] = {"schedules": schedules, "schedules-denied": schedules_denied}
