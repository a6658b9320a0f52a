"""Drives the web UI in the Chromium that is installed on this host.

    with chromium() as browser, Visit(browser, "https://127.0.0.1:8001") as visit:
        page = visit.open("/hosts", token=token)        # a Playwright page, signed in
        expect(page.get_by_role("heading", name="Hosts")).to_be_visible()

A visit fails when it ends if one of its pages logged an error, violated the Content Security
Policy, or sent a request to a server other than the node.

Playwright's blocking API occupies the thread's event loop, so a test that uses this module cannot
be a coroutine.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Literal, Self
from urllib.parse import urlsplit

from playwright.sync_api import (
    Browser,
    ConsoleMessage,
    Dialog,
    Page,
    ViewportSize,
    expect,
    sync_playwright,
)

Theme = Literal["light", "dark"]
THEMES: tuple[Theme, ...] = ("light", "dark")
DESKTOP = ViewportSize(width=1280, height=800)
PHONE = ViewportSize(width=390, height=844)
TIMEOUT_MS = 1000 * float(os.environ.get("WEB_TEST_SECONDS", "60"))
"""How long a test waits for the page. A shorter wait makes failures quicker during development."""
TOKEN_KEY = "blixard.token"

_FLAGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-proxy-server",
)
_NETWORK_CHANGED = "net::ERR_NETWORK_CHANGED"
_REPORT_VIOLATIONS = """
addEventListener("securitypolicyviolation", (event) => console.error(
  `Content Security Policy: ${event.violatedDirective} blocked ${event.blockedURI}`));
"""
# Chromium logs every failed response as an error. These statuses answer a user's invalid input,
# such as the dry run of a half-filled form, and the page displays them.
_REJECTED_INPUT = re.compile(r"Failed to load resource: .* status of (400|404|409|412) ")


@contextmanager
def chromium(reachable: Sequence[str] = ()) -> Iterator[Browser]:
    """Start a headless Chromium that can connect only to loopback and to the given hosts."""
    program = shutil.which("chromium") or shutil.which("chromium-browser")
    assert program, "Chromium is not installed. Run scripts/setup --dev"
    exceptions = "".join(f", EXCLUDE {host}" for host in ("127.*", "localhost", *reachable))
    flags = [*_FLAGS, f"--host-resolver-rules=MAP * ~NOTFOUND{exceptions}"]
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=flags)
        try:
            yield browser
        finally:
            browser.close()


class Visit:
    """One user's browser profile, whose pages are the tabs of one window.

    :param origin: the node's HTTPS endpoint.
    :param other_origins: further servers that the pages may contact.
    :ivar questions: what the pages have asked before leaving a form; ``beforeunload`` for a reload.
    :ivar agrees: the answer to those questions.
    """

    def __init__(
        self,
        browser: Browser,
        origin: str,
        *,
        theme: Theme = "light",
        viewport: ViewportSize = DESKTOP,
        other_origins: Sequence[str] = (),
    ) -> None:
        self.origin = origin
        self.problems: list[str] = []
        self.questions: list[str] = []
        self.agrees = True
        self._allowed = [re.compile(_NETWORK_CHANGED)]
        self._servers = {urlsplit(url).netloc for url in (origin, *other_origins)}
        self.context = browser.new_context(
            ignore_https_errors=True,  # the cluster's own CA signed the node's certificate
            color_scheme=theme,
            viewport=viewport,
            reduced_motion="reduce",
            locale="en-GB",
            timezone_id="UTC",
            permissions=["clipboard-read", "clipboard-write"],
        )
        self.context.set_default_timeout(TIMEOUT_MS)
        self.context.add_init_script(_REPORT_VIOLATIONS)
        self.context.on("console", self._check_message)
        self.context.on("weberror", lambda error: self._report(f"uncaught: {error.error.stack}"))
        self.context.on("request", lambda request: self._check_url(request.url))
        self.context.on("dialog", self._answer)
        self.context.on("page", self._watch_sockets)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.context.close()
        if error_type is None:
            self.check()

    def url(self, route: str) -> str:
        """Return the address of a route such as ``/hosts/n1``."""
        return f"{self.origin}/ui/#{route}"

    def open(self, route: str = "/", *, token: str = "") -> Page:
        """Open a route in a new tab. With a token, the tab starts signed in."""
        page = self.context.new_page()
        if token:
            # The marker keeps a reload after a sign-out from signing in again.
            page.add_init_script(
                f"""if (location.origin === {json.dumps(self.origin)} && !sessionStorage.seeded) {{
                  sessionStorage.seeded = "yes";
                  sessionStorage.setItem({json.dumps(TOKEN_KEY)}, {json.dumps(token)});
                }}"""
            )
        page.goto(self.url(route))
        return page

    def open_loaded(self, route: str = "/", *, token: str = "") -> Page:
        """Open a route like `open`, and wait until the screen has loaded.

        Chromium aborts its requests whenever a network interface of this machine changes, which
        tests with real guests cause. The page is then loaded again.
        """
        known = len(self.problems)

        def is_aborted() -> bool:
            return any(_NETWORK_CHANGED in problem for problem in self.problems[known:])

        page = self.open(route, token=token)
        while True:
            if not is_aborted():  # without its first script, the page never gets a heading
                wait_loaded(page)
            if not is_aborted():
                return page
            del self.problems[known:]
            page.reload()

    def allow(self, pattern: str) -> None:
        """Accept problems that match a regular expression, such as ``status of 401``."""
        self._allowed.append(re.compile(pattern))

    def check(self) -> None:
        """Assert that the pages have caused only allowed problems since the last check."""
        unexpected = [
            problem
            for problem in self.problems
            if not any(pattern.search(problem) for pattern in self._allowed)
        ]
        self.problems.clear()
        assert not unexpected, "the browser reported:\n" + "\n".join(unexpected)

    def _answer(self, dialog: Dialog) -> None:
        if self.agrees:
            dialog.accept()
        else:
            dialog.dismiss()
        self.questions.append(dialog.message or dialog.type)

    def _report(self, problem: str) -> None:
        if problem not in self.problems:
            self.problems.append(problem)

    def _check_message(self, message: ConsoleMessage) -> None:
        source = message.location["url"]
        is_rejected_input = "/v1/" in source and _REJECTED_INPUT.match(message.text)
        if message.type == "error" and not is_rejected_input:
            self._report(f"console: {message.text} ({source})")

    def _check_url(self, url: str) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("data", "blob", "about") and parts.netloc not in self._servers:
            self._report(f"request to another server: {url}")

    def _watch_sockets(self, page: Page) -> None:
        page.on("websocket", lambda socket: self._check_url(socket.url))


def navigate(page: Page, route: str) -> None:
    """Show another route in a tab without reloading the page, and wait for its data."""
    page.evaluate(
        """(route) => new Promise((resolve) => {
          location.hash = route;
          setTimeout(() => requestAnimationFrame(() => setTimeout(resolve)));
        })""",
        route,
    )
    wait_loaded(page)


def wait_loaded(page: Page) -> None:
    """Wait until the screen has a heading and none of its parts is loading."""
    page.locator("h1").first.wait_for()
    expect(page.locator("[aria-busy=true]")).to_have_count(0)
