"""The page API shows the OpenAPI document, and the manual opens from the console."""

import argparse
import random

from playwright.sync_api import expect

import harness
from browser import console_of
from harness.cluster import Cluster


def api(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    with (
        Cluster(options.binary, f"{folder}/data", nodes=1) as cluster,
        console_of(options, cluster) as tab,
    ):
        page = tab.page
        document = cluster.admin("GET", "/v1/openapi.json")
        title = page.get_by_role("heading", level=2)
        for path, item in document["paths"].items():
            for method in item.keys() - {"parameters"}:
                tab.go("api", request=item[method]["operationId"])
                expect(title).to_have_text(f"{method.upper()} {path}")
        for name in document["components"]["schemas"]:
            tab.go("api", body=name)
            expect(title).to_have_text(name)

        page.get_by_role("searchbox").fill("put /keys/")
        page.get_by_role("list", name="Requests").get_by_role("link").click()
        expect(page.get_by_role("table", name="Parameter")).to_contain_text("Idempotency-Key")
        page.get_by_role("searchbox").fill("")
        tab.review("api")
        page.get_by_role("link", name="Problem").first.click()
        expect(page.get_by_role("table", name="Field")).to_contain_text("retry_safe")
    return f"{len(document['paths'])} paths and their bodies open"


def manual(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    with Cluster(options.binary, f"{folder}/data", nodes=1) as cluster, console_of(options, cluster) as tab:
        page = tab.page
        tab.go("api")
        page.goto(f"{tab.url}{page.get_by_role('link', name='Manual', exact=True).get_attribute('href')}")
        expect(page.locator("article abbr")).to_have_count(0)
        sidebar = page.get_by_role("navigation", name="Contents")
        sidebar.get_by_role("link", name="Python client").click()
        expect(page.get_by_role("heading", level=1)).to_contain_text("Python")
        expect(sidebar.locator("[aria-current]")).to_have_text("Python client")
        tab.review("manual")
        page.get_by_role("searchbox").fill("renew a certificate")
        page.get_by_role("link", name="\u203a Renew a certificate").first.click()
        expect(page.get_by_role("heading", name="Renew a certificate", exact=True)).to_be_in_viewport()
    return "the manual opens from the console, and its sidebar and its search lead to a page"


PARTS: dict[str, harness.Part] = {"api": api, "manual": manual}
