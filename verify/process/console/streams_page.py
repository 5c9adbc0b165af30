"""The page Streams: records, the live tail, dead letters, the lag of a group, and the reset of its offsets."""

import argparse
import random
import shlex
import subprocess
from urllib.parse import quote

from playwright.sync_api import expect

import harness
from browser import HTML, Tab, console_of
from fixture import with_users
from harness.cluster import Cluster
from jobs_page import confirm, run_shown_command

BASE = "/v1/keyspaces/default"
GROUP = f"{BASE}/groups/{quote(HTML, safe='')}"


def streams(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with (
        with_users(options.binary, scratch, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        page, dialog = tab.page, tab.page.get_by_role("dialog")

        def append(*values: str) -> None:
            records = [{"key": HTML, "value": value, "headers": [{"name": HTML, "value": HTML}]} for value in values]
            cluster.admin("POST", f"{BASE}/streams/jobs/records/batch", {"records": records})

        def lag() -> int:
            return sum(at["lag"] for at in cluster.admin("GET", GROUP)["partitions"])

        tab.go("streams", keyspace="default")
        expect(page.get_by_text("No streams in default")).to_be_visible()
        cluster.admin("PUT", f"{BASE}/streams/failed", {})
        with harness.check("dead_letters") as outcome:
            cluster.admin("PUT", f"{BASE}/streams/jobs", {"attempts_max": 1, "dead_letter": "failed"})
        if not (has_dead_letters := outcome.verdict == "passed"):
            cluster.admin("PUT", f"{BASE}/streams/jobs", {})
        append(HTML, *(f"job {number}" for number in range(1, 30)))
        # The first record fails its only attempt, so the second poll moves it to the dead letters.
        poll = {"stream": "jobs", "member": HTML, "max": 1}
        token = cluster.admin("POST", f"{GROUP}/poll", poll)["token"]
        result = {"retry_in_ms": 0} if has_dead_letters else {"next": 1}
        cluster.admin("POST", f"{GROUP}/commit", {"stream": "jobs", "partition": 0, "token": token, **result})
        cluster.admin("POST", f"{GROUP}/poll", {**poll, "wait_ms": 5000})

        tab.go("streams", keyspace="default", stream="jobs")
        records = page.get_by_role("table", name="Records")
        expect(records).to_contain_text("job 29")
        if has_dead_letters:
            expect(page.get_by_role("table", name="Dead letters")).to_contain_text(f"jobs 0:0, group {HTML}")
        append("tailed")
        expect(records).to_contain_text("tailed")
        tab.review("streams")

        page.get_by_label("Records: offset or time").fill("0")
        page.keyboard.press("Enter")
        records.get_by_role("button", name="0", exact=True).click()
        expect(dialog.locator("pre")).to_have_text(HTML)
        dialog.get_by_role("button", name="Close").click()

        page.get_by_role("button", name="Append").click()
        dialog.get_by_role("textbox", name="Value", exact=True).fill(f"-it's {HTML}")
        command = shlex.split(dialog.locator(".command code").inner_text())
        dialog.get_by_role("button", name="Append").click()
        expect(records.get_by_text(f"-it's {HTML}")).to_have_count(1)
        root = cluster.root if cluster.shape.enforces_users else None
        login = ["--token-file", cluster.token_file(root)] if root else []
        subprocess.run([options.binary, *login, *command[1:]], check=True, capture_output=True, timeout=30)
        expect(records.get_by_text(f"-it's {HTML}")).to_have_count(2)

        page.get_by_role("button", name="Consumer groups").click()
        expect(page.get_by_role("heading", name=HTML)).to_be_visible()
        expect(page.get_by_role("table", name="Partitions")).to_contain_text(HTML)
        tab.review("groups")
        for position, effect, expected in (
            ("latest", "skip 32 offsets and process 0", 0),
            ("earliest", "skip 0 offsets and process 33", 33),
        ):
            before = lag()
            page.get_by_role("button", name="Reset offsets").click()
            dialog.get_by_label("Continue at").select_option(position)
            dialog.get_by_role("button", name="Dry run").click()
            expect(dialog).to_contain_text(effect)
            expect(dialog.get_by_role("button", name="Reset offsets")).to_be_disabled()
            assert lag() == before, "the dry run changed the offsets"
            dialog.get_by_label("to confirm").fill(HTML)
            dialog.get_by_role("button", name="Reset offsets").click()
            expect(dialog).to_have_count(0)
            assert lag() == expected
    return "records, tail and dead letters are shown; the append's command works; a reset follows its dry run"


def wide_streams(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with (
        with_users(options.binary, scratch, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        page = tab.page
        names = {f"s-{number:02}": 1 for number in range(45)} | {"wide": 1024}
        requests = [
            {"method": "PUT", "path": f"{BASE}/streams/{name}", "json": {"partitions": partitions}}
            for name, partitions in names.items()
        ]
        cluster.admin("POST", "/v1/batch", {"requests": requests})
        record = {"value": "far away", "partition": 1000}
        cluster.admin("POST", f"{BASE}/streams/wide/records/batch", {"records": [record]})
        cluster.admin("PUT", f"{GROUP}/offsets", {"offsets": [{"stream": "wide", "partition": 0, "next": 0}]})

        tab.go("streams", keyspace="default", stream="wide", partition="999")
        expect(page.get_by_text("Partition 999 is empty")).to_be_visible()
        tab.go("streams", keyspace="default", stream="wide")
        expect(page.get_by_role("spinbutton", name="Partition")).to_have_value("1000")
        expect(page.get_by_role("table", name="Records")).to_contain_text("far away")
        expect(page.locator(".menu li")).to_have_count(20)
        page.get_by_role("button", name="Next").first.click()
        expect(page.locator(".menu li").first).to_contain_text("s-20")
        page.get_by_label("Start at name").fill("s-41")
        expect(page.locator(".menu li").first).to_contain_text("s-41")
        tab.go("streams", keyspace="default", group=HTML)
        expect(page.get_by_role("table", name="Partitions").locator("tbody tr").first).to_contain_text("1000")
        entries = page.evaluate("performance.getEntriesByType('resource').map((e) => [e.decodedBodySize, e.name])")
        size, url = max(entry for entry in entries if "/v1/" in entry[1])
        assert 0 < size < 16 * 1024, f"{url} has {size} bytes"
    return f"with 1,024 partitions, the largest response has {size} bytes"


def sizes(options: argparse.Namespace, scratch: str, dice: random.Random) -> str:
    with (
        with_users(options.binary, scratch, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        cluster.admin("PUT", f"{BASE}/streams/photos", {})
        cluster.admin("PUT", f"{BASE}/keys/index", dice.randbytes(100 * 1024))
        for size in "300 KiB", "500 KiB":
            cluster.admin("POST", f"{BASE}/streams/photos/records", dice.randbytes(200 * 1024))
            for name in "overview", "keyspaces":
                tab.go(name)
                expect(tab.page.get_by_role("table", name="Keyspaces")).to_contain_text(size)
            # The verification takes a checkpoint, which moves the record into a file.
            cluster.wait_same_hash()
        tab.go("keyspaces", keyspace="default")
        expect(tab.page.locator(".stat", has_text="Size")).to_contain_text("400 KiB in streams")
        cluster.admin("DELETE", f"{BASE}/streams/photos")
        expect(tab.page.locator(".stat", has_text="Size").locator("strong")).to_have_text("100 KiB")
    return "a keyspace's size follows its streams, before and after a checkpoint"


def check_large_records(tab: Tab, cluster: Cluster) -> None:
    """Older and Newer pass every record, although a response has only a few of them."""
    cluster.admin("PUT", f"{BASE}/streams/photos", {})
    for _ in range(30):
        cluster.admin("POST", f"{BASE}/streams/photos/records", b"x" * 150_000)
    tab.go("streams", keyspace="default", stream="photos")
    offsets = tab.page.get_by_role("table", name="Records").locator("td:first-child")
    for turn, first in (None, 18), ("Older", 6), ("Older", 0), ("Newer", 12):
        if turn:
            tab.page.get_by_role("button", name=turn).click()
        expect(offsets).to_have_text([str(offset) for offset in reversed(range(first, first + 12))])


def check_positions(tab: Tab, cluster: Cluster) -> None:
    """An offset is typed as the table shows it, and no other text passes as a date."""
    cluster.admin("PUT", f"{BASE}/streams/orders", {})
    for _ in range(6):
        cluster.admin("POST", f"{BASE}/streams/orders/records/batch", {"records": [{"value": "order"}] * 200})
    tab.go("streams", keyspace="default", stream="orders")
    seek = tab.page.get_by_label("Records: offset or time")
    oldest = tab.page.get_by_role("table", name="Records").locator("td:first-child").last
    for text, shown in ("1,001", "1,001"), ("1,01", None), ("2020-02-30", None), ("2020-02-29 14:00", "0"):
        seek.fill(text)
        seek.press("Enter")
        assert seek.evaluate("input => input.validity.valid") == (shown is not None), text
        if shown:
            expect(oldest).to_have_text(shown)


def check_removed(tab: Tab, cluster: Cluster) -> None:
    """A dry run counts only the records that the stream still has."""
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    cluster.admin("PUT", f"{GROUP}/offsets", {"offsets": [{"stream": "orders", "partition": 0, "next": 10}]})
    page.get_by_role("button", name="Trim").click()
    dialog.get_by_label("First offset to keep").fill("1,100")
    confirm(tab, "Trim", "orders")
    expect(page.locator("#toasts")).to_contain_text("now starts at offset 1,100")
    tab.go("streams", keyspace="default", group=HTML)
    page.get_by_role("button", name="Reset offsets").click()
    dialog.get_by_label("Continue at").select_option("offset")
    dialog.get_by_role("textbox", name="Offset").fill("1,001")
    confirm(tab, "Dry run")
    expect(dialog).to_contain_text("Offset 1001 was removed")
    dialog.get_by_label("Continue at").select_option("latest")
    confirm(tab, "Dry run")
    expect(dialog).to_contain_text("would skip 100 offsets and process 0 offsets again")
    expect(dialog).to_contain_text("no longer has 1,090 offsets")
    page.keyboard.press("Escape")
    with tab.expecting(404):
        page.get_by_role("button", name="Delete the group").click()
        confirm(tab, "Delete", HTML)
        expect(page.get_by_text("No groups in default")).to_be_visible()


def check_life(tab: Tab, cluster: Cluster) -> None:
    """A stream is created, changed, protected and deleted."""
    page, dialog, url = tab.page, tab.page.get_by_role("dialog"), f"{BASE}/streams/mail"
    tab.go("streams", keyspace="default", stream="orders")
    page.get_by_role("button", name="New stream").click()
    dialog.get_by_role("textbox", name="Name", exact=True).fill("mail")
    dialog.get_by_label("Partitions").fill("2")
    dialog.get_by_label("Retention size").fill("2GiB")
    tab.review("new-stream")
    # The dialog finds the contract that its command has stored.
    run_shown_command(tab, cluster)
    confirm(tab, "Create")
    expect(page.locator("#toasts")).to_contain_text("already exists with this contract")
    expect(page.get_by_role("heading", name="mail")).to_be_visible()

    page.get_by_role("button", name="Contract").click()
    expect(dialog.get_by_label("Retention size")).to_have_value("2GiB")
    dialog.get_by_label("Retention size").fill("")
    dialog.get_by_label("Retention time").fill("36h")
    expect(dialog).to_contain_text("--retention-s 36h --unset retention-bytes")
    confirm(tab, "Save")
    expect(page.get_by_text("Records are removed after 36 h.")).to_be_visible()
    contract = cluster.admin("GET", url)["contract"]
    assert (contract["partitions"], contract["retention_s"], contract["retention_bytes"]) == (2, 129_600, None)

    page.get_by_role("button", name="Protection").click()
    confirm(tab, "Protect")
    expect(dialog).to_have_count(0)
    assert cluster.http(cluster.root, "DELETE", url).status >= 400
    page.get_by_role("button", name="Protection").click()
    confirm(tab, "Lift the protection", "mail")
    expect(dialog).to_have_count(0)
    with tab.expecting(404):
        page.get_by_role("button", name="Delete the stream").click()
        confirm(tab, "Delete", "mail")
        expect(page.get_by_role("heading", name="orders")).to_be_visible()
    assert cluster.http(cluster.root, "GET", url).status == 404


def management(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        for check in check_large_records, check_positions, check_removed, check_life:
            check(tab, cluster)
    return "pages omit no large record, offsets mean what was typed, and streams and groups are managed"


PARTS: dict[str, harness.Part] = {
    "streams": streams,
    "wide-streams": wide_streams,
    "stream-sizes": sizes,
    "stream-management": management,
}
