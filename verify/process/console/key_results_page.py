"""The page Keys shows the present, says what a change has done, and shows a result where the user looks."""

import argparse
import random

from playwright.sync_api import expect

import harness
from browser import Tab, console_of
from dialogs_page import Key
from fixture import with_users
from harness.cluster import Cluster
from jobs_page import confirm, run_shown_command
from keys_page import LEADERLESS, entry, key_path, press, value, write


def current_values(tab: Tab, cluster: Cluster) -> None:
    """The value follows the key after a cut of the network, and after a conflict."""
    page, key = tab.page, Key(tab, cluster, "default", "mode")
    key.put("first")
    tab.go("keys", key=key.name)
    expect(value(tab)).to_contain_text("first")
    with tab.expecting(offline=True):
        page.context.set_offline(True)
        key.put("second")
        expect(page.locator(".beside .stale")).to_contain_text("Not updated since")
        page.context.set_offline(False)
        expect(value(tab)).to_contain_text("second")
        expect(page.locator(".stale")).to_have_count(0)

    # The paused clock stops the periodic reads, so only the refusal can cause a read.
    page.clock.install(time=0)
    form = key.open("Edit")
    page.clock.pause_at(3600)
    expect(page.locator(".stale")).to_have_count(0)
    key.put("third")
    with tab.expecting(412):
        press(tab, "Write")
        expect(form).to_contain_text("CONFLICT")
    expect(value(tab)).to_contain_text("third")
    page.clock.resume()


def watched_key(tab: Tab, cluster: Cluster) -> None:
    tab.page.goto("about:blank")
    tab.go("keys", key="mode")
    press(tab, "Watch the key")
    card = tab.page.locator(".card", has_text="Live changes of the key mode")
    expect(card.locator(".receipt")).to_be_visible()
    expect(card.locator(".command")).to_contain_text("watch mode")
    for name in "mode/more", "other", "mode":
        cluster.admin("PUT", key_path(name), b"watched")
    expect(card.get_by_role("table").get_by_role("link")).to_have_text(["mode"])
    press(tab, "Stop")


def long_list(tab: Tab, cluster: Cluster) -> None:
    for number in range(50):
        cluster.admin("PUT", key_path(f"users/{number:02}"), f"user {number}".encode())
    tab.go("keys", prefix="users/")
    for width, number in (1360, 49), (380, 0):
        tab.page.set_viewport_size({"width": width, "height": 700})
        entry(tab, f"{number:02}").click()
        expect(value(tab)).to_contain_text(f"user {number}")
        expect(value(tab)).to_be_in_viewport()
    tab.page.set_viewport_size({"width": 1360, "height": 860})


def without_effect(tab: Tab, cluster: Cluster) -> None:
    key = Key(tab, cluster, "default", "gone")
    key.put("here")
    key.open("Delete").get_by_label("Only if").uncheck()
    cluster.admin("DELETE", key.plain)
    confirm(tab, "Delete", key.name)
    expect(tab.page.get_by_text("gone is unchanged: the key did not exist")).to_be_visible()

    cluster.create_keyspace("sets", {"values": "set"})
    members = Key(tab, cluster, "sets", "team")
    members.operate({"add": {"members": ["ann"]}})
    tab.go("keys", keyspace="sets", key="team")
    write(tab, "Edit", Member="ann")
    expect(tab.page.get_by_text("team is unchanged: the set already had the member")).to_be_visible()


def new_expiries(tab: Tab, cluster: Cluster) -> None:
    key = Key(tab, cluster, "default", "ticket")
    key.put("open")
    form = key.open("Edit")
    form.get_by_label("Expires in").fill("2")
    press(tab, "Write")
    expect(form).to_contain_text("is not a duration")
    form.get_by_label("Expires in").fill("3h")
    tab.review("keys-expiry")
    press(tab, "Write")
    expect(tab.page.get_by_role("definition").filter(has_text="in 3 h")).to_be_visible()
    assert key.get() == "open" and key.expires_ms()

    with harness.check("leaderless"):
        cluster.create_keyspace("likes", LEADERLESS | {"values": "counter"})
        likes = Key(tab, cluster, "likes", "post")
        likes.operate({"increment": {"by": 1}})
        likes.open("Edit").get_by_label("Operation").select_option("Set the expiry")
        form.get_by_label("Expires in").fill("3h")
        run_shown_command(tab, cluster)
        assert likes.expires_ms()
        likes.open("Edit").get_by_label("Operation").select_option("Remove the expiry")
        press(tab, "Write")
        expect(form).to_have_count(0)
        assert (likes.value(), likes.expires_ms()) == (1, None)


def results(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        tab.allow(404)
        for check in current_values, watched_key, long_list, without_effect, new_expiries:
            check(tab, cluster)
    return "a value stays current and in the window, a watch follows one key, and a key gets an expiry"


def range_reader(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        for key in "a", "m/1", "n", "z":
            cluster.admin("PUT", key_path(key), b"v")
        ranges = {"start": "b", "end": "c"}, {"start": "m", "end": "o"}
        clerk = cluster.add_user("clerk", [{"action": "read", "keyspace": "default", **bounds} for bounds in ranges])
        with console_of(options, cluster, clerk) as tab:
            page = tab.page
            tab.allow(403)
            tab.go("keys")
            page.get_by_role("link", name="from b and before c").click()
            expect(page.get_by_text("This range has no keys")).to_be_visible()
            page.get_by_role("navigation", name="Folders").get_by_role("link", name="default").click()
            page.get_by_role("link", name="from m and before o").click()
            expect(page.get_by_text("The list has only the keys from m and before o")).to_be_visible()
            expect(page.get_by_role("list", name="Keys").get_by_role("link")).to_contain_text(["m/", "n"])
            tab.review("keys-range")
    return "a user with grants for ranges sees each range's keys, and its bounds"


PARTS: dict[str, harness.Part] = {"keys-results": results, "keys-range": range_reader}
