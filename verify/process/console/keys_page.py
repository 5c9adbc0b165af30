"""The page Keys."""

import argparse
import random
import urllib.parse
from collections.abc import Iterator

from playwright.sync_api import Locator, expect
from quorate import InvalidArgumentError, tuple_key, tuple_parts

import harness
from browser import HTML, Tab, console_of
from fixture import with_users
from harness.cluster import Cluster

LEADERLESS = {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "eventual"}


def key_path(key: str | bytes, keyspace: str = "default", route: str = "keys") -> str:
    return f"/v1/keyspaces/{keyspace}/{route}/{urllib.parse.quote(key, safe='')}"


def entry(tab: Tab, name: str) -> Locator:
    """A key or a folder of the tree."""
    return (
        tab.page.get_by_role("list", name="Keys").get_by_role("link").filter(has=tab.page.get_by_text(name, exact=True))
    )


def value(tab: Tab) -> Locator:
    return tab.page.locator(".value")


def press(tab: Tab, name: str) -> None:
    tab.page.get_by_role("button", name=name, exact=True).last.click()


def write(tab: Tab, opener: str, **inputs: str) -> None:
    """Fills the dialog's inputs by their labels, and writes."""
    press(tab, opener)
    form = tab.page.get_by_role("dialog")
    for label, text in inputs.items():
        form.get_by_role("textbox", name=label, exact=True).fill(text)
    # In a leaderless keyspace, New key first finds that the key does not exist.
    with tab.expecting(*([404] if opener == "New key" else [])):
        press(tab, "Write")
        expect(form).to_have_count(0)


def browse(tab: Tab, cluster: Cluster) -> None:
    """Walks the tree with the keyboard, and shows a value in each form."""
    for number in range(60):
        cluster.admin("PUT", key_path(f"users/{number:03}"), b"v")
    cluster.admin("PUT", key_path(f"{HTML}/{HTML}"), HTML.encode())
    cluster.admin("PUT", key_path("config"), b'{"retries":3,"id":12345678901234567890}')
    tab.go("keys")
    expect(tab.page.get_by_role("list", name="Keys").get_by_role("link")).to_have_count(3)
    for name in f"{HTML}/", HTML:
        tab.press_until(entry(tab, name))
        tab.page.keyboard.press("Enter")
    expect(value(tab)).to_contain_text(HTML)
    tab.review("keys-html")

    tab.go("keys", prefix="users/")
    expect(entry(tab, "049")).to_be_visible()
    press(tab, "Next")
    entry(tab, "059").click()
    expect(value(tab)).to_be_visible()
    expect(entry(tab, "059")).to_have_attribute("aria-current", "true")
    expect(entry(tab, "049")).to_have_count(0)

    tab.go("keys", key="config")
    expect(value(tab)).to_contain_text('"id": 12345678901234567890')
    tab.page.get_by_label("Read level").select_option("eventual")
    expect(tab.page.get_by_text("get config --read eventual")).to_be_visible()
    expect(tab.page.locator(".receipt").last).to_contain_text('"requested": "eventual"')


def change(tab: Tab, cluster: Cluster) -> None:
    """Writes with conditions, watches, reads old revisions and deletes."""
    page, form = tab.page, tab.page.get_by_role("dialog")
    tab.go("keys", key="config")
    press(tab, "Watch the prefix")
    expect(page.locator(".card", has_text="Live changes").locator(".receipt")).to_be_visible()
    press(tab, "Edit")
    cluster.admin("PUT", key_path("config"), b"theirs")
    form.get_by_role("textbox", name="Value").fill("mine")
    expect(form).to_contain_text("put config mine --if-revision")
    with tab.expecting(412):
        press(tab, "Write")
        expect(form).to_contain_text("CONFLICT")
    tab.review("keys-conflict")
    press(tab, "Cancel")
    expect(page.get_by_role("table", name="Changes")).to_contain_text("theirs")
    expect(value(tab)).to_contain_text("theirs")
    write(tab, "Edit", Value="mine")
    expect(page.locator(".card", has_text="Wrote config").locator(".receipt")).to_contain_text("linearizable")
    expect(value(tab)).to_contain_text("mine")
    assert cluster.http(cluster.root, "GET", key_path("config")).body == b"mine"
    tab.review("keys")
    press(tab, "Stop")

    page.get_by_role("link", name="Show the previous version").click()
    expect(value(tab)).to_contain_text("theirs")
    expect(page.get_by_role("button", name="Edit")).to_have_count(0)
    page.get_by_role("link", name="Show the newest").click()
    press(tab, "Delete")
    form.get_by_label("to confirm").fill("config")
    with tab.expecting(404):
        page.keyboard.press("Enter")
        expect(page.get_by_text("The key does not exist")).to_be_visible()
        tab.go("keys")
        expect(page.get_by_text("No key is selected")).to_be_visible()
    expect(entry(tab, "config")).to_have_count(0)


