"""The queue of a shared group on the page Streams: counts, lists by state, and the actions that mend it."""

import argparse
import random
import re
import shlex
import subprocess
from typing import Any
from urllib.parse import quote

from playwright.sync_api import Locator, expect

import harness
from browser import HTML, Tab, console_of
from fixture import with_users
from harness.cluster import Cluster, wait_until

BASE = "/v1/keyspaces/default"
GROUP = f"{BASE}/groups/{quote(HTML, safe='')}"
STATES = ("waiting", "running", "retrying", "dying", "dead")
ERROR = f"timeout {HTML}\n  at send (mail.js:7)"
# A page has 20 jobs.
DEAD, RETRYING, RUNNING, WAITING = 105, 3, 2, 25


def fill(cluster: Cluster) -> None:
    """Gives `emails` jobs whose offsets are in the order dead, retrying, running, waiting, and `urgent` one job."""
    cluster.admin("PUT", f"{BASE}/streams/failed", {})
    cluster.admin("PUT", f"{BASE}/streams/emails", {"attempts_max": 5, "dead_letter": "failed"})
    cluster.admin("PUT", f"{BASE}/streams/urgent", {})
    taken = DEAD + RETRYING + RUNNING
    records = [{"key": HTML, "value": f"mail {number} {HTML}"} for number in range(taken + WAITING)]
    cluster.admin("POST", f"{BASE}/streams/emails/records/batch", {"records": records})
    cluster.admin("POST", f"{BASE}/streams/urgent/records", b"call back")
    take = {"streams": ["emails", "urgent"], "member": HTML, "max": taken, "lease_ms": 1_800_000}
    jobs = cluster.admin("POST", f"{GROUP}/work", take)["jobs"]
    actions: list[dict[str, object]] = [{"action": "reject"}] * DEAD
    actions += [{"action": "fail", "delay_ms": 3 * 86_400_000}] * RETRYING
    results = [
        {field: job[field] for field in ("stream", "partition", "offset", "token")} | action | {"error": ERROR}
        for job, action in zip(jobs, actions, strict=False)
    ]
    # One request appends only a few dead letters.
    for first in range(0, len(results), 10):
        cluster.admin("POST", f"{GROUP}/work", {"results": results[first : first + 10]})


def queue(cluster: Cluster, stream: str = "emails") -> Any:
    return next(one for one in cluster.admin("GET", f"{GROUP}/queues")["queues"] if one["stream"] == stream)


def open_state(tab: Tab, state: str) -> Locator:
    """Returns the rows of the state's list."""
    tab.page.get_by_role("button", name=re.compile(rf"^{state.capitalize()} \d")).click()
    return tab.page.get_by_role("table", name="Jobs").locator("tbody tr")


def confirm(tab: Tab, action: str, name: str | None = None) -> None:
    """Submits the open dialog, which must demand `name` first."""
    dialog = tab.page.get_by_role("dialog")
    submit = dialog.get_by_role("button", name=action, exact=True)
    if name:
        expect(submit).to_be_disabled()
        dialog.get_by_label("to confirm").fill(name)
    submit.click()


def run_shown_command(tab: Tab, cluster: Cluster) -> None:
    """Runs the command that the open dialog shows."""
    command = shlex.split(tab.page.get_by_role("dialog").locator(".command code").inner_text())
    login = ["--token-file", cluster.token_file(cluster.root)] if cluster.root else []
    done = subprocess.run([cluster.binary, *login, *command[1:]], capture_output=True, timeout=30, check=False)
    assert done.returncode == 0, (command, done.stderr)


