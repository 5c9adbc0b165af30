"""The page Streams: records, the live tail, dead letters, the lag of a group, and the reset of its offsets."""

import argparse
import random
import shlex
import subprocess
from urllib.parse import quote

from playwright.sync_api import expect

import harness
from browser import HTML, console_of
from fixture import with_users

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
        dialog.get_by_label("Value").fill(f"-it's {HTML}")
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


PARTS: dict[str, harness.Part] = {"streams": streams, "wide-streams": wide_streams, "stream-sizes": sizes}
