"""The flow control of a queue on the page Streams: its limits, its keys with their reasons, and the actions on them."""

import argparse
import base64
import random
import re
from typing import Any

from playwright.sync_api import Locator, expect

import harness
from browser import HTML, Tab, console_of
from fixture import with_users
from harness.cluster import Cluster, wait_until
from jobs_page import BASE, confirm, run_shown_command

STREAM, GROUP = f"{BASE}/streams/hooks", f"{BASE}/groups/senders"
HALF_HOUR_MS = 1_800_000
PAGE_ROWS = 10
MARKUP, BINARY = HTML.encode(), b"\xff\x00"
# The number of jobs of each key, in the order of their offsets. `None` stands for the jobs without a key.
BACKLOGS: dict[bytes | None, int] = {b"down": 3, b"busy": 3, b"polite": 2, MARKUP: 5, BINARY: 3, None: 1}
BACKLOGS |= {f"tenant-{number}".encode(): 1 for number in range(PAGE_ROWS)}


def append(cluster: Cluster, backlogs: dict[bytes | None, int]) -> None:
    records = [
        {"value": "hook"} | ({} if key is None else {"key_base64": base64.b64encode(key).decode()})
        for key, jobs in backlogs.items()
        for _ in range(jobs)
    ]
    cluster.admin("POST", f"{STREAM}/records/batch", {"records": records})


def take(cluster: Cluster) -> dict[bytes | None, Any]:
    """Takes all jobs that may start, and returns them by their keys."""
    request = {"streams": ["hooks"], "max": 100, "lease_ms": HALF_HOUR_MS}
    jobs = cluster.admin("POST", f"{GROUP}/work", request)["jobs"]
    by_key = {base64.b64decode(job["key_base64"]) if job["key_base64"] else None: job for job in jobs}
    assert len(by_key) == len(jobs), f"a key has started several jobs: {jobs}"
    return by_key


def set_flow(cluster: Cluster, **changes: object) -> None:
    cluster.admin("PUT", f"{GROUP}/flow", {"stream": "hooks", **changes})


def flow_of(cluster: Cluster) -> Any:
    return cluster.admin("GET", f"{GROUP}/flow?stream=hooks")


def fill(cluster: Cluster) -> None:
    """Starts the first job of each key. One job fails, one snoozes its key, two are finished, and the others run."""
    cluster.admin("PUT", STREAM, {"groups": ["senders"], "backoff_ms": HALF_HOUR_MS})
    assert not take(cluster)
    set_flow(cluster, key_concurrency=1, key_breaker=1)
    append(cluster, BACKLOGS)
    jobs: dict[bytes | None, Any] = {}

    def have_all_started() -> bool:
        jobs.update(take(cluster))
        return jobs.keys() == BACKLOGS.keys()

    wait_until("each key has started a job", have_all_started)
    actions: dict[bytes, dict[str, object]] = {
        b"down": {"action": "fail", "error": "refused"},
        b"polite": {"action": "snooze", "delay_ms": HALF_HOUR_MS, "scope": "key"},
        MARKUP: {"action": "ack"},
        BINARY: {"action": "ack"},
    }
    results = [
        {field: jobs[key][field] for field in ("stream", "partition", "offset", "token")} | action
        for key, action in actions.items()
    ]
    cluster.admin("POST", f"{GROUP}/work", {"results": results})


def rows_of(tab: Tab, table: str = "Keys") -> Locator:
    return tab.page.get_by_role("table", name=table, exact=True).locator("tbody tr")


def press(within: Locator, name: str) -> None:
    within.get_by_role("button", name=name, exact=True).click()


def search(tab: Tab, typed: str, is_encoded: bool = False) -> None:
    tab.page.get_by_label("Percent-encoded").set_checked(is_encoded)
    tab.page.get_by_label("Find a key").fill(typed)
    tab.page.get_by_label("Find a key").press("Enter")


def find(tab: Tab, key: str) -> Locator:
    """Returns the key's row, which is then the only row."""
    search(tab, key)
    expect(rows_of(tab).locator("td:first-child")).to_have_text([key])
    return rows_of(tab)


def submit(tab: Tab, action: str, message: str, name: str | None = None) -> None:
    confirm(tab, action, name)
    expect(tab.page.locator("#toasts")).to_contain_text(message)
    expect(tab.page.get_by_role("dialog")).to_have_count(0)


