"""The page Access as an administrator, and all pages as a user without permissions."""

import argparse
import random
import shlex
import subprocess
from urllib.parse import quote

from playwright.sync_api import expect

import harness
from browser import HTML, Tab, console_of
from fixture import add_redis_user, with_users
from harness.api_clients import Login

BASE = "/v1/keyspaces/default"
PRIVATE = "classified"


def access(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        assert cluster.root
        with console_of(options, cluster, cluster.root) as tab:
            page, dialog = tab.page, tab.page.get_by_role("dialog")

            def submit(action: str, name: str | None = None) -> None:
                if name:
                    expect(dialog.get_by_role("button", name=action)).to_be_disabled()
                    dialog.get_by_label("to confirm").fill(name)
                dialog.get_by_role("button", name=action).click()

            tab.go("access", tab="roles")
            page.get_by_role("button", name="Add role").click()
            dialog.get_by_role("textbox", name="Role").fill(HTML)
            dialog.get_by_label("Applies to").select_option("keys")
            dialog.get_by_label("Text").fill(HTML)
            command = shlex.split(dialog.locator(".command code").inner_text())
            submit("Grant")
            page.get_by_role("button", name=HTML).click()
            expect(page.get_by_role("table", name="Grants")).to_contain_text(f"keys that begin with {HTML}")
            tab.review("roles")
            role = f"/v1/roles/{quote(HTML, safe='')}"
            granted = cluster.admin("GET", role)["grants"]
            page.get_by_role("button", name="Revoke").click()
            submit("Revoke", HTML)
            expect(page.get_by_text("No grants")).to_be_visible()
            login = ["--token-file", cluster.token_file(cluster.root)]
            subprocess.run([options.binary, *login, *command[1:]], check=True, capture_output=True, timeout=30)
            assert cluster.admin("GET", role)["grants"] == granted, f"{command} grants something else"

            tab.go("access", tab="users")
            page.get_by_role("button", name="Add user").click()
            dialog.get_by_label("Name").fill(HTML)
            dialog.get_by_label("Roles").fill(HTML)
            dialog.get_by_label("Password").fill(PRIVATE)
            expect(dialog.locator(".command")).to_contain_text("--password-file -")
            expect(dialog.locator(".command")).not_to_contain_text(PRIVATE)
            submit("Add")
            page.get_by_role("button", name=HTML).click()
            page.get_by_role("button", name="Create token").click()
            dialog.get_by_label("Label").fill(HTML)
            submit("Create")
            user = Login(HTML, page.get_by_role("dialog", name="Copy the token now").locator("code").inner_text())
            dialog.get_by_role("button", name="Close").click()
            assert cluster.http(user, "GET", "/v1/whoami").json()["roles"] == [HTML]
            tab.review("users")

            tab.go("access", tab="tokens")
            row = page.get_by_role("table", name="tokens").get_by_role("row").filter(has_text=HTML)
            expect(row).to_be_visible()
            tab.review("tokens")
            number = row.locator("td").first.inner_text()
            row.get_by_role("button", name="Revoke").click()
            submit("Revoke", number)
            expect(row).to_have_count(0)
            assert cluster.http(user, "GET", "/v1/whoami").status == 401

            tab.go("access", user=HTML)
            page.get_by_role("button", name="Remove").click()
            submit("Remove", HTML)
            expect(page.get_by_role("table", name="users")).not_to_contain_text(HTML)

            tab.go("access", tab="audit")
            expect(page.get_by_role("table", name="Audit log")).to_contain_text(HTML)
            tab.review("audit")
    return "a role, a user and a token are created, used and removed, and the audit log shows it"


def denied(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        with harness.check("degrade") as outcome:
            cluster.create_keyspace(PRIVATE, {"on_partition": "degrade"})
        if outcome.verdict != "passed":
            cluster.create_keyspace(PRIVATE)
        cluster.admin("PUT", f"{BASE}/keys/{PRIVATE}", PRIVATE.encode())
        cluster.admin("PUT", f"{BASE}/streams/{PRIVATE}", {})
        offsets = [{"stream": PRIVATE, "partition": 0, "next": 0}]
        cluster.admin("PUT", f"{BASE}/groups/{PRIVATE}/offsets", {"offsets": offsets})
        with harness.check("lock"):
            cluster.admin("POST", f"{BASE}/locks/{PRIVATE}", {"ttl_ms": 600_000})
        cluster.grant(PRIVATE, [{"action": "monitor"}])
        cluster.add_user(PRIVATE, roles=[PRIVATE])
        # The page, its selection, and the text that names the missing permission.
        pages: list[tuple[str, dict[str, str], str]] = [
            ("overview", {}, "lacks monitor"),
            ("keyspaces", {}, "permission"),
            ("keys", {"keyspace": "default"}, "read --keyspace default"),
            ("streams", {"keyspace": "default"}, "read --keyspace default"),
            ("locks", {"keyspace": "default"}, "write --keyspace default"),
            ("streams", {"keyspace": "default", "tab": "groups"}, "read --keyspace default"),
            ("attention", {}, "the permission read"),
            ("access", {"tab": "users"}, "the permission admin"),
            ("access", {"tab": "roles"}, "the permission admin"),
            ("access", {"tab": "tokens"}, "the permission admin"),
            ("access", {"tab": "audit"}, "lacks audit"),
        ]
        with console_of(options, cluster, cluster.add_user("guest")) as tab:
            tab.allow(403)
            main = tab.page.get_by_role("main")
            for name, selection, permission in pages:
                # A new document cannot still show the text of the previous view.
                tab.page.goto("about:blank")
                tab.go(name, **selection)
                expect(main).to_contain_text(permission)
                expect(main.locator(".loading")).to_have_count(0)
                assert PRIVATE not in tab.page.content(), f"the page {name} shows data"
                if name == "locks":
                    tab.review("denied")

            # The same check finds data once the user has the permission.
            cluster.grant("user:guest", [{"action": "read", "keyspace": "default"}])
            tab.go("streams", keyspace="default")
            expect(main).to_contain_text(PRIVATE)
    return f"{len(pages)} views show no data, and name the missing permission"


def save(tab: Tab, action: str, report: str) -> None:
    """Submits the open dialog, which must close with this report."""
    tab.page.get_by_role("dialog").get_by_role("button", name=action).click()
    expect(tab.page.get_by_role("dialog")).to_have_count(0)
    expect(tab.page.locator("#toasts")).to_contain_text(report)


def user_names(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster, console_of(options, cluster, cluster.root) as tab:
        page, dialog = tab.page, tab.page.get_by_role("dialog")
        names = "bo:b", "..", "."
        for name in names:
            add_redis_user(cluster, name)
            tab.go("access", user=name)
            page.get_by_role("button", name="Remove").click()
            dialog.get_by_label("to confirm").fill(name)
            save(tab, "Remove", "Removed the user")
            expect(page.get_by_text("The selected user is not in the list")).to_be_visible()
        page.get_by_role("button", name="Add user").click()
        with tab.expecting(409, 422):
            for name in names:
                dialog.get_by_label("Name").fill(name)
                dialog.get_by_role("button", name="Add").click()
                expect(dialog).to_contain_text(f'"{name}" is not valid as the name of a user')
        assert [user["name"] for user in cluster.admin("GET", "/v1/users")["users"]] == ["admin"]
    return "the names that HTTP cannot carry are refused, and existing users of these names can be removed"


def user_settings(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with with_users(options.binary, scratch) as cluster, console_of(options, cluster, cluster.root) as tab:
        page, dialog = tab.page, tab.page.get_by_role("dialog")
        role, url = "north, east", f"/v1/roles/{quote('north, east')}"
        for number in range(30):
            cluster.admin("POST", "/v1/users", {"name": f"clerk-{number:02}"})
        tab.go("access", tab="roles")
        for report in "Granted the permission", "Nothing was changed":
            page.get_by_role("button", name="Add role").click()
            dialog.get_by_role("textbox", name="Role").fill(role)
            dialog.get_by_label("Applies to").select_option("keys")
            dialog.get_by_label("Whose names").select_option("start")
            dialog.get_by_label("Text").fill("a")
            dialog.get_by_label("Up to").fill("m")
            tab.screenshot("grant-range")
            save(tab, "Grant", report)
        page.get_by_role("button", name=role).click()
        expect(page.get_by_role("table", name="Grants")).to_contain_text("keys from a to m")
        page.get_by_role("button", name="Audit", exact=True).click()
        dialog.get_by_label("Recorded requests").select_option("writes")
        save(tab, "Save", "The audit level is writes")
        assert cluster.admin("GET", url)["audit"] == "writes"

        tab.go("access", tab="users")
        page.get_by_role("button", name="clerk-23").click()
        expect(page.get_by_role("heading", name="clerk-23")).to_be_in_viewport()
        page.get_by_role("button", name="Edit roles").click()
        save(tab, "Save", "Nothing was changed: no role differs")
        page.get_by_role("button", name="Edit roles").click()
        dialog.get_by_label("Roles").fill(role)
        save(tab, "Save", "Changed the roles")
        page.get_by_role("button", name="Limits").click()
        dialog.get_by_label("Requests per second").press_sequentially("1,001")
        expect(dialog.locator(".command")).to_contain_text("user set clerk-23 --requests-per-s 1001")
        save(tab, "Save", "Changed the limits")
        user = cluster.admin("GET", "/v1/users/clerk-23")
        assert (user["roles"], user["limits"]["requests_per_s"]) == ([role], 1001), user
        tab.review("user-settings")

        page.get_by_role("button", name="Add user").click()
        dialog.get_by_label("Name").fill("admin")
        with tab.expecting(409):
            dialog.get_by_role("button", name="Add").click()
            expect(dialog.locator("[data-problem=CONFLICT] strong")).to_contain_text('The user "admin" already exists')
        tab.screenshot("user-exists")
    return "a range, an audit level and limits are set, a selected user is in view, and reports say what happened"


PARTS: dict[str, harness.Part] = {part.__name__: part for part in (access, denied, user_names, user_settings)}
