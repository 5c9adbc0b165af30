"""A tab of Chromium with the console. Any error in the browser fails the test."""

import argparse
import functools
import re
import shutil
import tempfile
import urllib.parse
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any

from playwright.sync_api import ConsoleMessage, Dialog, Error, Locator, Page, Request, Route, expect, sync_playwright

import harness
from harness import programs
from harness.api_clients import Login
from harness.cluster import Cluster

# Text for keys, names and values. A page that parses it as HTML gets an element with the attribute `data-injected`.
HTML = "<img src=x onerror=alert(1) data-injected>"
# This node has a replica of every shard, since no other node shares its zone. It can serve pages while it is cut off.
FULL_NODE = 2
WAIT_MS = 20_000
WIDE, NARROW, HEIGHT = 1360, 380, 860
# Most presses of the Tab key on the way to a control.
TAB_STOPS_MAX = 200
AXE = "node_modules/axe-core/axe.min.js"
PACKAGE = Path(__file__).resolve().parents[3] / "shell/console"

REPORT_INJECTIONS = """new MutationObserver(() => {
  if (document.querySelector('[data-injected]')) console.error('text of a user became an element');
}).observe(document, {childList: true, subtree: true})"""
RUN_AXE = """async () => (await axe.run({preload: false, resultTypes: ['violations']})).violations
  .filter(({impact}) => impact === 'serious' || impact === 'critical')
  .map(({id, nodes}) => `${id}: ${nodes[0].html.slice(0, 200)}: ${nodes[0].failureSummary}`)"""

expect.set_options(timeout=WAIT_MS)


@functools.cache
def axe_source(given: Path | None) -> str:
    """Reads axe-core from the given file, from the console's installed packages, or from npm."""
    if given or (PACKAGE / AXE).exists():
        return (given or PACKAGE / AXE).read_text(encoding="utf-8")
    programs.need("npm")
    with tempfile.TemporaryDirectory() as folder:
        programs.prepare(["npm", "install", "--no-audit", "--no-fund", "--silent", "--prefix", folder, "axe-core@4"])
        return Path(folder, AXE).read_text(encoding="utf-8")