def binary(tab: Tab, cluster: Cluster) -> None:
    """Bytes that are not text survive the form, the URL and a reload."""
    form = tab.page.get_by_role("dialog")
    tab.go("keys")
    press(tab, "New key")
    form.get_by_label("Percent-encoded").check()
    form.get_by_role("textbox", name="Key", exact=True).fill("a%00%fe")
    form.get_by_label("Bytes in hex").check()
    form.get_by_role("textbox", name="Value").fill("00 ff 0d")
    press(tab, "Write")
    expect(entry(tab, "a\\x00\\xfe")).to_be_visible()
    assert cluster.http(cluster.root, "GET", key_path(b"a\0\xfe")).body == b"\0\xff\r"
    tab.page.reload()
    expect(value(tab)).to_contain_text("00 ff 0d")
    expect(tab.page.get_by_text("get a%00%fe --percent")).to_be_visible()


def redis_types(tab: Tab, cluster: Cluster) -> None:
    client = cluster.redis(cluster.root)
    client.all(["ZADD", "ranks", 1.5, HTML], ["RPUSH", "jobs", "a", "b"], ["XADD", "events", "*", "kind", "paid"])
    client.close()
    tab.go("keys", key="ranks")
    expect(tab.page.get_by_role("row").filter(has_text=HTML)).to_contain_text("1.5")
    for key, title in {"jobs": "Redis list with 2 elements", "events": "Redis stream with 1 entry"}.items():
        tab.go("keys", key=key)
        expect(tab.page.get_by_text(title)).to_be_visible()
        expect(tab.page.get_by_role("button", name="Edit", exact=True)).to_have_count(0)
    tab.review("keys-redis")
    expect(tab.page.get_by_role("table", name="Content of the value")).to_contain_text("kind: paid")
    expect(tab.page.get_by_role("button", name="Hex")).to_have_count(0)


def redis_pages(tab: Tab, cluster: Cluster) -> None:
    # A hash or a set has several pages only above 1.5 MiB.
    client, names = cluster.redis(cluster.root), [f"{HTML} {number:02}".ljust(56_000, "x") for number in range(30)]
    for number, name in enumerate(names, 1):
        client.all(["RPUSH", "list", name], ["SADD", "set", name], ["HSET", "hash", name, number])
        client.all(["ZADD", "zset", number, name], ["XADD", "stream", f"{number}-0", "name", name])
    client.close()
    pairs = [[name, str(number)] for number, name in enumerate(names, 1)]
    singles, entries = [[name] for name in names], [[f"{number}-0", "name", name] for name, number in pairs]
    for kind, expected in {"list": singles, "set": singles, "hash": pairs, "zset": pairs, "stream": entries}.items():
        url = f"/v1/keyspaces/default/collections/{kind}?limit=10"
        pages = [cluster.admin("GET", url)]
        while pages[-1]["next"]:
            pages.append(cluster.admin("GET", f"{url}&cursor={pages[-1]['next']}"))
        rows = [row for page in pages for row in page["rows"]]
        assert len(pages) > 1 and (sorted(rows) if kind in ("set", "hash") else rows) == expected, kind
        assert cluster.http(cluster.root, "GET", f"{url}&cursor=x").status == 400
    assert cluster.http(cluster.root, "GET", "/v1/keyspaces/default/collections/none").status == 404
    tab.go("keys", key="list")
    content = tab.page.get_by_role("table", name="Content of the value").locator("tbody tr")
    expect(content).to_have_count(25)
    tab.page.locator(".card", has=content).get_by_role("button", name="Next").click()
    expect(content).to_have_text([f"{index}{names[index][:400]}…" for index in range(25, 30)])
    tab.review("keys-redis-list")


