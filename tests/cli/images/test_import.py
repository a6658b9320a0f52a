"""``blixard image import`` and ``delete``: the input that the CLI reads and sends."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from tests.cli.conftest import Run, Spawn
from tests.support import replies
from tests.support.api_node import ApiNode

NAMED = ("--name", "x", "--version", "1")
URL = "https://vendor.example/a/x%201.raw?sig=1"
A, B = "ab" * 32, "cd" * 32


@pytest.fixture(autouse=True)
def no_download(cluster: ApiNode) -> None:
    cluster.answer("FetchVmImage", *replies.IMPORT_PROGRESS)


async def test_checksum_is_read_from_a_local_list(
    run: Run, cluster: ApiNode, tmp_path: Path
) -> None:
    sums = tmp_path / "SHA256SUMS"
    sums.write_text(f"{B}  other.raw\r\n{A.upper()} *x 1.raw\r\n", encoding="utf-16")
    assert (await run("image", "import", URL, *NAMED, "--checksum", str(sums))).code == 0
    assert (cluster.calls[-1].request.sha256, cluster.calls[-1].request.checksum) == (A, "")
    missing = await run("image", "import", URL, *NAMED, "--checksum", f"{sums}.txt")
    assert "there is no file" in missing.err


async def test_credentials_and_headers_reach_the_request(
    run: Run, cluster: ApiNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("BLIXARD_SOURCE_PASSWORD", raising=False)
    assert (
        "BLIXARD_SOURCE_PASSWORD" in (await run("image", "import", URL, *NAMED, "--user", "me")).err
    )
    monkeypatch.setenv("BLIXARD_SOURCE_PASSWORD", "a:b")
    (tmp_path / "headers").write_text("\ufeffX-Key: k:1\r\n\r\n")
    headers = ("--header", f"@{tmp_path}/headers", "--header", "Accept:*/*")
    assert (await run("image", "import", URL, *NAMED, "--user", "me", *headers)).code == 0
    sent = cluster.calls[-1].request
    assert (sent.username, sent.password) == ("me", "a:b")
    assert sent.headers == {"X-Key": "k:1", "Accept": "*/*"}


async def test_image_is_imported_from_standard_input(spawn: Spawn, cluster: ApiNode) -> None:
    content = bytes(range(256)) * 5000
    process = await spawn("image", "import", "-", *NAMED)
    _, errors = await process.communicate(content)
    assert (process.returncode, errors) == (0, b"")
    assert cluster.images["x", "1"].sha256 == hashlib.sha256(content).hexdigest()


async def test_delete_continues_after_an_unknown_image(run: Run, cluster: ApiNode) -> None:
    for version in "23":
        await cluster.add_image("tiny-debian", version)
    result = await run("image", "delete", "tiny-debian:2", "none:1", "tiny-debian:3", "--yes")
    assert (result.code != 0, result.out) == (
        True,
        "tiny-debian:2 is deleted\ntiny-debian:3 is deleted\n",
    )
    assert "none:1" in result.err
    assert list(cluster.images) == [("tiny-debian", "1")]
