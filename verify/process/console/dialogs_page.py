"""The dialogs of all pages store what the user sees, and store it once."""

import argparse
import random
import time

from playwright.sync_api import Locator, expect

import harness
from browser import Tab, console_of
from fixture import with_users
from harness.cluster import Cluster
from jobs_page import confirm, run_shown_command
from keys_page import LEADERLESS, key_path, press, write
from schedules_page import DAY_MS, STREAM, appended, rows_of

TTL_MS = 3_000_000
# The most that an edit may move an expiry: the time from the console's read to its write, on a loaded machine.
DRIFT_MS = 2000


class Key:
    """A key as another client sees it."""

    def __init__(self, tab: Tab, cluster: Cluster, keyspace: str, name: str) -> None:
        self.tab, self.cluster, self.keyspace, self.name = tab, cluster, keyspace, name
        self.plain, self.typed = key_path(name, keyspace), key_path(name, keyspace, "values")

    def put(self, value: str, query: str = "") -> None:
        self.cluster.admin("PUT", self.plain + query, value.encode())

    def get(self) -> str:
        return self.cluster.http(self.cluster.root, "GET", self.plain).body.decode()

    def operate(self, *operations: dict[str, object]) -> None:
        self.cluster.admin("POST", self.typed, {"operations": operations})

    def value(self) -> object:
        return self.cluster.admin("GET", self.typed)["value"]

    def expires_ms(self) -> int | None:
        expires_ms: int | None = self.cluster.admin("GET", f"{self.typed}?part=expiry")["expires_ms"]
        return expires_ms

    def open(self, action: str) -> Locator:
        """Loads the key's current state, and opens a dialog."""
        self.tab.page.goto("about:blank")
        self.tab.go("keys", keyspace=self.keyspace, key=self.name)
        press(self.tab, action)
        form = self.tab.page.get_by_role("dialog")
        expect(form).to_be_visible()
        return form


def typed_text(tab: Tab, cluster: Cluster) -> None:
    """Text that is typed at once reaches a text field, and its spaces toggle no option."""
    key = Key(tab, cluster, "default", "two words")
    key.put("")
    form = key.open("Edit")
    tab.page.keyboard.type("ca fe")
    press(tab, "Write")
    expect(form).to_have_count(0)
    assert key.get() == "ca fe"
    key.open("Delete")
    tab.page.keyboard.type(key.name)
    expect(form.get_by_label("to confirm")).to_have_value(key.name)
    expect(form.get_by_role("checkbox")).to_be_checked()


def unseen_values(tab: Tab, cluster: Cluster, keyspace: str, refusal: str) -> None:
    """New key, Edit and Delete leave a value that they have not shown, until the user clears the condition."""
    key = Key(tab, cluster, keyspace, "unseen")
    key.put("first")
    form = key.open("New key")
    form.get_by_role("textbox", name="Key", exact=True).fill(key.name)
    press(tab, "Write")
    expect(form.get_by_role("alert")).to_contain_text(refusal)
    assert key.get() == "first"
    tab.review(f"new-key-{keyspace}")
    key.open("Delete")
    key.put("second")
    confirm(tab, "Delete", key.name)
    expect(form.get_by_role("alert")).to_contain_text(refusal)
    key.open("Edit").get_by_role("textbox", name="Value").fill("mine")
    key.put("third")
    press(tab, "Write")
    expect(form.get_by_role("alert")).to_contain_text(refusal)
    assert key.get() == "third"
    form.get_by_label("Only if").uncheck()
    press(tab, "Write")
    expect(form).to_have_count(0)
    assert key.get() == "mine"
    key.open("Delete")
    confirm(tab, "Delete", key.name)
    expect(tab.page.get_by_text("The key does not exist")).to_be_visible()


