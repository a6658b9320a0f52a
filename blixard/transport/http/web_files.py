"""Serves the files of the web UI under ``/ui/``.

The files are the same for every cluster and hold no user data, so they need no authentication.
"""

from __future__ import annotations

import asyncio
import base64
import gzip
import hashlib
import re
from dataclasses import dataclass
from pathlib import Path

from aiohttp import web

from blixard.model.errors import BlixardError, Code
from blixard.transport.http.compression import accepts_gzip
from blixard.transport.http.replies import SERVER_HEADER, MethodNotAllowedError

PREFIX = "/ui/"
ROOT = Path(__file__).resolve().parents[2] / "web"

_INDEX = "index.html"
_CONSOLE = "console.html"
_TEXT = "text/plain; charset=utf-8"
_CONTENT_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".png": "image/png",
    ".svg": "image/svg+xml",
}
_LICENCE = re.compile(r"LICENSE.*|AUTHORS")
# No segment starts with a dot, so a path cannot leave the directory.
_SEGMENT = r"[A-Za-z0-9@_-][A-Za-z0-9._-]{0,99}"
_FILE_PATH = re.compile(rf"{_SEGMENT}(/{_SEGMENT}){{0,9}}")
_IMPORT_MAP = re.compile(rb'<script type="importmap">(.*?)</script>', re.DOTALL)

# There is no Strict-Transport-Security header. That header would apply to all ports of the host,
# and would keep a user from dismissing the browser's warning about the cluster's own CA.
_SECURITY_HEADERS = {
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Permissions-Policy": "camera=(), geolocation=(), microphone=(), payment=(), usb=()",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "SAMEORIGIN",
}


@dataclass(frozen=True)
class _File:
    """A file in memory, with the headers of its responses."""

    version: tuple[int, int]
    body: bytes
    gzipped: bytes
    headers: dict[str, str]


class WebFiles:
    """Serves the files in `ROOT`. Each file is read, compressed and cached until it changes."""

    def __init__(self) -> None:
        self._cache: dict[str, _File] = {}

    def serves(self, request: web.BaseRequest) -> bool:
        """Return whether the request is for a file, or is a browser's request for ``/``."""
        if request.path == "/":
            return "text/html" in request.headers.get("Accept", "")
        return request.path == PREFIX.rstrip("/") or request.path.startswith(PREFIX)

    async def response(self, request: web.BaseRequest) -> web.Response:
        """Return the response to a request that `serves` accepted.

        :raises BlixardError: NOT_FOUND, or `MethodNotAllowedError`.
        """
        if request.method not in ("GET", "HEAD"):
            raise MethodNotAllowedError(request.path[:200], "GET")
        if not request.path.startswith(PREFIX):
            # The location is relative, so that it also works below a reverse proxy's path prefix.
            return web.Response(status=302, headers={**SERVER_HEADER, "Location": "ui/"})
        file = await self._find(request.path.removeprefix(PREFIX) or _INDEX)
        if file.headers["ETag"].removeprefix("W/") in request.headers.get("If-None-Match", ""):
            return web.Response(status=304, headers=file.headers)
        smaller = len(file.gzipped) < len(file.body)
        if smaller and accepts_gzip(request.headers.get("Accept-Encoding", "")):
            headers = {**file.headers, "Content-Encoding": "gzip"}
            return web.Response(body=file.gzipped, headers=headers)
        return web.Response(body=file.body, headers=file.headers)

    async def _find(self, name: str) -> _File:
        path = ROOT / name
        try:
            if not _FILE_PATH.fullmatch(name) or _content_type(path) is None:
                raise FileNotFoundError(name)
            status = path.stat()
            version = (status.st_mtime_ns, status.st_size)
            file = self._cache.get(name)
            if file is None or file.version != version:
                file = self._cache[name] = await asyncio.to_thread(_load, path, name, version)
        except OSError as error:
            raise BlixardError(Code.NOT_FOUND, f"the web UI has no file {name[:200]!r}") from error
        return file


def content_security_policy(name: str, body: bytes) -> str:
    """Return a file's Content Security Policy.

    The only inline script that may run is the file's import map.
    """
    import_map = _IMPORT_MAP.search(body) if name.endswith(".html") else None
    scripts = "'self'"
    if import_map is not None:
        # An HTML parser normalises line ends before the browser computes the hash.
        digest = hashlib.sha256(import_map[1].replace(b"\r\n", b"\n")).digest()
        scripts += f" 'sha256-{base64.b64encode(digest).decode()}'"
    # The console page allows inline styles, because xterm.js creates style elements and does not
    # support a nonce.
    styles = "'self' 'unsafe-inline'" if name == _CONSOLE else "'self'"
    directives = (
        "default-src 'self'",
        f"script-src {scripts}",
        f"style-src {styles}",
        "img-src 'self' data:",  # noVNC draws the cursor and JPEG updates from data URLs
        "object-src 'none'",
        "base-uri 'none'",
        "form-action 'self'",
        "frame-ancestors 'self'",
        # The next two directives make the browser refuse innerHTML and every other way to turn text
        # into markup.
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    )
    return "; ".join(directives)


def _content_type(path: Path) -> str | None:
    return _TEXT if _LICENCE.fullmatch(path.name) else _CONTENT_TYPES.get(path.suffix)


def _load(path: Path, name: str, version: tuple[int, int]) -> _File:
    body = path.read_bytes()
    headers = {
        **SERVER_HEADER,
        **_SECURITY_HEADERS,
        "Content-Security-Policy": content_security_policy(name, body),
        "Content-Type": _content_type(path) or _TEXT,
        # The ETag is weak, because the compressed and the uncompressed response have the same ETag.
        "ETag": f'W/"{hashlib.sha256(body).hexdigest()[:32]}"',
        # File names contain no version, so a browser must revalidate to notice an upgrade.
        "Cache-Control": "no-cache",
        "Vary": "Accept-Encoding",
    }
    return _File(version, body, gzip.compress(body, mtime=0), headers)
