"""The page Top: in the lab, a hot key and a huge value are each found by clicks alone."""

import argparse
from random import Random
from urllib.parse import quote

from playwright.sync_api import expect

import harness
from browser import HTML, open_console
from fixture import exchange
from lab_process import Lab

HOT, HUGE = f"prices/{HTML}", b"exports/\xff\n"


def top(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with Lab(options.binary, scratch) as lab, open_console(options, lab.url) as tab:

        def send(node: int, key: str | bytes, value: bytes | None = None) -> None:
            method, path = "PUT" if value else "GET", f"/v1/keyspaces/default/keys/{quote(key)}"
            response = exchange(("127.0.0.1", lab.base + node), method, path, value, {"Quorate-Client": "till"})
            assert response.status < 300, response

        send(1, HUGE, b"x" * (1 << 20))
        send(1, HOT, b"twelve euros")
        for number in range(20):
            send(0, f"orders/{number}", b"x" * (100 + number))
        # The console asks node 0, which gets none of these reads.
        for number in range(600):
            send(1 + number % 2, HOT)

        page = tab.page
        page.goto(lab.url)
        page.get_by_role("navigation", name="Pages").get_by_role("link", name="Top").click()
        key, shard, user, large = (
            page.get_by_role("table", name=name).locator("tbody tr").first
            for name in ("Busiest keys", "Busiest shards", "Busiest users", "Largest keys")
        )
        for row, text in (key, HOT), (key, "~"), (shard, "default"), (user, "till"), (large, "1 MiB"):
            expect(row).to_contain_text(text)
        tab.review("top")
        key.get_by_role("link").click()
        expect(page.locator(".value")).to_contain_text("twelve euros")
        page.go_back()
        large.get_by_role("link", name=r"exports/\xff\x0a").click()
        expect(page.locator(".value")).to_contain_text("1 MiB")
        page.go_back()
        expect(key).to_be_visible()
        page.get_by_role("combobox", name="Keyspace").select_option("accept")
        expect(key).to_contain_text("accept")
    return "the hot key and the huge value lead their lists, and link to their values"


PARTS: dict[str, harness.Part] = {"top": top}
