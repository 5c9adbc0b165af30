"""The gate's short pass: each page of the navigation opens, and a key with HTML stays text."""

import argparse
import random
import urllib.parse

from playwright.sync_api import expect

import harness
from browser import HTML, Tab, console_of
from fixture import with_users


def open_pages(tab: Tab) -> list[str]:
    """Clicks each link of the navigation, and returns the pages' names."""
    tab.go("overview")
    title = tab.page.get_by_role("heading", level=1)
    expect(title).to_have_text("Overview")
    links = tab.page.get_by_role("navigation", name="Pages").get_by_role("link")
    names = links.all_inner_texts()
    for place, name in enumerate(names):
        links.nth(place).click()
        expect(title).to_have_text(name)
        expect(tab.page.locator("main .card").first).to_be_visible()
        expect(tab.page.locator(".loading, [data-problem]")).to_have_count(0)
    return names


def smoke(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    with with_users(options.binary, folder, nodes=3) as cluster:
        assert cluster.root
        cluster.admin("PUT", f"/v1/keyspaces/default/keys/{urllib.parse.quote(HTML)}", b"value")
        with console_of(options, cluster, cluster.root) as tab:
            names = open_pages(tab)
            tab.go("keys", keyspace="default")
            expect(tab.page.get_by_text(HTML).first).to_be_visible()
    return f"{len(names)} pages open after a login, and a key with HTML stays text"


PARTS: dict[str, harness.Part] = {"smoke": smoke}