def expiries(tab: Tab, cluster: Cluster) -> None:
    client = cluster.redis(cluster.root)
    client.one("SET", "session", "ann", "EX", 3000)
    tab.go("keys", key="session")
    for value, keeps in ("bob", True), ("cay", False):
        expect(tab.page.get_by_text(", with lease 7")).to_be_visible()
        tab.page.get_by_role("button", name="Edit", exact=True).click()
        form = tab.page.get_by_role("dialog")
        form.get_by_role("textbox", name="Value").fill(value)
        form.get_by_label("Keep the expiry").set_checked(keeps)
        form.get_by_role("button", name="Write").click()
        expect(form).to_have_count(0)
        expect(tab.page.get_by_text(value, exact=True).first).to_be_visible()
        assert (client.one("GET", "session"), client.one("TTL", "session") > 0) == (value.encode(), keeps)
    client.close()


def keys(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with (
        with_users(options.binary, scratch, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        browse(tab, cluster)
        change(tab, cluster)
        # The read of a Redis-only key is refused, and the page then shows the notice of a list.
        tab.allow(400)
        redis_types(tab, cluster)
        redis_pages(tab, cluster)
        expiries(tab, cluster)
        binary(tab, cluster)
        with tab.expecting(offline=True):
            cluster.kill(cluster.entry_node)
            expect(tab.page.get_by_text("does not respond")).to_be_visible()
            expect(value(tab)).to_contain_text("00 ff 0d")
            tab.page.goto("about:blank")
    return "keys are listed, read, written, watched and deleted"


def edit_and_follow(tab: Tab, cluster: Cluster, keyspace: str) -> None:
    write(tab, "New key", Key="a", Value="first")
    expect(value(tab)).to_contain_text("first")
    write(tab, "Edit", Value="second")
    expect(value(tab)).to_contain_text("second")
    cluster.admin("PUT", key_path("a", keyspace), b"third")
    expect(value(tab)).to_contain_text("third")


def merge_siblings(tab: Tab, cluster: Cluster) -> None:
    cluster.admin("POST", key_path("k", "siblings", "values"), {"operations": [{"set": {"value": "other"}}]})
    press(tab, "Refresh")
    expect(tab.page.get_by_text("written concurrently")).to_be_visible()
    tab.review("keys-siblings")
    write(tab, "Edit", Value="merged")
    siblings = cluster.admin("GET", key_path("k", "siblings", "values"))["value"]
    assert [sibling["value"] for sibling in siblings] == ["merged"], siblings


def kinds_of_keyspaces(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    # The inputs of a first write, and a text that the value then shows.
    typed = {
        "counter": ({"Amount": "1234"}, "1,234"),
        "set": ({"Member": HTML}, HTML),
        "map": ({"Field": "name", "Value": HTML}, HTML),
        "sorted_set": ({"Member": HTML, "Score": "2.5"}, "2.5"),
        "siblings": ({"Value": HTML}, HTML),
    }
    with (
        with_users(options.binary, scratch, enforced=False) as cluster,
        console_of(options, cluster) as tab,
    ):
        page = tab.page
        contracts = {"paxos": {"replication": "paxos"}, "leaderless": LEADERLESS}
        contracts |= {kind: {"values": kind} | (LEADERLESS if kind == "siblings" else {}) for kind in typed}
        created = []
        for keyspace, contract in contracts.items():
            with harness.check(keyspace):
                cluster.create_keyspace(keyspace, contract)
                created.append(keyspace)

        tab.go("keys", keyspace=created[0])
        if "paxos" in created:
            expect(page.get_by_text("has no listing")).to_be_visible()
        for keyspace in created:
            page.get_by_label("Keyspace").select_option(keyspace)
            expect(page.get_by_role("button", name="Refresh")).to_be_visible()
            expect(page.get_by_text("No key is selected")).to_be_visible()
            if keyspace in typed:
                inputs, shown = typed[keyspace]
                write(tab, "New key", Key="k", **inputs)
                expect(page.locator(".stat, table").first).to_contain_text(shown)
            else:
                edit_and_follow(tab, cluster, keyspace)
            if keyspace == "siblings":
                merge_siblings(tab, cluster)

        members = [f"m{number:02}" for number in range(30)]
        cluster.admin("POST", key_path("many", "set", "values"), {"operations": [{"add": {"members": members}}]})
        tab.go("keys", keyspace="set", key="many")
        press(tab, "Next")
        expect(page.get_by_role("table").get_by_role("cell")).to_have_text(members[25:])
    return f"values are written and shown in these kinds of keyspaces: {', '.join(created)}"


def prefix_reader(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        for key in "shop/cart", "payroll/ada":
            cluster.admin("PUT", key_path(key), f"value of {key}".encode())
        clerk = cluster.add_user("clerk", [{"action": "read", "keyspace": "default", "prefix": "shop/"}])
        with console_of(options, cluster, clerk) as tab:
            page = tab.page
            tab.allow(403)
            tab.go("keys")
            expect(page.get_by_text("lacks read on the keys")).to_be_visible()
            expect(page.locator("body")).not_to_contain_text("payroll")
            tab.review("keys-denied")
            page.get_by_role("link", name="shop/").click()
            entry(tab, "cart").click()
            expect(value(tab)).to_contain_text("value of shop/cart")
            press(tab, "Edit")
            press(tab, "Write")
            expect(page.get_by_role("dialog")).to_contain_text("lacks write")
            press(tab, "Cancel")
            tab.go("keys", prefix="shop/", key="payroll/ada")
            expect(page.get_by_text("A permission is missing")).to_be_visible()
            expect(value(tab)).to_have_count(0)
            tab.go("keyspaces", keyspace="default")
            expect(page.get_by_text("lacks monitor")).to_be_visible()
            expect(page.get_by_text("When something fails")).to_be_visible()
    return "a user reads one prefix, and learns which permissions are missing"


def tuples(options: argparse.Namespace, scratch: str, dice: random.Random) -> str:
    with with_users(options.binary, scratch, enforced=False) as cluster, console_of(options, cluster) as tab:
        key = "order#a$20b~7B$22#!b17#!Y89#"
        for name in key, "plain#key", tuple_key(HTML):
            cluster.admin("PUT", key_path(name), b"v")
        tab.go("keys")
        expect(entry(tab, "plain#key")).to_be_visible()
        expect(entry(tab, f'("{HTML}")')).to_be_visible()
        entry(tab, shown := r'("order", "a b{\"", 17, -10)').click()
        expect(tab.page.get_by_role("heading", name=key)).to_be_visible()
        expect(tab.page.get_by_role("definition").filter(has_text=shown)).to_be_visible()
        tab.review("keys-tuple")

        keys = ["!s9223372036854775808#", "!Z9#", "!b07#", "$41#", "~7b#", *random_keys(dice)]
        decode = """async (keys) => {
          const { tupleText } = await import('/ui/lib/tuple.js');
          return keys.map((key) => tupleText(new TextEncoder().encode(key)));
        }"""
        for key, text in zip(keys, tab.page.evaluate(decode, keys), strict=True):
            assert text == text_of_client(key), f"{key!r} is shown as {text!r}"
    return f"tuples are decoded, and {len(keys)} keys agree with the Python client"


def random_keys(dice: random.Random) -> Iterator[str]:
    """Yields keys of tuples, each also with one wrong character."""
    characters = "#$~!{} 0129ABFYZabs"
    for _ in range(1000):
        number = dice.randrange(-(2**63), 2**63) >> dice.randrange(64)
        key = tuple_key("".join(dice.choices(characters, k=dice.randrange(5))), number)
        at = dice.randint(0, len(key))
        yield from (key, key[:at] + dice.choice(characters) + key[at + dice.randrange(2) :])


def text_of_client(key: str) -> str | None:
    try:
        parts = tuple_parts(key)
    except InvalidArgumentError:
        return None
    escapes = {code: f"\\x{code:02x}" for code in (*range(0x20), 0x7F)} | {ord(sign): f"\\{sign}" for sign in '"\\'}
    shown = (f'"{part.translate(escapes)}"' if isinstance(part, str) else str(part) for part in parts)
    return f"({', '.join(shown)})"


PARTS: dict[str, harness.Part] = {
    "keys": keys,
    "keys-kinds": kinds_of_keyspaces,
    "keys-prefix": prefix_reader,
    "keys-tuples": tuples,
}