def check_lists(tab: Tab) -> None:
    page, main, rows = tab.page, tab.page.get_by_role("main"), rows_of(tab)
    reason = main.get_by_role("combobox", name="Reason")
    tab.go("streams", keyspace="default", group="senders")
    expect(rows_of(tab, "Queues")).to_contain_text("3 keys")
    expect(rows_of(tab, "Jobs").first.get_by_role("cell").nth(2)).to_have_text("down")
    press(main.locator(".notice", has_text="The jobs of 3 keys are blocked"), "Show why")
    expect(page.locator(".stat", has_text="Running jobs of a key").locator("strong")).to_have_text("1")
    expect(page.locator(".stat", has_text="Rate of the queue").locator("strong")).to_have_text("no limit")
    expect(rows).to_have_count(PAGE_ROWS)
    expect(rows.first).to_contain_text("jobs without a key")
    expect(rows.first.get_by_role("button")).to_have_count(0)
    tab.review("flow")
    press(main, "Next")
    expect(rows).to_have_count(len(BACKLOGS) - PAGE_ROWS)

    # The cells are the key, its reason, its waiting, running, retrying and dead jobs, its oldest job, and its buttons.
    for title, key, why, counts, oldest in (
        ("Breaker open", "down", r"after 1 failure in a row\. One job may try again in \d+ min", "2 0 1 0", 0),
        ("At the limit of running jobs", "busy", r"at its limit of 1 running job\.", "2 1 0 0", 4),
        ("Snoozed", "polite", r"The snooze ends in \d+ min", "1 0 1 0", 6),
    ):
        reason.select_option(label=f"{title} (1)")
        last_cells = re.compile(f"job 0:{oldest}$"), re.compile("Limits")
        expect(rows.get_by_role("cell")).to_have_text([key, re.compile(why), *counts.split(), *last_cells])
    # The address has the view and the reason.
    page.reload()
    expect(rows).to_contain_text(["polite"])
    expect(reason).to_have_value("snooze")
    reason.select_option("order")
    expect(main).to_contain_text("No keys with this reason")

    expect(find(tab, HTML)).to_contain_text("It is ready, and waits for a worker")
    expect(reason).to_have_value("")
    search(tab, "dow")
    expect(main).to_contain_text("Key not listed")
    press(main, "Show all")
    expect(rows).to_have_count(PAGE_ROWS)


def check_pauses(tab: Tab, cluster: Cluster) -> None:
    main, dialog, rows = tab.page.get_by_role("main"), tab.page.get_by_role("dialog"), rows_of(tab)
    press(find(tab, HTML), "Pause")
    tab.lose_response(dialog.get_by_role("button", name="Pause"), "PUT")
    submit(tab, "Pause", f"The key “{HTML}” is paused")
    expect(rows).to_contain_text("It is paused until you resume it")

    search(tab, "%ff%00", is_encoded=True)
    expect(rows.locator("td:first-child")).to_have_text([r"\xff\x00"])
    press(rows, "Pause")
    run_shown_command(tab, cluster)
    tab.page.keyboard.press("Escape")
    expect(rows_of(tab, "Overrides")).to_have_count(2)
    assert not take(cluster)
    press(rows, "Resume")
    submit(tab, "Resume", r"The key “\xff\x00” is no longer paused")
    assert take(cluster).keys() == {BINARY}

    press(main, "Pause the queue")
    submit(tab, "Pause", "The queue hooks is paused")
    expect(rows_of(tab, "Queues")).to_contain_text("Paused")
    # A resumption closes the key's breaker.
    press(find(tab, "down"), "Resume")
    submit(tab, "Resume", "The key “down” is no longer paused")
    expect(rows).to_contain_text("It is ready, but the queue is paused")
    assert not take(cluster)
    press(main, "Resume the queue")
    submit(tab, "Resume", "The queue hooks is no longer paused")
    assert take(cluster).keys() == {b"down"}


