"""ExportVmImage streams the stored bytes in order, and omits runs of zeros."""

from __future__ import annotations

import hashlib
import os
from contextlib import aclosing

import pytest

from blixard.images.blobs.read import DATA_BYTES, SCAN_BYTES
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode, iter_chunks

KEY = "VmImageService/ExportVmImage"
TINY = r.ExportVmImageRequest(name="tiny", version="1")


async def exported(node: InProcessNode, version: str) -> list[r.ImageExtent]:
    request = r.ExportVmImageRequest(name="tiny", version=version)
    return [item async for item in node.stream(KEY, request)]


@pytest.mark.parametrize(
    "content",
    [
        CONTENT,
        bytes(1 << 20),
        os.urandom(3 * DATA_BYTES + 1),
        os.urandom(700) + bytes(SCAN_BYTES + 5 * DATA_BYTES) + b"end" + bytes(1000),
    ],
    ids=["small", "zeros", "random", "sparse"],
)
async def test_export_streams_the_content_in_order(empty: InProcessNode, content: bytes) -> None:
    await empty.upload(content, version="2", body=iter_chunks(content, 1 << 20))
    items = await exported(empty, "2")
    assert b"".join(bytes(item.zeros) + item.data for item in items) == content
    assert max(len(item.data) for item in items) <= DATA_BYTES
    assert sum(len(item.data) for item in items) <= len(content.strip(b"\0")) + 2 * DATA_BYTES


async def test_image_cannot_be_deleted_while_it_is_exported(node: InProcessNode) -> None:
    sha256 = hashlib.sha256(CONTENT).hexdigest()
    async with aclosing(node.stream(KEY, TINY)) as items:  # type: ignore[type-var]
        await anext(items)
        with pytest.raises(BlixardError):
            await node.images.delete(sha256)
    assert await node.images.delete(sha256)


async def test_export_is_refused_for_a_missing_image_or_a_viewer(node: InProcessNode) -> None:
    with pytest.raises(BlixardError) as caught:
        await exported(node, "9")
    assert (caught.value.code, caught.value.field) == (Code.NOT_FOUND, "name")
    with pytest.raises(BlixardError) as caught:
        await anext(node.stream(KEY, TINY, role=Role.VIEWER))  # type: ignore[call-overload]
    assert caught.value.code is Code.PERMISSION_DENIED


async def test_damaged_image_is_not_exported(node: InProcessNode) -> None:
    sha256 = hashlib.sha256(CONTENT).hexdigest()
    path = node.images.path(sha256)
    path.chmod(0o644)
    path.write_bytes(CONTENT[:-1] + b"?")
    assert await node.images.verify(sha256)
    with pytest.raises(BlixardError) as caught:
        await exported(node, "1")
    assert caught.value.code is Code.FAILED_PRECONDITION
