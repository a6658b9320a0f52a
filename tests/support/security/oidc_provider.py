"""Runs a real OpenID Connect provider, the npm package oidc-provider, on loopback."""

from __future__ import annotations

import json
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from http.cookiejar import CookieJar
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urljoin, urlsplit

from tests.support.security.certificates import certificates

CLIENT_ID, CLIENT_SECRET = "blixard", "a secret: 100% of it"
GROUPS = "vm-admins=admin,acme-devs=operator:acme,shop-devs=operator:shop,staff=viewer"
USERS = {
    "alice": {"email": "alice@example.com", "groups": ["staff", "vm-admins"]},
    "bob": {"email": "bob@example.com", "groups": ["staff", "acme-devs", "shop-devs"]},
    "carol": {"email": "carol@example.com", "groups": ["sales"]},
    "dave": {"email": "alice@example.com", "email_verified": False, "groups": ["vm-admins"]},
}


class Provider:
    """A running provider. `settings` are the daemon settings for it."""

    def __init__(self, process: subprocess.Popen[str], directory: Path) -> None:
        self._process = process
        tls = certificates()
        self._trust = tls.client_context()
        client = {"client_id": CLIENT_ID, "client_secret": CLIENT_SECRET}
        self.issuer = self._ask(
            {"cert": tls.server.decode(), "key": tls.key.decode(), "users": USERS, "client": client}
        )
        (directory / "oidc-ca.pem").write_bytes(tls.ca)
        (directory / "oidc-secret").write_text(f"{CLIENT_SECRET}\n")
        self.settings = {
            "oidc.issuer": self.issuer,
            "oidc.client_id": CLIENT_ID,
            "oidc.client_secret_file": str(directory / "oidc-secret"),
            "oidc.ca_file": str(directory / "oidc-ca.pem"),
            "oidc.label": "Example SSO",
            "oidc.groups": GROUPS,
        }

    def register(self, *redirect_uris: str) -> None:
        """Set the client's redirect URIs, and generate a signing key. Call this first."""
        assert self._ask(redirect_uris) == "ready"

    def sign_in(self, url: str, user: str) -> str:
        """Follow an authorization URL as a browser does, and return the query of the response."""
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=self._trust),
            urllib.request.HTTPCookieProcessor(CookieJar()),
            _NoRedirects,
        )
        while url.startswith(f"{self.issuer}/"):
            try:
                opener.open(url).close()
                url = f"{url}?user={user}"  # the login page
            except HTTPError as redirect:
                with redirect:
                    assert redirect.code == 303, redirect.read()
                    url = urljoin(url, redirect.headers["Location"])
        return f"?{urlsplit(url).query}"

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def _ask(self, message: object) -> str:
        assert self._process.stdin and self._process.stdout
        print(json.dumps(message), file=self._process.stdin, flush=True)
        while (line := self._process.stdout.readline()).startswith("oidc-provider"):
            pass  # notices about default settings
        assert line, "the provider did not start. Run scripts/check-web --install"
        return line.strip()


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_: Any) -> None:
        return None


@contextmanager
def oidc_provider(directory: Path) -> Iterator[Provider]:
    """Run a provider, and write its CA certificate and the client secret to `directory`."""
    command = ["node", str(Path(__file__).with_suffix(".mjs"))]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield Provider(process, directory)
        finally:
            process.kill()