def unseen_counts(tab: Tab, cluster: Cluster, keyspace: str, refusal: str) -> None:
    """Only an operation that merges is applied to a typed value that has changed."""
    key = Key(tab, cluster, keyspace, "visits")
    add: dict[str, object] = {"increment": {"by": 1}}
    key.operate(add)
    form = key.open("New key")
    form.get_by_role("textbox", name="Key", exact=True).fill(key.name)
    form.get_by_label("Operation").select_option("Reset to 0")
    press(tab, "Write")
    expect(form.get_by_role("alert")).to_contain_text(refusal)
    key.open("Delete")
    key.operate(add)
    confirm(tab, "Delete", key.name)
    expect(form.get_by_role("alert")).to_contain_text(refusal)
    key.open("Edit").get_by_label("Operation").select_option("Reset to 0")
    key.operate(add)
    press(tab, "Write")
    expect(form.get_by_role("alert")).to_contain_text(refusal)
    form.get_by_label("Operation").select_option("Add")
    expect(form.get_by_role("checkbox")).to_have_count(0)
    form.get_by_label("Amount").fill("10")
    press(tab, "Write")
    expect(form).to_have_count(0)
    assert key.value() == 13
    key.open("Edit").get_by_label("Operation").select_option("Reset to 0")
    press(tab, "Write")
    expect(form).to_have_count(0)


def leaderless_expiries(tab: Tab, cluster: Cluster) -> None:
    """An edit keeps the expiry that the key has at the write, whatever the browser's clock says."""
    tab.page.clock.set_fixed_time(0)
    for keyspace in "leaderless", "siblings":
        key = Key(tab, cluster, keyspace, "session")
        key.operate({"set": {"value": "ann"}}, {"expire": {"ttl_ms": TTL_MS}})
        form = key.open("Edit")
        expect(tab.page.get_by_role("definition").filter(has_text="in ")).to_contain_text("min")
        form.get_by_role("textbox", name="Value").fill("bob")
        tab.review(f"edit-{keyspace}")
        key.operate({"expire": {"ttl_ms": 2 * TTL_MS}})
        before = key.expires_ms()
        press(tab, "Write")
        expect(form).to_have_count(0)
        after = key.expires_ms()
        assert before and after and abs(after - before) < DRIFT_MS, (keyspace, before, after)
        key.open("Edit").get_by_role("textbox", name="Value").fill("cay")
        run_shown_command(tab, cluster)
        assert key.expires_ms(), "the shown command drops the expiry"
        key.open("Edit").get_by_label("Keep the expiry").uncheck()
        press(tab, "Write")
        expect(form).to_have_count(0)
        assert key.expires_ms() is None


