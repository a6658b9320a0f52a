"""FetchVmImage either stores and records the image, or leaves nothing behind."""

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
    node: InProcessNode,
    server: WebServer,
    *,
    call_options: dict[str, Any] | None = None,
    **overrides: Any,
) -> list[r.ImportProgress]:
    given = {"name": "far", "version": "1", "url": server.url(), "sha256": SHA} | overrides
    request = r.FetchVmImageRequest(**given)
    return [item async for item in node.stream(KEY, request, **(call_options or {}))]


def stored_files(node: InProcessNode) -> list[str]:
    """Return the names of the complete and partial files in the store, without manifests."""
    found = [path for path in (node.root / "images").rglob("*") if path.is_file()]
    return [path.name for path in found if path.parent.name != "manifests"]


async def test_fetched_image_is_stored_and_recorded(empty: InProcessNode) -> None:
    async with web_server(file(CONTENT)) as server:
        *_, last = await fetch(empty, server, metadata={"os": "none"})
        assert (last.phase, last.changed) == (ImportPhase.DONE, True)
        assert last.done_bytes == last.total_bytes == len(CONTENT)
        assert last.image is not None
        assert (last.image.sha256, last.image.metadata) == (SHA, {"os": "none"})
        assert empty.images.path(SHA).read_bytes() == CONTENT
        (again,) = await fetch(empty, server)
        assert (again.changed, again.image) == (False, last.image)
        assert len(server.requests) == 1, "stored content is not downloaded again"
        alias = (await fetch(empty, server, version="2"))[-1]
        assert (alias.changed, alias.same_as) == (True, "far:1")
    assert len(server.requests) == 2, "under a new name the URL's content is compared"
    assert stored_files(empty) == [SHA]


async def test_checksum_of_a_stored_image_does_not_replace_the_download(
    empty: InProcessNode,
) -> None:
    await empty.upload(CONTENT)
    async with web_server(file(b"raised" * 700)) as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server, version="2")
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "sha256")
    assert set(empty.state.images) == {"tiny:1"}


async def test_repeated_request_id_fetches_once(empty: InProcessNode) -> None:
    call_options = {"request_id": empty.new_id()}
    async with web_server(file(CONTENT)) as server:
        first = (await fetch(empty, server, call_options=call_options))[-1]
        (again,) = await fetch(empty, server, call_options=call_options)
    assert (again.image, again.changed) == (first.image, True)
    assert len(server.requests) == 1


async def test_operator_may_fetch_and_viewer_may_not(empty: InProcessNode) -> None:
    async with web_server(file(CONTENT)) as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server, call_options={"role": Role.VIEWER})
        assert caught.value.code is Code.PERMISSION_DENIED
        assert server.requests == []
        assert (await fetch(empty, server, call_options={"role": Role.OPERATOR}))[-1].changed


@pytest.mark.parametrize(
    ("overrides", "code", "field", "request_count"),
    [
        ({"sha256": ""}, Code.INVALID_ARGUMENT, "sha256", 0),
        ({"url": f"file://{__file__}"}, Code.INVALID_ARGUMENT, "url", 0),
        ({"sha256": OTHER_SHA}, Code.INVALID_ARGUMENT, "sha256", 1),
        ({"name": "tiny", "sha256": OTHER_SHA}, Code.ALREADY_EXISTS, "version", 0),
        ({"format": ImageFormat.QCOW2}, Code.INVALID_ARGUMENT, "format", 1),
    ],
)
async def test_refused_fetch_leaves_nothing(
    empty: InProcessNode, overrides: dict[str, Any], code: Code, field: str, request_count: int
) -> None:
    async with web_server(file(CONTENT)) as server:
        if overrides.get("name") == "tiny":
            await empty.upload(b"here" * 1024)
        before, digest = stored_files(empty), empty.digest()
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server, **overrides)
        assert (caught.value.code, caught.value.field) == (code, field)
        assert (stored_files(empty), empty.digest()) == (before, digest)
        assert len(server.requests) == request_count


async def test_oversized_file_is_refused_before_the_download(empty: InProcessNode) -> None:
    raw = head("200 OK", f"Content-Length: {1 << 50}")
    async with web_server(raw_response(raw)) as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert stored_files(empty) == []


async def test_internal_addresses_are_refused_by_default(tmp_path: Path) -> None:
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


async def test_allow_addresses_permits_only_the_listed_addresses(empty: InProcessNode) -> None:
    before = empty.digest()
    async with web_server(file(CONTENT), host="127.0.0.2") as server:
        with pytest.raises(BlixardError) as caught:
            await fetch(empty, server)
    assert (caught.value.code, caught.value.field) == (Code.PERMISSION_DENIED, "url")
    assert (server.requests, stored_files(empty), empty.digest()) == ([], [], before)


async def test_progress_is_reported_and_a_disconnect_ends_the_fetch(
    empty: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.services.images.progress.PROGRESS_SECONDS", 0.001)

    async def stuck(http_request: Request, writer: asyncio.StreamWriter) -> None:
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
    assert stored_files(empty) == []
    assert len(empty.state.images) == 0