class Tab:
    def __init__(self, page: Page, url: str, options: argparse.Namespace) -> None:
        self.page, self.url, self._options = page, url, options
        self.errors: list[str] = []
        # The URLs of all requests so far.
        self.requests: list[str] = []
        self._statuses: set[int] = set()
        self._may_be_offline = False
        page.set_default_timeout(WAIT_MS)
        page.add_init_script(REPORT_INJECTIONS)
        page.on("console", self._on_message)
        page.on("pageerror", lambda error: self.errors.append(f"uncaught: {error.stack or error}"))
        page.on("dialog", self._on_dialog)
        page.on("request", self._on_request)
        if options.ui:
            page.route(f"{url}/ui/**", self._serve)

    def _on_message(self, message: ConsoleMessage) -> None:
        # Chromium logs each failed request as an error, also if the page handles the failure.
        status = re.match(r"Failed to load resource: the server responded with a status of (\d+)", message.text)
        is_offline = message.text.startswith("Failed to load resource: net::")
        is_expected = (status and int(status[1]) in self._statuses) or (is_offline and self._may_be_offline)
        if message.type == "error" and not is_expected:
            self.errors.append(f"{message.text} ({message.location['url']})")

    def _on_dialog(self, dialog: Dialog) -> None:
        self.errors.append(f"a script opened a dialog: {dialog.message}")
        dialog.dismiss()

    def _on_request(self, request: Request) -> None:
        self.requests.append(request.url)
        if not request.url.startswith((f"{self.url}/", "data:", "blob:")):
            self.errors.append(f"a request to another origin: {request.url}")

    def _serve(self, route: Route) -> None:
        name = urllib.parse.urlparse(route.request.url).path.removeprefix("/ui/")
        # The server's own index.html says whether it is the lab.
        is_lab = not name and "data-lab" in route.fetch().text()
        path = self._options.ui / (name or "index.html")
        if is_lab:
            route.fulfill(body=path.read_text().replace("<html", "<html data-lab", 1), content_type="text/html")
        elif path.exists():
            route.fulfill(path=path)
        else:
            # The build renders the manual, so the folder lacks it.
            route.continue_()

    def go(self, page: str, **selection: str) -> None:
        """Opens a page. Only the first call loads the document."""
        query = f"?{urllib.parse.urlencode(selection)}" if selection else ""
        self.page.goto(f"{self.url}/ui/#/{page}{query}")

    def allow(self, *statuses: int) -> None:
        """Accepts responses with these statuses from now on."""
        self._statuses |= set(statuses)

    @contextmanager
    def expecting(self, *statuses: int, offline: bool = False) -> Iterator[None]:
        """Accepts responses with these statuses inside the block, and with `offline` also failed connections."""
        before = self._statuses, self._may_be_offline
        self._statuses, self._may_be_offline = self._statuses | set(statuses), self._may_be_offline or offline
        yield
        # A round trip delivers the messages that the browser has logged so far.
        self.page.evaluate("0")
        self._statuses, self._may_be_offline = before

    def lose_response(self, submit: Locator, method: str) -> None:
        """Submits the open dialog. The node applies its request with this method, but the response is lost."""

        def lose(route: Route) -> None:
            if route.request.method != method or route.request.url.endswith("/v1/batch"):
                route.fallback()
                return
            assert route.fetch().ok
            route.abort()

        with self.expecting(offline=True), self.page.route(f"{self.url}/v1/**", lose):
            submit.click()
            # The dialog shows an earlier attempt's error until this attempt ends.
            expect(submit).not_to_have_attribute("aria-busy", "true")
            expect(self.page.get_by_role("dialog")).to_contain_text("The change may have been applied")

    def log_in(self, token: str) -> None:
        with self.expecting(401, 403):
            # This address requests no data.
            self.go("login")
            self.page.get_by_role("button", name="Log in").first.click()
            self.page.get_by_label("Password or token").fill(token)
            self.page.keyboard.press("Enter")
            expect(self.page.get_by_role("button", name="Log out")).to_be_visible()
        assert not any(token in url for url in [*self.requests, self.page.url]), "the token is in a URL"

    def press_until(self, target: Locator) -> None:
        """Presses the Tab key until the target has the focus."""
        expect(target).to_be_visible()
        for _ in range(TAB_STOPS_MAX):
            if target.evaluate("element => element === document.activeElement"):
                return
            self.page.keyboard.press("Tab")
        raise AssertionError(f"the keyboard does not reach {target}")

    def screenshot(self, name: str) -> None:
        if folder := self._options.screenshots:
            self.page.screenshot(path=folder / f"{name}.png", full_page=True)

    def review(self, name: str) -> None:
        """Checks the current view in light, in dark and on a phone: no serious finding of axe-core, and no sideways
        scrolling.
        """
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(axe_source(self._options.axe))
        findings = []
        for look, width in ("dark", WIDE), ("narrow", NARROW), ("light", WIDE):
            self.page.emulate_media(color_scheme="dark" if look == "dark" else "light")
            self.page.set_viewport_size({"width": width, "height": HEIGHT})
            self.screenshot(f"{name}-{look}")
            findings += [f"{look}: {finding}" for finding in self.page.evaluate(RUN_AXE)]
            if (content := self.page.evaluate("document.documentElement.scrollWidth")) > width:
                findings.append(f"{look}: the content has {content} pixels, and the window {width}")
        assert not findings, "\n".join([f"the view {name} has problems:", *findings])


@contextmanager
def open_console(options: argparse.Namespace, url: str, token: str | None = None, **context: Any) -> Iterator[Tab]:
    """Starts Chromium for the console at `url`, and logs in if there is a token. `context` is for `new_page`."""
    chromium = shutil.which("chromium") or shutil.which("chromium-browser")
    if not chromium:
        raise harness.NotRun("chromium is not installed")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--disable-gpu"])
        page = browser.new_page(viewport={"width": WIDE, "height": HEIGHT}, reduced_motion="reduce", **context)
        tab = Tab(page, url, options)
        try:
            if token:
                tab.log_in(token)
            yield tab
            tab.page.evaluate("0")
            assert not tab.errors, "\n".join(["the browser reported errors:", *tab.errors])
        except Exception as error:
            with suppress(Error):
                tab.screenshot("failure")
                error.add_note(f"at {tab.page.url}, with the errors {tab.errors}:")
                error.add_note(tab.page.locator("body").inner_text()[:3000])
            raise
        finally:
            browser.close()


def console_of(
    options: argparse.Namespace, cluster: Cluster, login: Login | None = None, node: int | None = None
) -> AbstractContextManager[Tab]:
    """Opens a node's console, by default the entry node's. Without `login`, the shape decides whether root logs in."""
    login = login or (cluster.root if cluster.shape.enforces_users else None)
    url = cluster.endpoint(cluster.entry_node if node is None else node)
    return open_console(options, url, login.token if login else None)