def unseen(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        tab.allow(404, 412)
        typed_text(tab, cluster)
        unseen_values(tab, cluster, "default", "CONFLICT")
        cluster.create_keyspace("counters", {"values": "counter"})
        unseen_counts(tab, cluster, "counters", "CONFLICT")
        with harness.check("leaderless"):
            for keyspace, kind in {"leaderless": "register", "likes": "counter", "siblings": "siblings"}.items():
                cluster.create_keyspace(keyspace, LEADERLESS | {"values": kind})
            unseen_values(tab, cluster, "leaderless", "nothing was sent")
            unseen_counts(tab, cluster, "likes", "nothing was sent")
            leaderless_expiries(tab, cluster)
    return "typed text is stored as text, unseen values stay, and an edit keeps the expiry"


def submit_twice(tab: Tab, action: str, method: str) -> None:
    """Loses the response to the open dialog's request, and submits the dialog again."""
    form = tab.page.get_by_role("dialog")
    submit = form.get_by_role("button", name=action, exact=True)
    tab.lose_response(submit, method)
    submit.click()
    expect(form).to_have_count(0)


def repeated_keys(tab: Tab, cluster: Cluster) -> None:
    cluster.create_keyspace("counters", {"values": "counter"})
    counter = Key(tab, cluster, "counters", "visits")
    counter.operate({"increment": {"by": 1}})
    counter.open("Edit").get_by_label("Amount").fill("10")
    submit_twice(tab, "Write", "POST")
    assert counter.value() == 11
    write(tab, "Edit", Amount="10")
    assert counter.value() == 21, "a new dialog is a new change"

    key = Key(tab, cluster, "default", "config")
    key.put("first")
    form = key.open("Edit")
    form.get_by_label("Only if").uncheck()
    form.get_by_role("textbox", name="Value").fill("typo")
    tab.lose_response(form.get_by_role("button", name="Write"), "PUT")
    form.get_by_role("textbox", name="Value").fill("corrected")
    submit_twice(tab, "Write", "PUT")
    assert key.get() == "corrected", "other input is another change"


def repeated_without_keys(tab: Tab, cluster: Cluster) -> None:
    """A change that takes no idempotency key is not sent again."""
    form = tab.page.get_by_role("dialog")

    def submit_in_vain(action: str) -> None:
        submit = form.get_by_role("button", name=action, exact=True)
        tab.lose_response(submit, "POST")
        submit.click()
        expect(form).to_contain_text("so nothing was sent")
        tab.page.keyboard.press("Escape")

    with harness.check("leaderless"):
        cluster.create_keyspace("likes", LEADERLESS | {"values": "counter"})
        counter = Key(tab, cluster, "likes", "visits")
        counter.operate({"increment": {"by": 1}})
        counter.open("Edit").get_by_label("Amount").fill("10")
        submit_in_vain("Write")
        assert counter.value() == 11

    cluster.admin("POST", "/v1/users", {"name": "clerk"})
    tab.go("access", tab="tokens")
    press(tab, "Create token")
    form.get_by_label("User", exact=True).fill("clerk")
    submit_in_vain("Create")
    assert [token["user"] for token in cluster.admin("GET", "/v1/tokens")["tokens"]].count("clerk") == 1


def repeated_records(tab: Tab, cluster: Cluster) -> None:
    page, form = tab.page, tab.page.get_by_role("dialog")

    def store(value: str) -> None:
        cluster.admin("PUT", f"{STREAM}/schedules/sweep", {"record": {"value": value}, "every_ms": 366 * DAY_MS})
        due_ms = round(time.time() * 1000) + DAY_MS
        cluster.admin("PUT", f"{STREAM}/delayed/later", {"record": {"value": value, "deliver_at_ms": due_ms}})

    cluster.admin("PUT", STREAM, {})
    store("swept")
    tab.go("streams", keyspace="default", stream="emails")
    press(tab, "Append")
    form.get_by_label("Value").fill("typed")
    submit_twice(tab, "Append", "POST")
    rows_of(tab, "Schedules").get_by_role("button", name="Run now").click()
    submit_twice(tab, "Run now", "POST")
    assert appended(cluster) == ["typed", "swept"]

    for table, action in ("Schedules", "Run now"), ("Delayed records", "Append now"):
        store("shown")
        rows_of(tab, table).filter(has_text="shown").get_by_role("button", name=action).click()
        store("replaced")
        with tab.expecting(412):
            confirm(tab, action)
            expect(form).to_contain_text("client has replaced")
        page.keyboard.press("Escape")
    assert appended(cluster) == ["typed", "swept"]
    rows_of(tab, "Delayed records").filter(has_text="replaced").get_by_role("button", name="Cancel").click()
    form.get_by_label("to confirm").fill("later")
    submit_twice(tab, "Cancel the record", "DELETE")


def repeated_reset(tab: Tab, cluster: Cluster) -> None:
    """The repetition of a reset leaves the offset that a consumer has committed since."""
    form, group = tab.page.get_by_role("dialog"), "/v1/keyspaces/default/groups/senders"

    def commit(offset: int) -> None:
        cluster.admin("PUT", f"{group}/offsets", {"offsets": [{"stream": "emails", "partition": 0, "next": offset}]})

    commit(2)
    tab.go("streams", keyspace="default", group="senders")
    press(tab, "Reset offsets")
    press(tab, "Dry run")
    form.get_by_label("to confirm").fill("senders")
    tab.lose_response(form.get_by_role("button", name="Reset offsets"), "PUT")
    commit(1)
    confirm(tab, "Reset offsets")
    expect(form).to_have_count(0)
    assert [at["committed"] for at in cluster.admin("GET", group)["partitions"]] == [1]


def repeated(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        repeated_keys(tab, cluster)
        repeated_without_keys(tab, cluster)
        repeated_records(tab, cluster)
        repeated_reset(tab, cluster)
    return "a dialog that is submitted again after a lost response changes nothing twice"


PARTS: dict[str, harness.Part] = {"dialogs-unseen": unseen, "dialogs-repeated": repeated}
