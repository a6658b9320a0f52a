"""FetchVmImage through the pipeline: recorded with its bytes, or nothing stays."""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.config.settings import Images
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat, ImportPhase
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.network.web_server import (
    Request,
    WebServer,
    file,
    head,
    raw_response,
    web_server,
)

SHA = hashlib.sha256(CONTENT).hexdigest()
OTHER_SHA = hashlib.sha256(b"other").hexdigest()
KEY = "VmImageService/FetchVmImage"


async def fetch(
    node: InProcessNode, server: WebServer, *, outer: dict[str, Any] | None = None, **more: Any
) -> list[r.ImportProgress]:
    given = {"name": "far", "version": "1", "url": server.url(), "sha256": SHA} | more
    request = r.FetchVmImageRequest(**given)
    return [item async for item in node.stream(KEY, request, **(outer or {}))]


def left(node: InProcessNode) -> list[str]:
    """The files of the store, whole or not; manifests left out."""
    found = [path for path in (node.root / "images").rglob("*") if path.is_file()]
    return [path.name for path in found if path.parent.name != "manifests"]


async def test_fetched_and_recorded(empty: InProcessNode) -> None:
    async with web_server(file(CONTENT)) as server:
        *_, last = await fetch(empty, server, metadata={"os": "none"})
        assert (last.phase, last.changed) == (ImportPhase.DONE, True)
        assert last.done_bytes == last.total_bytes == len(CONTENT)
        assert last.image is not None
        assert (last.image.sha256, last.image.metadata) == (SHA, {"os": "none"})
        assert empty.images.path(SHA).read_bytes() == CONTENT
        (again,) = await fetch(empty, server)
        assert (again.changed, again.image) == (False, last.image)
        assert len(server.requests) == 1, "bytes that are here need not come"
        alias = (await fetch(empty, server, version="2"))[-1]
        assert (alias.changed, alias.same_as) == (True, "far:1")
    assert len(server.requests) == 2, "under a new name the URL's content is compared"
    assert left(empty) == [SHA]


async def test_an_old_checksum_does_not_bring_the_old_image_under_a_new_name(
    empty: InProcessNode,
) -> None:
    await empty.upload(CONTENT)
    async with web_server(file(b"raised" * 700)) as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server, version="2")
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")
    assert set(empty.state.images) == {"tiny:1"}


async def test_a_repeated_id_fetches_once(empty: InProcessNode) -> None:
    outer = {"request_id": empty.new_id()}
    async with web_server(file(CONTENT)) as server:
        first = (await fetch(empty, server, outer=outer))[-1]
        (again,) = await fetch(empty, server, outer=outer)
    assert (again.image, again.changed) == (first.image, True)
    assert len(server.requests) == 1


async def test_an_operator_may_and_a_viewer_may_not(empty: InProcessNode) -> None:
    async with web_server(file(CONTENT)) as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server, outer={"role": Role.VIEWER})
        assert caught.value.code is Code.PERMISSION_DENIED
        assert server.requests == []
        assert (await fetch(empty, server, outer={"role": Role.OPERATOR}))[-1].changed


@pytest.mark.parametrize(
    ("more", "code", "field", "asked"),
    [
        ({"sha256": ""}, Code.INVALID_ARGUMENT, "sha256", 0),
        ({"url": f"file://{__file__}"}, Code.INVALID_ARGUMENT, "url", 0),
        ({"sha256": OTHER_SHA}, Code.INVALID_ARGUMENT, "sha256", 1),
        ({"name": "tiny", "sha256": OTHER_SHA}, Code.ALREADY_EXISTS, "version", 0),
        ({"format": ImageFormat.QCOW2}, Code.INVALID_ARGUMENT, "format", 1),
    ],
)
async def test_a_refused_fetch_leaves_nothing(
    empty: InProcessNode, more: dict[str, Any], code: Code, field: str, asked: int
) -> None:
    async with web_server(file(CONTENT)) as server:
        if more.get("name") == "tiny":
            await empty.upload(b"here" * 1024)
        before, digest = left(empty), empty.digest()
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server, **more)
        assert (caught.value.code, caught.value.field) == (code, field)
        assert (left(empty), empty.digest()) == (before, digest)
        assert len(server.requests) == asked


async def test_too_large_a_file_is_refused_before_its_bytes(empty: InProcessNode) -> None:
    raw = head("200 OK", f"Content-Length: {1 << 50}")
    async with web_server(raw_response(raw)) as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert left(empty) == []


async def test_without_a_setting_no_inner_address_is_reached(tmp_path: Path) -> None:
    node = InProcessNode(tmp_path)
    images = replace(node.settings.images, allow_addresses=Images().allow_addresses)
    node.settings = replace(node.settings, images=images)
    await node.start()
    async with web_server(file(CONTENT)) as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(node, server)
    await node.stop()
    assert (caught.value.code, caught.value.field) == (Code.PERMISSION_DENIED, "url")
    assert server.requests == []


async def test_a_setting_opens_what_it_names_alone(empty: InProcessNode) -> None:
    before = empty.digest()
    async with web_server(file(CONTENT), host="127.0.0.2") as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server)
    assert (caught.value.code, caught.value.field) == (Code.PERMISSION_DENIED, "url")
    assert (server.requests, left(empty), empty.digest()) == ([], [], before)


async def test_progress_is_told_and_a_caller_that_leaves_ends_the_fetch(
    empty: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.services.images.progress.PROGRESS_SECONDS", 0.001)

    async def stuck(asked: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", f"Content-Length: {len(CONTENT)}") + CONTENT[:1000])
        await asyncio.Event().wait()

    async with web_server(stuck) as server, asyncio.timeout(60):
        request = r.FetchVmImageRequest(name="far", version="1", url=server.url(), sha256=SHA)
        async with aclosing(empty.stream(KEY, request)) as items:  # type: ignore[type-var]
            async for item in items:
                assert item.phase is ImportPhase.COPYING
                if item.done_bytes:
                    break
        assert (item.done_bytes, item.total_bytes) == (1000, len(CONTENT))
    assert left(empty) == []
    assert len(empty.state.images) == 0