def check_lists(tab: Tab) -> None:
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    tab.go("streams", keyspace="default", tab="groups")
    expect(page.locator(".menu li")).to_contain_text(f"{WAITING + RUNNING + RETRYING + 1} jobs, {DEAD} dead")
    queues = page.get_by_role("table", name="Queues")
    counts = queues.locator("tbody tr").first.get_by_role("cell")
    expect(counts).to_contain_text(["emails", *map(str, (WAITING, RUNNING, RETRYING, 0, DEAD))])
    expect(page.get_by_role("main")).not_to_contain_text(re.compile(r"\b[Ll]ag\b"))

    rows = open_state(tab, "waiting")
    expect(rows).to_have_count(20)
    page.get_by_role("button", name="Next").click()
    expect(rows).to_have_count(WAITING - 20)
    expect(rows.last).to_contain_text(f"mail {DEAD + RETRYING + RUNNING + WAITING - 1} {HTML}")
    expect(open_state(tab, "running")).to_have_count(RUNNING)
    expect(rows.first.get_by_role("cell")).to_contain_text([HTML, "1", HTML, re.compile(r"in \d+ min")])
    open_state(tab, "dying")
    expect(page.get_by_text("No dying jobs")).to_be_visible()
    expect(open_state(tab, "retrying")).to_have_count(RETRYING)
    # The address has the stream and the state.
    page.reload()
    expect(rows.first.get_by_role("cell")).to_contain_text([HTML, "1", "in 3 days", f"timeout {HTML}"])
    tab.review("jobs")
    rows.first.get_by_role("button", name=f"0:{DEAD}").click()
    expect(dialog).to_contain_text(ERROR)
    expect(dialog.locator("pre")).to_have_text(f"mail {DEAD} {HTML}")
    tab.review("job")
    dialog.get_by_role("button", name="Close").click()

    queues.get_by_role("button", name="urgent").click()
    expect(page.get_by_role("heading", name="Jobs of urgent")).to_be_visible()
    expect(open_state(tab, "waiting")).to_contain_text(["call back"])
    open_state(tab, "dead")
    expect(page.get_by_text("No dead jobs")).to_be_visible()
    queues.get_by_role("button", name="emails").click()
    expect(rows.first.get_by_role("cell")).to_contain_text(["0:0", f"mail 0 {HTML}", "1", f"timeout {HTML}"])
    tab.review("dead-jobs")


def check_actions(tab: Tab, cluster: Cluster) -> None:
    page, dialog = tab.page, tab.page.get_by_role("dialog")

    def is_done(message: str) -> None:
        expect(page.locator("#toasts")).to_contain_text(message)
        expect(dialog).to_have_count(0)

    rows = open_state(tab, "retrying")
    expect(rows).to_have_count(RETRYING)
    rows.first.get_by_role("button", name="Run now").click()
    tab.lose_response(dialog.get_by_role("button", name="Run now"), "POST")
    confirm(tab, "Run now")
    is_done(f"Job 0:{DEAD} is ready")
    (job,) = cluster.admin("POST", f"{GROUP}/work", {"streams": ["emails"], "max": 1, "lease_ms": 1_800_000})["jobs"]
    assert (job["offset"], job["attempt"]) == (DEAD, 2), job

    open_state(tab, "running").filter(has_text=f"mail {DEAD} ").get_by_role("button", name="Cancel").click()
    tab.review("cancel-job")
    confirm(tab, "Cancel the job", f"0:{DEAD}")
    is_done(f"Cancelled job 0:{DEAD}")
    assert queue(cluster)["running"] == RUNNING

    # The dialog's command comes first, so the dialog finds the job finished.
    open_state(tab, "retrying").filter(has_text=f"mail {DEAD + 1} ").get_by_role("button", name="Cancel").click()
    run_shown_command(tab, cluster)
    confirm(tab, "Cancel the job", f"0:{DEAD + 1}")
    expect(dialog).to_contain_text("Nothing has changed")
    page.keyboard.press("Escape")
    rows.filter(has_text=f"mail {DEAD + 2} ").get_by_role("button", name="Run now").click()
    run_shown_command(tab, cluster)
    page.keyboard.press("Escape")

    open_state(tab, "dead").filter(has_text="mail 0 <").get_by_role("button", name="Return").click()
    confirm(tab, "Return")
    is_done("Returned job 0:0")
    rows.filter(has_text="mail 1 <").get_by_role("button", name="Cancel").click()
    confirm(tab, "Cancel the job", "0:1")
    is_done("Cancelled job 0:1")
    rows.filter(has_text="mail 2 <").get_by_role("button", name="Return").click()
    run_shown_command(tab, cluster)
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name=f"Dead {DEAD - 3}")).to_be_visible()
    waiting = queue(cluster)["waiting"]
    page.get_by_role("button", name="Return all").click()
    confirm(tab, "Return all", "emails")
    is_done(f"Returned {DEAD - 3} jobs")
    expect(page.get_by_text("No dead jobs")).to_be_visible()
    expect(page.get_by_role("button", name="Return all")).to_be_disabled()
    assert queue(cluster)["waiting"] == waiting + DEAD - 3


