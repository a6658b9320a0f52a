"""Serving the files of the web UI."""

from __future__ import annotations

import base64
import gzip
import hashlib
from pathlib import Path

import pytest

from blixard.transport.http import web_files
from tests.support.transport.raw_http import RawConnection

IMPORT_MAP = '\n{"imports": {"a": "./a.js"}}\n'
PAGE = f'<script type="importmap">{IMPORT_MAP}</script><script>alert(1)</script>'


@pytest.fixture(autouse=True)
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    root = tmp_path / "web"
    (root / "vendor/@scope/lib").mkdir(parents=True)
    for name in ("index.html", "console.html"):
        (root / name).write_text(PAGE)
    for name in ("a.js", "a.css", "tsconfig.json", ".hidden.js", "../outside.js"):
        (root / name).write_text("/* text */\n" * 1000)
    for name in ("lib.mjs", "LICENSE"):
        (root / "vendor/@scope/lib" / name).write_text("text")
    monkeypatch.setattr(web_files, "ROOT", root)
    return root


@pytest.mark.parametrize(
    ("name", "content_type"),
    [
        ("", "text/html"),
        ("a.js", "text/javascript"),
        ("a.css", "text/css"),
        ("vendor/@scope/lib/lib.mjs", "text/javascript"),
        ("vendor/@scope/lib/LICENSE", "text/plain"),
    ],
)
async def test_file_has_its_type(raw: RawConnection, name: str, content_type: str) -> None:
    reply = await raw.exchange("GET", f"/ui/{name}")
    assert (reply.status, reply.headers["content-type"]) == (200, f"{content_type}; charset=utf-8")
    assert reply.headers["x-content-type-options"] == "nosniff"


@pytest.mark.parametrize(
    "name",
    ["b.js", "vendor/", "a.js/a.js", "tsconfig.json", ".hidden.js", "../outside.js",
     "%2e%2e/outside.js", "vendor%2f..%2f..%2foutside.js", "/etc/hostname", "a.js%00"],
)  # fmt: skip
async def test_other_path_is_not_found(raw: RawConnection, name: str) -> None:
    assert (await raw.exchange("GET", f"/ui/{name}")).status == 404


async def test_only_a_browser_is_redirected_from_the_root(raw: RawConnection) -> None:
    for target in ("/", "/ui"):
        reply = await raw.exchange("GET", target, None, "Accept: text/html,*/*")
        assert (reply.status, reply.headers["location"]) == (302, "ui/")
    assert (await raw.exchange("GET", "/")).error["code"] == "not_found"
    assert (await raw.exchange("POST", "/ui/", b"")).status == 405


async def test_file_is_compressed_once_and_revalidated(raw: RawConnection, root: Path) -> None:
    reply = await raw.exchange("GET", "/ui/a.js", None, "Accept-Encoding: gzip, br")
    assert gzip.decompress(reply.body) == (root / "a.js").read_bytes()
    known = f"If-None-Match: {reply.headers['etag']}"
    raw.request("GET", "/ui/a.js", None, known)
    assert (await raw.read_head())[0] == 304
    (root / "a.js").write_text("changed")
    assert (await raw.exchange("GET", "/ui/a.js", None, known)).body == b"changed"


@pytest.mark.parametrize(
    ("name", "styles"), [("", "'self'"), ("console.html", "'self' 'unsafe-inline'")]
)
async def test_policy_allows_only_the_import_map(
    raw: RawConnection, name: str, styles: str
) -> None:
    header = (await raw.exchange("GET", f"/ui/{name}")).headers["content-security-policy"]
    policy = dict(directive.split(" ", 1) for directive in header.split("; "))
    digest = base64.b64encode(hashlib.sha256(IMPORT_MAP.encode()).digest()).decode()
    assert policy["script-src"] == f"'self' 'sha256-{digest}'"
    assert (policy["default-src"], policy["style-src"]) == ("'self'", styles)


async def test_metrics_have_one_label_for_all_files(
    raw: RawConnection, observed: list[tuple[str, str]]
) -> None:
    for name in ("a.js", "missing.js", "a.css"):
        await raw.exchange("GET", f"/ui/{name}")
    assert observed[:2] == [("/ui/", "ok"), ("/ui/", "not_found")]
