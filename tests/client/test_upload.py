"""File uploads send every byte in order, and a partial upload is never treated as complete."""

from __future__ import annotations

import asyncio
import hashlib
import os
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.upload import CHUNK_BYTES, FileBody
from blixard.model.errors import BlixardError, Code
from tests.support.api_node import ApiNode
from tests.support.descriptors import open_files

CONTENT = os.urandom(2 * CHUNK_BYTES + 12345)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "disk.raw"
    path.write_bytes(CONTENT)
    return path


async def test_upload_delivers_the_bytes_and_reports_progress(
    client: AsyncClient, file: Path
) -> None:
    seen: list[tuple[int, int]] = []
    reply = await client.upload_image(
        file, "disk", "1", metadata={"os": "debian"}, progress=lambda *done: seen.append(done)
    )
    assert reply.changed and reply.image is not None
    assert reply.image.sha256 == hashlib.sha256(CONTENT).hexdigest()
    assert reply.image.metadata == {"os": "debian"}
    total = len(CONTENT)
    assert seen == [(n, total) for n in (0, CHUNK_BYTES, 2 * CHUNK_BYTES, total)]


async def test_retry_sends_the_file_from_the_start(
    client: AsyncClient, cluster: ApiNode, file: Path
) -> None:
    cluster.scripted = [BlixardError(Code.UNAVAILABLE, "no leader")]
    reply = await client.upload_image(file, "disk", "1")
    assert reply.image is not None
    assert reply.image.sha256 == hashlib.sha256(CONTENT).hexdigest()
    assert len({call.request_id for call in cluster.calls}) == 1


async def test_server_verifies_the_checksum(client: AsyncClient, file: Path) -> None:
    with pytest.raises(BlixardError) as caught:
        await client.upload_image(file, "disk", "1", sha256="0" * 64)
    assert caught.value.field == "sha256"


@pytest.mark.parametrize("kind", ["missing", "directory", "fifo"])
async def test_path_that_is_not_a_regular_file_is_rejected_before_any_call(
    client: AsyncClient, cluster: ApiNode, tmp_path: Path, kind: str
) -> None:
    path = tmp_path / kind
    if kind == "directory":
        path.mkdir()
    elif kind == "fifo":
        os.mkfifo(path)
    with pytest.raises(BlixardError) as caught:
        await client.upload_image(path, "disk", "1")
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "path")
    assert str(path) in caught.value.message
    assert cluster.calls == []


@pytest.mark.parametrize(
    ("size", "word"), [(len(CONTENT) - 1, "shrank"), (len(CONTENT) + 1, "grew")]
)
async def test_a_file_that_changes_fails_the_upload(
    client: AsyncClient, cluster: ApiNode, file: Path, size: int, word: str
) -> None:
    def change(_done: int, _total: int) -> None:
        os.truncate(file, size)

    with pytest.raises(BlixardError, match=word) as caught:
        await client.upload_image(file, "disk", "1", progress=change)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert cluster.images == {}


async def test_abandoned_upload_closes_its_file(file: Path) -> None:
    def open_count() -> int:
        return sum(link == str(file) for link in open_files())

    before = open_count()
    body = FileBody(file)()
    await anext(body)
    assert open_count() == before + 1
    await body.aclose()
    async with asyncio.timeout(60):
        while open_count() != before:
            await asyncio.sleep(0.01)  # a worker thread closes the file