def check_losses(tab: Tab, cluster: Cluster) -> None:
    """A worker vanishes during a job's only attempt, and a trim removes two other jobs."""
    stream, take = f"{BASE}/streams/reports", {"streams": ["reports"], "max": 1}
    cluster.admin("PUT", stream, {"attempts_max": 1, "dead_letter": "failed"})
    cluster.admin("POST", f"{stream}/records/batch", {"records": [{"value": "report"}] * 3})
    cluster.admin("POST", f"{GROUP}/work", take | {"lease_ms": 500})
    wait_until("the lease has ended", lambda: queue(cluster, "reports")["dying"] == 1)
    tab.go("streams", keyspace="default", group=HTML, stream="reports", state="dying")
    expect(tab.page.locator(".stat", has_text="Dead")).to_contain_text("and 1 dying")
    tab.page.get_by_role("button", name="Run now").click()
    confirm(tab, "Run now")
    expect(tab.page.get_by_text("No dying jobs")).to_be_visible()
    (job,) = cluster.admin("POST", f"{GROUP}/work", take)["jobs"]
    assert (job["offset"], job["attempt"]) == (0, 2), job
    cluster.admin("POST", f"{GROUP}/jobs/cancel", {"stream": "reports", "partition": 0, "offset": 0})
    cluster.admin("POST", f"{stream}/trim", {"partition": 0, "before": 3})
    cluster.admin("POST", f"{GROUP}/work", take)
    expect(tab.page.get_by_text("Retention has removed 2 unfinished jobs")).to_be_visible()


def check_dead_letters(tab: Tab, cluster: Cluster) -> None:
    """Dead jobs are cancelled alone and together."""
    stream, toasts = f"{BASE}/streams/faxes", tab.page.locator("#toasts")
    cluster.admin("PUT", stream, {"dead_letter": "failed"})
    cluster.admin("POST", f"{stream}/records/batch", {"records": [{"value": "fax"}] * 3})
    jobs = cluster.admin("POST", f"{GROUP}/work", {"streams": ["faxes"], "max": 3})["jobs"]
    names = [{field: job[field] for field in ("stream", "partition", "offset", "token")} for job in jobs]
    cluster.admin("POST", f"{GROUP}/work", {"results": [name | {"action": "reject"} for name in names]})
    tab.go("streams", keyspace="default", group=HTML, stream="faxes", state="dead")
    rows = tab.page.get_by_role("table", name="Jobs").locator("tbody tr")
    expect(rows).to_have_count(3)
    rows.first.get_by_role("button", name="Cancel").click()
    confirm(tab, "Cancel the job", "0:0")
    expect(toasts).to_contain_text("Cancelled job 0:0")
    expect(tab.page.get_by_role("button", name="Dead 2")).to_be_visible()
    tab.page.get_by_role("button", name="Cancel all").click()
    confirm(tab, "Cancel all", "faxes")
    expect(toasts).to_contain_text("Cancelled 2 dead jobs")
    assert queue(cluster, "faxes")["dead"] == 0


def jobs(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with (
        with_users(options.binary, scratch, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        fill(cluster)
        check_lists(tab)
        check_actions(tab, cluster)
        check_losses(tab, cluster)
        check_dead_letters(tab, cluster)
    return "a queue's counts and lists are shown, and jobs are run, cancelled and returned, also by the shown commands"


def jobs_denied(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        fill(cluster)
        grants = [
            {"action": "read", "keyspace": "default", "kind": "groups"},
            {"action": "read", "keyspace": "default", "kind": "streams", "name": "emails"},
        ]
        with console_of(options, cluster, cluster.add_user("guest", grants)) as tab:
            page = tab.page
            tab.allow(403)
            tab.go("streams", keyspace="default", group=HTML, stream="urgent", state="waiting")
            expect(page.locator("[data-problem=PERMISSION_DENIED]")).to_contain_text("urgent")
            expect(page.get_by_role("table", name="Queues")).to_contain_text(str(DEAD))
            expect(page.get_by_role("main")).not_to_contain_text("call back")
            before = [queue(cluster)[state] for state in STATES]
            page.get_by_role("table", name="Queues").get_by_role("button", name="emails").click()
            expect(page.get_by_role("heading", name="Jobs of emails")).to_be_visible()
            open_state(tab, "retrying").first.get_by_role("button", name="Run now").click()
            confirm(tab, "Run now")
            expect(page.get_by_role("dialog").locator("[data-problem=PERMISSION_DENIED]")).to_contain_text("manage")
            assert [queue(cluster)[state] for state in STATES] == before
    return "a denied list leaves the counts, and a denied action names its permission"


PARTS: dict[str, harness.Part] = {"jobs": jobs, "jobs-denied": jobs_denied}
