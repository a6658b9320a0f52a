"""Resuming interrupted imports, and keeping download credentials private."""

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
from blixard.services.request_digest import request_digest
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
from tests.support.storage.file_contents import file_contents

MIB = 1 << 20
CONTENT = random.Random(2).randbytes(3 * MIB) + bytes(2 * MIB) + b"end" * MIB
SHA256, SHA512 = hashlib.sha256(CONTENT).hexdigest(), hashlib.sha512(CONTENT).hexdigest()
CUT = 5 * MIB + 1000
FETCH = "VmImageService/FetchVmImage"


def resumable_files(node: InProcessNode) -> list[Path]:
    assert list(node.images.root.rglob("*.partial")) == []
    return sorted((node.images.root / "arriving").iterdir())


async def interrupted_upload(node: InProcessNode, **overrides: Any) -> r.GetVmImageUploadReply:
    async def body() -> AsyncIterator[bytes]:
        yield CONTENT[:CUT]
        raise BlixardError(Code.UNAVAILABLE, "the connection was lost")

    with pytest.raises(BlixardError, match="was lost"):
        await node.upload(b"", body=body(), size_bytes=len(CONTENT), **overrides)
    return await upload_status(node)


async def upload_status(node: InProcessNode, **overrides: Any) -> r.GetVmImageUploadReply:
    request = r.GetVmImageUploadRequest(name="tiny", version="1")
    reply: r.GetVmImageUploadReply = await node.call(
        "VmImageService/GetVmImageUpload", request, **overrides
    )
    return reply


async def resume_upload(
    node: InProcessNode, kept: r.GetVmImageUploadReply, **overrides: Any
) -> r.ImageReply:
    return await node.upload(
        CONTENT[kept.kept_bytes :],
        size_bytes=len(CONTENT),
        resumable=True,
        offset_bytes=kept.kept_bytes,
        offset_sha256=kept.kept_sha256,
        **overrides,
    )


async def fetched(node: InProcessNode, url: str, **overrides: Any) -> r.ImportProgress:
    request = r.FetchVmImageRequest(**{"name": "tiny", "version": "1", "url": url} | overrides)
    return [item async for item in node.stream(FETCH, request)][-1]


async def interrupted_fetch(node: InProcessNode, url: str, **overrides: Any) -> None:
    """Disconnect, as Ctrl-C does, once everything that the server sends has arrived."""
    request = r.FetchVmImageRequest(name="tiny", version="1", url=url, **overrides)
    async with aclosing(node.stream(FETCH, request)) as items:
        async for item in items:
            if item.done_bytes == CUT:
                return


