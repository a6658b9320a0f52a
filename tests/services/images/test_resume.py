"""An interrupted import goes on in a new call; what logs in to a server goes to it alone."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import random
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from blixard.images.blobs.publish import publish
from blixard.images.blobs.stored import StoredImage
from blixard.images.importing.checksums import ImportOptions
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.security.policy import Role
from blixard.services.pipeline import request_digest
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.network.web_server import (
    Request,
    Responder,
    file,
    head,
    raw_response,
    redirect,
    web_server,
)
from tests.support.security.certificates import certificates

MIB = 1 << 20
CONTENT = random.Random(2).randbytes(3 * MIB) + bytes(2 * MIB) + b"end" * MIB
SHA256, SHA512 = hashlib.sha256(CONTENT).hexdigest(), hashlib.sha512(CONTENT).hexdigest()
CUT = 5 * MIB + 1000
FETCH = "VmImageService/FetchVmImage"


def arriving(node: InProcessNode) -> list[Path]:
    assert list(node.images.root.rglob("*.partial")) == []
    return sorted((node.images.root / "arriving").iterdir())


async def cut_upload(node: InProcessNode, **more: Any) -> r.GetVmImageUploadReply:
    async def body() -> AsyncIterator[bytes]:
        yield CONTENT[:CUT]
        raise BlixardError(Code.UNAVAILABLE, "the connection was lost")

    with pytest.raises(BlixardError, match="was lost"):
        await node.upload(b"", body=body(), size_bytes=len(CONTENT), **more)
    return await there(node)


async def there(node: InProcessNode, **more: Any) -> r.GetVmImageUploadReply:
    request = r.GetVmImageUploadRequest(name="tiny", version="1")
    reply: r.GetVmImageUploadReply = await node.call(
        "VmImageService/GetVmImageUpload", request, **more
    )
    return reply


async def rest(node: InProcessNode, kept: r.GetVmImageUploadReply, **more: Any) -> r.ImageReply:
    return await node.upload(
        CONTENT[kept.kept_bytes :],
        size_bytes=len(CONTENT),
        resumable=True,
        offset_bytes=kept.kept_bytes,
        offset_sha256=kept.kept_sha256,
        **more,
    )


async def fetched(node: InProcessNode, url: str, **more: Any) -> r.ImportProgress:
    request = r.FetchVmImageRequest(**{"name": "tiny", "version": "1", "url": url} | more)
    return [item async for item in node.stream(FETCH, request)][-1]


async def cut_fetch(node: InProcessNode, url: str, **more: Any) -> None:
    """Leave as Ctrl-C does, once all that the server gives has come."""
    request = r.FetchVmImageRequest(name="tiny", version="1", url=url, **more)
    async with aclosing(node.stream(FETCH, request)) as items:
        async for item in items:
            if item.done_bytes == CUT:
                return


def stalls(*headers: str) -> Responder:
    async def answer(asked: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", f"Content-Length: {len(CONTENT)}", *headers) + CONTENT[:CUT])
        await asyncio.Event().wait()

    return answer


async def test_an_upload_goes_on(empty: InProcessNode) -> None:
    assert (await cut_upload(empty), arriving(empty)) == (r.GetVmImageUploadReply(), [])
    kept = await cut_upload(empty, resumable=True)
    assert (kept.kept_bytes, kept.kept_sha256) == (
        5 * MIB,
        hashlib.sha256(CONTENT[: 5 * MIB]).hexdigest(),
    )
    assert await there(empty, role=Role.OPERATOR) == r.GetVmImageUploadReply()
    await empty.images.open()  # as after a restart
    image = (await rest(empty, kept, checksum=SHA512)).image
    assert image is not None and image.sha256 == SHA256
    assert (await empty.images.verify(SHA256), arriving(empty)) == ("", [])


async def test_a_beginning_that_has_rotted_is_not_built_on(empty: InProcessNode) -> None:
    kept = await cut_upload(empty, resumable=True)
    with arriving(empty)[0].open("r+b") as rotting:
        rotting.write(b"rot")
    with pytest.raises(BlixardError) as caught:
        await rest(empty, kept)
    assert (caught.value.field, arriving(empty)) == ("offset_bytes", [])


async def test_an_image_that_was_stored_at_the_last_moment_is_not_kept_to_be_written_to(
    empty: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()

    def cancelled_meanwhile(*arguments: Any) -> StoredImage:
        loop.call_soon_threadsafe(task.cancel)
        return publish(*arguments)

    monkeypatch.setattr("blixard.images.importing.partial.publish", cancelled_meanwhile)
    upload = await empty.images.begin(size=len(CONTENT), options=ImportOptions(resume_key="key"))
    await upload.write(CONTENT)
    task = loop.create_task(upload.commit())
    await asyncio.wait({task})
    assert task.cancelled()
    assert (empty.images.path(SHA256).stat().st_mode & 0o777, arriving(empty)) == (0o444, [])


async def test_a_refused_file_is_not_kept(empty: InProcessNode) -> None:
    kept = await cut_upload(empty, resumable=True)
    with pytest.raises(BlixardError, match="the content has"):
        await rest(empty, kept, sha256="0" * 64)
    assert arriving(empty) == []


@pytest.mark.parametrize(
    ("headers", "more", "goes_on"),
    [((), {"checksum": SHA512}, True), (('ETag: "a"',), {}, True), ((), {}, False)],
)
async def test_a_download_goes_on_where_the_rest_can_be_told(
    trusting: InProcessNode, headers: tuple[str, ...], more: dict[str, str], goes_on: bool
) -> None:
    tls = certificates().server_context()
    async with web_server(stalls(*headers), file(CONTENT, *headers), tls=tls) as server:
        await cut_fetch(trusting, server.url(), **more)
        assert bool(arriving(trusting)) == goes_on
        done = await fetched(trusting, server.url(), **more)
    assert done.image is not None and done.image.sha256 == SHA256
    assert [asked.offset for asked in server.requests] == [0, 5 * MIB * goes_on]
    assert (await trusting.images.verify(SHA256), arriving(trusting)) == ("", [])


async def test_a_file_that_is_another_by_now_is_begun_anew(trusting: InProcessNode) -> None:
    other, tls = CONTENT[::-1], certificates().server_context()
    async with web_server(stalls('ETag: "a"'), file(other, 'ETag: "b"'), tls=tls) as server:
        await cut_fetch(trusting, server.url())
        done = await fetched(trusting, server.url())
    assert done.image is not None and done.image.sha256 == hashlib.sha256(other).hexdigest()
    assert arriving(trusting) == []


@pytest.fixture
def trusting(empty: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> InProcessNode:
    """The node, which knows the authority of the tests' servers."""
    monkeypatch.setattr(
        empty.pipeline.node_ctx.image_ports.fetcher._connector,
        "_tls",
        certificates().client_context(),
    )
    return empty


