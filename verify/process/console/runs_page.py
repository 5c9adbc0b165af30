"""The page Runs: functions, lists of runs, a run's timeline, and the actions that start and mend a run."""

import argparse
import random
import re
from collections.abc import Callable

from playwright.sync_api import Locator, expect
from quorate import Client, Credentials, Function, Keyspace, Reject, Run, Step

import harness
from browser import HTML, Tab, console_of
from fixture import with_users
from harness.cluster import Cluster
from jobs_page import confirm, run_shown_command

# A page has 20 runs, and 50 rows of a timeline.
QUEUED, CHILDREN = 23, 60
# A browser's numbers cannot hold it.
LARGE = 2**63 + 1


class Shop:
    """Two functions, whose workers run only when the test calls `work`."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.is_closed = True
        self.order: Function = keyspace.function("order")(self._order)
        self.pack: Function = keyspace.function("pack")(lambda _run, number: number)

    def _order(self, run: Run, kind: object) -> object:
        if kind == "bulk":
            children = [run.start(f"box-{number}", self.pack, number) for number in range(CHILDREN)]
            return sum(run.gather("boxes", children))
        run.step("reserve", lambda _: HTML, undo=(lambda _: None) if kind == "undone" else None)
        run.step("charge", self._charge)
        address = run.wait("address", timeout_s=86_400)
        return run.step("a label", self._label(address))

    def _charge(self, step: Step) -> str:
        if step.attempt == 1:
            raise ConnectionError(f"busy {HTML}")
        return "paid"

    def _label(self, address: object) -> Callable[[Step], object]:
        def label(_: Step) -> object:
            if self.is_closed:
                raise Reject("the post is closed")
            return address

        return label

    def work(self) -> None:
        """Runs both functions until their runs wait for a signal. A minute ends each backoff."""
        for _ in range(2):
            for function in self.order, self.pack:
                function.worker(on_error=lambda *_: None).run_until_idle()
            self.order.advance_time(60)


def client_of(cluster: Cluster) -> Client:
    assert cluster.root
    return Client(cluster.endpoints(), credentials=Credentials(token=cluster.root.token))


def rows(tab: Tab, name: str) -> Locator:
    return tab.page.get_by_role("table", name=name).locator("tbody tr")


def state(tab: Tab) -> Locator:
    return tab.page.locator("main .facts dd").first


def press(tab: Tab, name: str) -> Locator:
    """Presses a button of the page, and returns the dialog."""
    tab.page.get_by_role("main").get_by_role("button", name=name, exact=True).click()
    return tab.page.get_by_role("dialog")


def close(dialog: Locator) -> None:
    dialog.get_by_role("button", name=re.compile("^(Cancel|Close)$")).click()


def check_lists(tab: Tab) -> None:
    page = tab.page
    tab.go("runs", keyspace="default")
    counts = rows(tab, "Functions").first.get_by_role("cell")
    expect(counts).to_have_text(["order", str(QUEUED), "0", "2", "0", "0", "1", "7 days"])
    tab.review("functions")
    counts.get_by_role("link", name=str(QUEUED)).click()
    expect(rows(tab, "Runs")).to_have_count(20)
    page.get_by_role("button", name="Next").click()
    expect(rows(tab, "Runs")).to_have_count(QUEUED - 20)
    page.get_by_label("Exact key").fill(HTML)
    expect(page.get_by_text("No queued runs with this key")).to_be_visible()
    press(tab, "Waiting")
    # The address has both filters.
    page.reload()
    expect(rows(tab, "Runs")).to_contain_text([re.compile(rf"{re.escape(HTML)}.*waiting.*waits for address, until")])
    tab.review("runs")
    with tab.expecting(404):
        page.get_by_label("ID of a run").fill("a/../b ?")
        page.keyboard.press("Enter")
        expect(page.locator("[data-problem=KEY_NOT_FOUND]")).to_be_visible()
        page.get_by_role("navigation", name="Path").get_by_role("link", name="order").click()
        expect(page.get_by_label("Exact key")).to_have_value(HTML)


def check_timeline(tab: Tab) -> None:
    page, steps = tab.page, rows(tab, "Steps")
    tab.go("runs", keyspace="default", function="order", id=HTML)
    expect(steps.get_by_role("button")).to_have_text(["reserve", "charge", "address"])
    expect(steps.nth(1).get_by_role("cell")).to_contain_text(["charge", "step", "completed", "2", f"busy {HTML}"])
    expect(steps.last.locator("line.span.idle")).to_have_attribute("x2", "100.00%")
    begins = [float(str(bar.get_attribute("x1")).removesuffix("%")) for bar in steps.locator("line.span").all()]
    assert 0 <= begins[0] <= begins[1] <= begins[2] < 100, begins
    tab.review("run")
    dialog = press(tab, "reserve")
    expect(dialog.locator("pre")).to_have_text(f'"{HTML}"')
    close(dialog)

    tab.go("runs", keyspace="default", function="order", id="bulk")
    expect(page.get_by_text(f"{CHILDREN} of {CHILDREN} ended")).to_be_visible()
    page.get_by_role("button", name="Next").click()
    expect(steps.get_by_role("button")).to_have_text([*(f"box-{n}" for n in range(50, CHILDREN)), "boxes"])
    steps.get_by_role("link", name="child").last.click()
    expect(page.get_by_role("heading", name=f"Run bulk~order~box-{CHILDREN - 1}")).to_be_in_viewport()
    page.get_by_role("link", name="order bulk").click()
    expect(page.locator("pre").last).to_have_text(str(sum(range(CHILDREN))))


def check_signal_and_resumption(tab: Tab, shop: Shop) -> None:
    tab.go("runs", keyspace="default", function="order", id=HTML)
    dialog = press(tab, "Send a signal")
    expect(dialog.get_by_label(re.compile("^Name"))).to_have_value("address")
    dialog.locator("textarea").fill("Oslo")
    confirm(tab, "Send")
    expect(dialog).to_contain_text("Nothing was sent, because the value is not JSON")
    dialog.locator("textarea").fill(str(LARGE))
    tab.review("signal")
    tab.lose_response(dialog.get_by_role("button", name="Send", exact=True), "POST")
    confirm(tab, "Send")
    expect(dialog).to_contain_text("already has a signal of this name")
    close(dialog)

    shop.work()
    expect(state(tab)).to_have_text("failed")
    expect(tab.page.locator("main .facts")).to_contain_text(re.compile("the post is closed.*a label", re.DOTALL))
    shop.is_closed = False
    press(tab, "Resume")
    confirm(tab, "Resume")
    expect(tab.page.get_by_text("Resumed the run.")).to_be_visible()
    with tab.expecting(offline=True):
        tab.page.context.set_offline(True)
        expect(tab.page.get_by_text("This page shows the state of")).to_be_visible()
        shop.work()
        tab.page.context.set_offline(False)
        expect(state(tab)).to_have_text("completed")
    expect(rows(tab, "Steps").get_by_role("button")).to_have_text(["reserve", "charge", "address", "a label"])
    expect(rows(tab, "Steps").last).not_to_contain_text("the post is closed")
    assert shop.order.result(HTML) == LARGE


def check_cancellation_and_deletion(tab: Tab, cluster: Cluster, shop: Shop) -> None:
    tab.go("runs", keyspace="default", function="order", id="undone")
    press(tab, "Wake")
    confirm(tab, "Wake")
    expect(tab.page.get_by_text("Queued a wakeup for the run")).to_be_visible()
    press(tab, "Cancel the run")
    confirm(tab, "Cancel the run", "undone")
    expect(state(tab)).to_contain_text("stopping")
    shop.work()
    expect(state(tab)).to_have_text("cancelled")
    expect(rows(tab, "Steps").last).to_contain_text(re.compile("undo:reserve.*completed"))

    with tab.expecting(404):
        dialog = press(tab, "Delete")
        run_shown_command(tab, cluster)
        confirm(tab, "Delete", "undone")
        expect(dialog).to_contain_text("the run no longer exists")
        close(dialog)
        tab.go("runs", keyspace="default", function="order", id=HTML)
        expect(state(tab)).to_have_text("completed")
        press(tab, "Delete")
        confirm(tab, "Delete", HTML)
        expect(tab.page.get_by_role("heading", name="Runs of order")).to_be_visible()
    assert not list(shop.order.list(key=HTML))


def check_start(tab: Tab, cluster: Cluster, shop: Shop) -> None:
    tab.go("runs", keyspace="default", function="pack")
    expect(tab.page.get_by_role("heading", name="Runs of pack")).to_be_visible()
    dialog = press(tab, "Start a run")
    dialog.locator("textarea").fill(str(LARGE))
    dialog.get_by_label(re.compile("^Key")).fill("ann")
    dialog.get_by_label(re.compile("^ID")).fill("-1,001")
    run_shown_command(tab, cluster)
    confirm(tab, "Start")
    expect(dialog).to_contain_text("a run with this ID exists, and is queued")
    dialog.get_by_label(re.compile("^ID")).fill("..")
    confirm(tab, "Start")
    expect(tab.page.get_by_text("The run waits for a worker.")).to_be_visible()
    dialog = press(tab, "Send a signal")
    dialog.get_by_label(re.compile("^Name")).fill("early")
    run_shown_command(tab, cluster)
    confirm(tab, "Send")
    expect(dialog).to_contain_text("already has a signal of this name")
    close(dialog)
    shop.work()
    assert {run.id: shop.pack.result(run.id) for run in shop.pack.list(key="ann")} == {"-1,001": LARGE, "..": LARGE}


def runs(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster, client_of(cluster) as client:
        shop = Shop(client.keyspace())
        shop.order.start(HTML, "tea", key=HTML)
        for kind in "undone", "bulk":
            shop.order.start(kind, kind)
        shop.work()
        for number in range(QUEUED):
            shop.order.start(str(number), "tea")
        with console_of(options, cluster, cluster.root) as tab:
            check_lists(tab)
            check_timeline(tab)
            check_signal_and_resumption(tab, shop)
            check_cancellation_and_deletion(tab, cluster, shop)
            check_start(tab, cluster, shop)
    return "runs are listed and drawn, and are started, signalled, resumed, cancelled and deleted"


def runs_denied(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster, client_of(cluster) as client:
        shop = Shop(client.keyspace())
        shop.order.start("17", "tea")
        shop.pack.start("18", 1)
        grants = [{"action": "read", "keyspace": "default", "kind": "streams", "name": "_runs.order"}]
        with console_of(options, cluster, cluster.add_user("guest", grants)) as tab:
            tab.allow(403)
            tab.go("runs", keyspace="default")
            expect(rows(tab, "Functions")).to_contain_text(["order"])
            expect(rows(tab, "Functions")).to_have_count(1)
            expect(tab.page.get_by_text("only the functions whose runs you may read")).to_be_visible()
            tab.go("runs", keyspace="default", function="order", id="17")
            dialog = press(tab, "Cancel the run")
            confirm(tab, "Cancel the run", "17")
            expect(dialog.locator("[data-problem=PERMISSION_DENIED]")).to_contain_text("_runs.order")
            assert shop.order.status("17").state == "queued"
    return "a reader is told that the list omits functions, and a denied cancellation names its permission"


PARTS: dict[str, harness.Part] = {"runs": runs, "runs-denied": runs_denied}