def stalling(*headers: str) -> Responder:
    async def answer(request: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", f"Content-Length: {len(CONTENT)}", *headers) + CONTENT[:CUT])
        await asyncio.Event().wait()

    return answer


async def test_interrupted_upload_resumes(empty: InProcessNode) -> None:
    assert (await interrupted_upload(empty), resumable_files(empty)) == (
        r.GetVmImageUploadReply(),
        [],
    )
    kept = await interrupted_upload(empty, resumable=True)
    assert (kept.kept_bytes, kept.kept_sha256) == (
        5 * MIB,
        hashlib.sha256(CONTENT[: 5 * MIB]).hexdigest(),
    )
    assert await upload_status(empty, role=Role.OPERATOR) == r.GetVmImageUploadReply()
    await empty.images.open()  # as after a restart
    image = (await resume_upload(empty, kept, checksum=SHA512)).image
    assert image is not None and image.sha256 == SHA256
    assert (await empty.images.verify(SHA256), resumable_files(empty)) == ("", [])


async def test_corrupted_partial_upload_is_discarded(empty: InProcessNode) -> None:
    kept = await interrupted_upload(empty, resumable=True)
    with resumable_files(empty)[0].open("r+b") as partial:
        partial.write(b"rot")
    with pytest.raises(BlixardError) as caught:
        await resume_upload(empty, kept)
    assert (caught.value.field, resumable_files(empty)) == ("offset_bytes", [])


async def test_image_published_during_a_cancellation_is_not_kept_as_a_partial_file(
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
    assert (empty.images.path(SHA256).stat().st_mode & 0o777, resumable_files(empty)) == (0o444, [])


async def test_refused_file_is_not_kept(empty: InProcessNode) -> None:
    kept = await interrupted_upload(empty, resumable=True)
    with pytest.raises(BlixardError, match="the content has"):
        await resume_upload(empty, kept, sha256="0" * 64)
    assert resumable_files(empty) == []


@pytest.mark.parametrize(
    ("headers", "overrides", "resumes"),
    [((), {"checksum": SHA512}, True), (('ETag: "a"',), {}, True), ((), {}, False)],
)
async def test_download_resumes_only_with_a_checksum_or_etag(
    trusting: InProcessNode, headers: tuple[str, ...], overrides: dict[str, str], resumes: bool
) -> None:
    tls = certificates().server_context()
    async with web_server(stalling(*headers), file(CONTENT, *headers), tls=tls) as server:
        await interrupted_fetch(trusting, server.url(), **overrides)
        assert bool(resumable_files(trusting)) == resumes
        done = await fetched(trusting, server.url(), **overrides)
    assert done.image is not None and done.image.sha256 == SHA256
    assert [request.offset for request in server.requests] == [0, 5 * MIB * resumes]
    assert (await trusting.images.verify(SHA256), resumable_files(trusting)) == ("", [])


async def test_download_restarts_if_the_file_has_changed(trusting: InProcessNode) -> None:
    other, tls = CONTENT[::-1], certificates().server_context()
    async with web_server(stalling('ETag: "a"'), file(other, 'ETag: "b"'), tls=tls) as server:
        await interrupted_fetch(trusting, server.url())
        done = await fetched(trusting, server.url())
    assert done.image is not None and done.image.sha256 == hashlib.sha256(other).hexdigest()
    assert resumable_files(trusting) == []


@pytest.fixture
def trusting(empty: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> InProcessNode:
    """The node, trusting the certificate authority of the test servers."""
    monkeypatch.setattr(
        empty.pipeline.node_ctx.image_ports.fetcher._connector,
        "_tls",
        certificates().client_context(),
    )
    return empty


async def test_credentials_are_sent_only_to_their_server_and_not_stored(
    trusting: InProcessNode,
) -> None:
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
    assert [request.target for request in vendor.requests] == ["/SUMS", "/disk.raw", "/SUMS"]
    basic = "Basic " + base64.b64encode("zoë:pass:wörd".encode()).decode()
    for request in vendor.requests:
        assert (request.headers["authorization"], request.headers["x-key"]) == (basic, "k3y-k3y")
    assert not {"authorization", "x-key"} & set(mirror.requests[0].headers)
    stored = b"".join(file_contents(trusting.root).values())
    for secret in ("wörd", "k3y-k3y", basic[6:]):
        assert secret.encode() not in stored and secret not in repr(trusting.state)


async def test_stored_request_digest_does_not_allow_guessing_a_password(
    empty: InProcessNode, tmp_path: Path
) -> None:
    """The digest is stored with the result, so it is keyed if the request has a secret."""
    other = InProcessNode(tmp_path / "other")
    await other.start(serve=False)
    try:
        for overrides, same in (
            ({}, True),
            ({"password": "p"}, False),
            ({"headers": {"a": "b"}}, False),
        ):
            call = empty._call(FETCH, r.FetchVmImageRequest(url="https://h/a", **overrides))
            first, second = (
                request_digest(call, node.pipeline.node_ctx.secrets, node.state)
                for node in (empty, other)
            )
            assert (first == second) == same
    finally:
        await other.stop()


async def test_missing_login_gives_a_hint_and_a_login_over_http_a_warning(
    empty: InProcessNode,
) -> None:
    async with web_server(raw_response(head("401 Unauthorized")), file(CONTENT)) as server:
        with pytest.raises(BlixardError, match="--user"):
            await fetched(empty, server.url(), sha256=SHA256)
        done = await fetched(empty, server.url(), sha256=SHA256, username="me", password="pw")
    assert "unencrypted" in done.warnings[0]


@pytest.mark.parametrize(
    ("overrides", "field"),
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
async def test_invalid_fetch_request_is_refused_without_leaking_secrets(
    empty: InProcessNode, overrides: dict[str, Any], field: str
) -> None:
    async with web_server(file(b"")) as server:
        with pytest.raises(BlixardError) as caught:
            await fetched(empty, server.url().replace("http:", "https:"), **overrides)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    assert "SECRET" not in caught.value.message