async def test_a_login_goes_to_its_server_alone(trusting: InProcessNode) -> None:
    login = {"username": "zoë", "password": "pass:wörd", "headers": {"X-Key": "k3y-k3y"}}
    tls, sums = (
        certificates().server_context(),
        f"{'0' * 128}  other\n{SHA512}  disk.raw\n".encode(),
    )
    async with (
        web_server(file(CONTENT), tls=tls) as mirror,
        web_server(file(sums), redirect(mirror.url()), file(sums), tls=tls) as vendor,
    ):
        for changed in (True, False):
            done = await fetched(trusting, vendor.url(), checksum=vendor.url("/SUMS"), **login)
            assert (done.changed, done.warnings) == (changed, ())
    assert [asked.target for asked in vendor.requests] == ["/SUMS", "/disk.raw", "/SUMS"]
    basic = "Basic " + base64.b64encode("zoë:pass:wörd".encode()).decode()
    for asked in vendor.requests:
        assert (asked.headers["authorization"], asked.headers["x-key"]) == (basic, "k3y-k3y")
    assert not {"authorization", "x-key"} & set(mirror.requests[0].headers)
    stored = b"".join(one.read_bytes() for one in trusting.root.rglob("*") if one.is_file())
    for secret in ("wörd", "k3y-k3y", basic[6:]):
        assert secret.encode() not in stored and secret not in repr(trusting.state)


async def test_no_password_can_be_tried_against_what_is_stored(
    empty: InProcessNode, tmp_path: Path
) -> None:
    """A request's digest is kept with its result: with a secret, it takes the cluster's key."""
    other = InProcessNode(tmp_path / "other")
    await other.start(serve=False)
    try:
        for more, same in (
            ({}, True),
            ({"password": "p"}, False),
            ({"headers": {"a": "b"}}, False),
        ):
            call = empty._call(FETCH, r.FetchVmImageRequest(url="https://h/a", **more))
            one, two = (
                request_digest(call, node.pipeline.node_ctx.secrets) for node in (empty, other)
            )
            assert (one == two) == same
    finally:
        await other.stop()


async def test_a_server_that_wants_a_login_and_one_in_the_open(empty: InProcessNode) -> None:
    async with web_server(raw_response(head("401 Unauthorized")), file(CONTENT)) as server:
        with pytest.raises(BlixardError, match="--user"):
            await fetched(empty, server.url(), sha256=SHA256)
        done = await fetched(empty, server.url(), sha256=SHA256, username="me", password="pw")
    assert "unencrypted" in done.warnings[0]


@pytest.mark.parametrize(
    ("more", "field"),
    [
        ({"headers": {"Host": "SECRET"}}, "headers"),
        ({"headers": {"X": "SECRET\r\nHost: b"}}, "headers"),
        ({"headers": {"Bearer SECRET": ""}}, "headers"),
        ({"headers": {"authorization": "SECRET"}, "username": "a"}, "headers"),
        ({"username": "a:SECRET"}, "username"),
        ({"checksum": "http://127.0.0.1:1/SUMS"}, "checksum"),
        ({"sha256": SHA512}, "sha256"),
    ],
)
async def test_what_is_refused_before_any_connection(
    empty: InProcessNode, more: dict[str, Any], field: str
) -> None:
    async with web_server(file(b"")) as server:
        with pytest.raises(BlixardError) as caught:
            await fetched(empty, server.url().replace("http:", "https:"), **more)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    assert "SECRET" not in caught.value.message