def check_limits(tab: Tab, cluster: Cluster) -> None:
    main, dialog = tab.page.get_by_role("main"), tab.page.get_by_role("dialog")
    running, override = dialog.get_by_label("Running jobs of a key"), rows_of(tab, "Overrides").filter(has_text="busy")
    press(find(tab, "busy"), "Limits")
    expect(running).to_have_attribute("placeholder", "inherited: 1")
    running.fill("2")
    submit(tab, "Save", "Saved the limits of the key “busy”")
    assert take(cluster).keys() == {b"busy"}
    expect(rows_of(tab)).to_contain_text("at its limit of 2 running jobs")
    press(override, "Limits")
    expect(running).to_have_value("2")
    running.fill("")
    run_shown_command(tab, cluster)
    tab.page.keyboard.press("Escape")
    expect(override).to_have_count(0)

    press(main, "Change limits")
    tab.review("flow-limits")
    for typed, problem in ("1", "Nothing has changed"), ("1,01", "not a whole number"), ("0", "INVALID_ARGUMENT"):
        running.fill(typed)
        with tab.expecting(400):
            confirm(tab, "Save")
            expect(dialog.get_by_role("alert")).to_contain_text(problem)
    assert flow_of(cluster)["key_concurrency"] == 1
    running.fill("")
    dialog.get_by_label("Rate of a key").fill("30/m")
    dialog.get_by_label("Order within a key").select_option("on")
    # The dialog keeps a change that it has not shown.
    set_flow(cluster, key_breaker=7)
    submit(tab, "Save", "Saved the limits of the queue hooks")
    saved = [flow_of(cluster)[name] for name in ("key_concurrency", "key_rate", "key_order", "key_breaker")]
    assert saved == [None, {"jobs": 30, "per_s": 60}, True, 7], saved
    expect(tab.page.locator(".stat", has_text="Rate of a key").locator("strong")).to_have_text("30/m")
    expect(rows_of(tab)).to_contain_text("Its jobs run in order, and an earlier job is running")


def check_cancellation(tab: Tab, cluster: Cluster) -> None:
    """The key has four jobs in the list, and two jobs whose keys no worker has made the queue read."""
    main = tab.page.get_by_role("main")
    append(cluster, {MARKUP: 2})
    expect(main).to_contain_text("The list lacks 2 jobs")
    before = cluster.admin("GET", f"{GROUP}/queues")["queues"][0]["waiting"]
    press(find(tab, HTML), "Cancel jobs")
    tab.review("cancel-backlog")
    submit(tab, "Cancel the backlog", "Cancelled 6 jobs", HTML)
    assert cluster.admin("GET", f"{GROUP}/queues")["queues"][0]["waiting"] == before - 6
    expect(main).to_contain_text("Key not listed")
    # The pause outlives the key's jobs.
    press(rows_of(tab, "Overrides").filter(has_text=HTML), "Cancel jobs")
    submit(tab, "Cancel the backlog", "has no job to cancel", HTML)


def check_many_overrides(tab: Tab, cluster: Cluster) -> None:
    """The overrides are those of the paused key, and of further keys without jobs."""
    for number in range(PAGE_ROWS):
        set_flow(cluster, key=f"idle-{number}", key_breaker=3)
    expect(rows_of(tab, "Overrides")).to_have_count(PAGE_ROWS)
    press(tab.page.locator(".card", has_text="Overrides and paused keys"), "Next")
    expect(rows_of(tab, "Overrides")).to_have_count(1)


def check_outage(tab: Tab, cluster: Cluster) -> None:
    row = find(tab, "polite")
    with tab.expecting(offline=True):
        tab.page.context.set_offline(True)
        expect(tab.page.locator("#banner")).to_contain_text("This page shows the state of")
        set_flow(cluster, key="polite", paused=True)
        expect(row).to_contain_text("A worker has snoozed it")
        tab.page.context.set_offline(False)
        expect(row).to_contain_text("It is paused")


def flow(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        fill(cluster)
        check_lists(tab)
        check_pauses(tab, cluster)
        check_limits(tab, cluster)
        check_cancellation(tab, cluster)
        check_many_overrides(tab, cluster)
        check_outage(tab, cluster)
    return "a queue's keys are listed with their reasons, and are found, paused, limited and cancelled"


def flow_denied(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        fill(cluster)
        grants = [{"action": "read", "keyspace": "default", "kind": "groups"}]
        with console_of(options, cluster, cluster.add_user("guest", grants)) as tab:
            main = tab.page.get_by_role("main")
            tab.allow(403)
            tab.go("streams", keyspace="default", group="senders", view="keys")
            expect(main.locator("[data-problem=PERMISSION_DENIED]")).to_have_count(2)
            expect(main.locator(".stat", has_text="Breaker of a key").locator("strong")).to_have_text("1")
            expect(main).not_to_contain_text("polite")
            press(main, "Pause the queue")
            confirm(tab, "Pause")
            expect(tab.page.get_by_role("dialog").locator("[data-problem=PERMISSION_DENIED]")).to_be_visible()
            assert not flow_of(cluster)["paused"]
    return "a user who may not read the stream sees its limits, but no key, and cannot pause it"


PARTS: dict[str, harness.Part] = {"flow": flow, "flow-denied": flow_denied}
