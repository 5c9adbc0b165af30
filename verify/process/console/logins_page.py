"""The ways to log in to the console, and the end of a right while the page is open."""

import argparse
import secrets
from random import Random

from playwright.sync_api import expect

import harness
from browser import FULL_NODE, console_of, open_console
from fixture import with_users
from harness import shapes
from harness.api_clients import key_path
from harness.cluster import wait_until
from harness.relays import Relays
from issuers import BINDING, cli, trusting
from tls_files import AUTHORITY, LOOPBACK, Folder

READ = [{"action": "read", "keyspace": "default"}]


def one_login(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with with_users(options.binary, scratch) as cluster:
        first, second = secrets.token_hex(8), secrets.token_hex(8)
        cluster.add_user("ann", [{"action": "monitor"}], password=f"{first}:{second}")
        with open_console(options, cluster.endpoint(cluster.entry_node)) as tab:
            page, dialog = tab.page, tab.page.get_by_role("dialog")
            tab.allow(401)
            tab.go("overview")
            buttons = page.get_by_role("button", name="Log in")
            expect(buttons).to_have_count(2)
            buttons.evaluate_all("all => all.forEach((button) => button.click())")
            expect(page.locator("dialog")).to_have_count(1)

            # HTTP would read this as the user `ann` with her password.
            dialog.get_by_label("User").first.fill(f"ann:{first}")
            dialog.get_by_label("Password or token").fill(second)
            page.keyboard.press("Enter")
            expect(dialog).to_contain_text("can log in only with a token")

            dialog.get_by_label("User").first.fill("ann")
            dialog.get_by_label("Password or token").fill(f"{first}:{second}")
            page.keyboard.press("Enter")
            expect(page.get_by_role("banner")).to_contain_text("ann")
            expect(page.locator("dialog")).to_have_count(0)
    return "two buttons open one dialog, and a colon in the name logs in no other user"


def certificate_login(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    files = Folder(options.binary, scratch)
    files.issue("own", AUTHORITY, LOOPBACK)
    files.issue("laptop", "basicConstraints=CA:FALSE", by="own")
    with with_users(options.binary, scratch, shape=shapes.SMALL) as cluster:
        cluster.add_user("ann", READ)
        cluster.admin("PUT", key_path("greeting"), b"hello")
        with console_of(options, cluster, cluster.root) as tab:
            tab.go("access", user="ann")
            tab.page.get_by_role("button", name="Certificates").click()
            tab.page.get_by_label("Common name to add").fill("laptop")
            tab.page.get_by_role("button", name="Save").click()
            expect(tab.page.locator(".facts")).to_contain_text("laptop (http)")

        cluster.kill(0)
        own, starts = f"{scratch}/own", cluster.log(0).count(" ready ")
        with cluster.config_path(0).open("a") as config:
            config.write(
                f'\n[http_tls]\ncertificate = "{own}.pem"\nkey = "{own}.key"\nclient_authority = "{own}.pem"\n'
            )
            config.write('client_certificates = "optional"\n')
        cluster.start(0)
        wait_until("the node serves TLS", lambda: cluster.log(0).count(" ready ") > starts)

        url = f"https://{cluster.address()}"
        laptop = {"origin": url, "certPath": f"{scratch}/laptop.pem", "keyPath": f"{scratch}/laptop.key"}
        # The browser does not know the test's authority.
        with open_console(options, url, ignore_https_errors=True, client_certificates=[laptop]) as tab:
            tab.go("keys", keyspace="default", key="greeting")
            expect(tab.page.get_by_role("main")).to_contain_text("hello")
            expect(tab.page.get_by_role("banner")).to_contain_text("ann")
            expect(tab.page.locator(".command").first).to_contain_text(f"--endpoints {url}")
        with open_console(options, url, ignore_https_errors=True) as tab:
            tab.allow(401)
            tab.go("keyspaces")
            expect(tab.page.get_by_role("main")).to_contain_text("Log in to continue")
    return "a certificate that the console has bound logs its user in, and a browser without it must log in"


def issuer_login(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with trusting(options, scratch) as (cluster, issuer):
        cluster.admin("PUT", key_path("shop/cart"), b"three apples")
        with open_console(options, cluster.endpoint(cluster.entry_node), issuer.token()) as tab:
            main = tab.page.get_by_role("main")
            tab.allow(401, 403)
            expect(tab.page.get_by_role("banner")).to_contain_text("corp:ann")
            tab.go("keys", keyspace="default", prefix="shop/", key="shop/cart")
            expect(main).to_contain_text("three apples")
            tab.go("keyspaces")
            expect(main.get_by_role("row", name="default")).to_be_visible()
            expect(main).to_contain_text("only the keyspaces in which you have a permission")

            cli(cluster, f"role unbind {BINDING}")
            expect(main).to_contain_text("Log in to continue")
            expect(main.get_by_role("table")).to_have_count(0)
    return "an issuer's token logs in, and the open page asks for a login once its binding is removed"


def withdrawn(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    relays = Relays()
    with with_users(options.binary, scratch, nodes=3, relays=relays) as cluster:
        cluster.admin("PUT", "/v1/keyspaces/default/streams/events", {})
        cluster.admin("POST", "/v1/keyspaces/default/streams/events/records", b"classified")
        with console_of(options, cluster, cluster.add_user("ann", READ), node=FULL_NODE) as tab:
            main = tab.page.get_by_role("main")
            tab.allow(403, 404, 503, 504)
            tab.go("streams", keyspace="default", stream="events")
            expect(main).to_contain_text("classified")

            relays.split([FULL_NODE])
            cluster.wait_leader([node for node in cluster.running() if node != FULL_NODE], keyspace="meta")
            cluster.admin("PATCH", "/v1/roles/user:ann", {"revoke": READ})
            expect(main.locator("[data-problem]").first).to_be_visible()
            expect(main).not_to_contain_text("classified")
            tab.screenshot("withdrawn-cut-off")
            relays.heal()
            expect(main).to_contain_text("A permission is missing")
            expect(main).not_to_contain_text("classified")
    return "a cut-off node's open page stops showing records, and names the lost permission after the heal"


PARTS: dict[str, harness.Part] = {part.__name__: part for part in (one_login, issuer_login, withdrawn)}
SHAPELESS_PARTS: dict[str, harness.Part] = {"certificate_login": certificate_login}
