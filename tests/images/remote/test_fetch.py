"""Downloads from loopback servers that disconnect, stall, send false headers and redirect."""

from __future__ import annotations

import asyncio
import hashlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from blixard.images.blobs.stored import StoredImage
from blixard.images.remote.addresses import parse_networks
from blixard.images.remote.fetch import MIRROR_ATTEMPTS, Downloader, DownloadLimits
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from tests.support.clocks.loop_clock import LoopClock
from tests.support.network.web_server import (
    Request,
    Responder,
    WebServer,
    file,
    head,
    raw_response,
    redirect,
    web_server,
)
from tests.support.security.certificates import certificates

CONTENT = bytes(range(256)) * 4096  # 1 MiB
OTHER = CONTENT[::-1]
SHA = hashlib.sha256(CONTENT).hexdigest()
CUT = 300_000
TAG = 'ETag: "one"'
LIMITS = DownloadLimits(
    connect_seconds=60.0,
    idle_seconds=60.0,
    total_seconds=10_000.0,
    failures=2,
    first_pause_seconds=0.001,
)


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[ImageStore]:
    """A store that must have no partial files and no reservations at the end of the test."""
    store = ImageStore(tmp_path, max_bytes=64 << 20)
    await store.open()
    yield store
    assert list(tmp_path.rglob("*.partial")) == []
    used = sum(image.allocated_bytes for image in await store.list())
    async with await store.begin(size=(64 << 20) - used):
        pass


def downloader(store: ImageStore, allowed: str = "127.0.0.1/32", **more: Any) -> Downloader:
    more = {"limits": LIMITS} | more
    return Downloader(store, allowed=parse_networks(allowed.split(",")), **more)


async def refusal(work: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await work
    return caught.value


async def download(
    client: Downloader, server: WebServer, path: str = "/a", **more: str
) -> StoredImage:
    """Fetch from a test server, and report the progress to that server."""
    url = server.url(path, more.pop("host", ""))
    return await client.fetch(url, progress=server.progress, **more)


def ranges(server: WebServer) -> list[str | None]:
    return [request.headers.get("range") for request in server.requests]


async def test_download_stores_the_file_and_reports_progress(store: ImageStore) -> None:
    progress_reports: list[tuple[int, int | None]] = []
    async with web_server(file(CONTENT)) as server:
        stored = await downloader(store).fetch(
            server.url("/a/disk.raw?sig=%2F"), progress=lambda *done: progress_reports.append(done)
        )
    assert (stored.sha256, stored.size_bytes) == (SHA, len(CONTENT))
    assert store.path(SHA).read_bytes() == CONTENT
    assert progress_reports[0] == (0, len(CONTENT)) and progress_reports[-1] == (
        len(CONTENT),
        len(CONTENT),
    )
    assert progress_reports == sorted(progress_reports)
    request = server.requests[0]
    assert request.target == "/a/disk.raw?sig=%2F"
    assert request.headers["accept-encoding"] == "identity"
    assert not {"cookie", "authorization", "proxy-authorization", "referer"} & set(request.headers)


async def test_mirror_without_the_file_is_replaced(store: ImageStore) -> None:
    missing = raw_response(head("404 Not Found", "Content-Length: 0"))
    async with web_server(missing) as stale, web_server(file(CONTENT)) as good:
        to_stale, to_good = redirect(stale.url("/a")), redirect(good.url("/a"))
        async with web_server(to_stale, to_good, to_stale, to_good, to_stale) as vendor:
            assert (await downloader(store).fetch(vendor.url("/a"))).sha256 == SHA
            assert await downloader(store).read(vendor.url("/a"), {}, max_bytes=2**20) == CONTENT
            error = await refusal(downloader(store).fetch(vendor.url("/a")))
    assert (error.code, len(vendor.requests)) == (Code.NOT_FOUND, 4 + MIRROR_ATTEMPTS)
    assert "mirror without the file" in error.message


async def test_credentials_reach_no_mirror(store: ImageStore) -> None:
    missing = raw_response(head("404 Not Found", "Content-Length: 0"))
    async with (
        web_server(missing, file(CONTENT)) as mirror,
        web_server(redirect(mirror.url("/a"))) as vendor,
    ):
        await downloader(store).read(vendor.url("/a"), {"Authorization": "a"}, max_bytes=2**20)
    assert ["authorization" in request.headers for request in vendor.requests] == [True, True]
    assert ["authorization" in request.headers for request in mirror.requests] == [False, False]


async def test_https_certificate_is_verified(store: ImageStore) -> None:
    trusted = certificates()
    async with web_server(file(CONTENT), tls=trusted.server_context()) as server:
        good = downloader(store, tls=trusted.client_context())
        assert (await download(good, server)).sha256 == SHA
        error = await refusal(download(downloader(store), server))
        assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
        assert "certificate" in error.message
        elsewhere = downloader(
            store, tls=trusted.client_context(), resolve=resolver_for("127.0.0.1")
        )
        error = await refusal(download(elsewhere, server, host="mirror.example"))
        assert "certificate" in error.message
    assert len(server.requests) == 1


@pytest.mark.parametrize(
    ("first", "second", "expected", "byte_range"),
    [
        (file(CONTENT, TAG, upto=CUT), file(CONTENT, TAG), "", f"bytes={CUT}-"),
        (file(CONTENT, upto=CUT), file(CONTENT), SHA, f"bytes={CUT}-"),
        (file(CONTENT, upto=CUT), file(CONTENT), "", None),
        (file(CONTENT, 'ETag: W/"one"', upto=CUT), file(CONTENT), "", None),
        (raw_response(head("503 Busy", "Content-Length: 0")), file(CONTENT), "", None),
        (raw_response(b""), file(CONTENT), "", None),
        (raw_response(b"SSH-2.0-OpenSSH\r\n"), file(CONTENT), "", None),
    ],
    ids=["etag", "hash", "neither", "weak", "busy", "closed", "no http"],
)
async def test_broken_connection_is_retried_or_resumed(
    store: ImageStore, first: Responder, second: Responder, expected: str, byte_range: str | None
) -> None:
    async with web_server(first, second) as server:
        stored = await download(downloader(store), server, expected_sha256=expected)
    assert stored.sha256 == SHA
    assert ranges(server) == [None, byte_range]
    assert server.requests[1].headers.get("if-range") == (
        '"one"' if byte_range and not expected else None
    )


async def test_a_stalled_connection_is_given_up_and_resumed(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = LoopClock(monkeypatch)

    async def stall(request: Request, writer: asyncio.StreamWriter) -> None:
        await file(CONTENT, TAG, upto=CUT)(request, writer)
        clock.advance(2 * LIMITS.idle_seconds)
        await asyncio.Event().wait()

    async with web_server(stall, file(CONTENT, TAG)) as server:
        assert (await download(downloader(store), server)).sha256 == SHA
    assert ranges(server) == [None, f"bytes={CUT}-"]


async def test_retries_continue_while_the_download_makes_progress(store: ImageStore) -> None:
    cuts = range(100_000, len(CONTENT), 100_000)
    answers = [file(CONTENT, TAG, upto=cut) for cut in cuts]
    assert len(answers) > 3 * LIMITS.failures
    async with web_server(*answers, file(CONTENT, TAG)) as server:
        assert (await download(downloader(store), server)).sha256 == SHA
    assert len(server.requests) == len(answers) + 1


@pytest.mark.parametrize("tag", ['ETag: "two"', TAG], ids=["seen", "hidden"])
async def test_content_that_changes_in_between_is_never_joined(store: ImageStore, tag: str) -> None:
    """If the server wrongly keeps the ETag, the size or the hash still reveals the change."""
    changed = OTHER + b"more"
    async with web_server(file(CONTENT, TAG, upto=CUT), file(changed, tag)) as server:
        stored = await download(downloader(store), server)
    assert store.path(stored.sha256).read_bytes() == changed
    assert ranges(server)[1] == f"bytes={CUT}-"


async def test_a_tail_of_other_content_fails_the_hash(store: ImageStore) -> None:
    async with web_server(file(CONTENT, upto=CUT), file(OTHER)) as server:
        error = await refusal(download(downloader(store), server, expected_sha256=SHA))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "sha256")
    assert ranges(server) == [None, f"bytes={CUT}-"]
    assert await store.list() == ()


async def test_content_that_keeps_changing_is_given_up(store: ImageStore) -> None:
    async def moving(request: Request, writer: asyncio.StreamWriter) -> None:
        size = len(CONTENT) + len(server.requests)
        if not request.offset:
            await file(CONTENT + bytes(len(server.requests)), TAG, upto=CUT)(request, writer)
        else:
            rest = f"Content-Range: bytes {request.offset}-{size - 1}/{size}"
            writer.write(head("206 Partial Content", rest))

    async with web_server(moving) as server:
        error = await refusal(download(downloader(store), server))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert "changed" in error.message
    assert len(server.requests) == 2 * (LIMITS.restarts + 1)


@pytest.mark.parametrize(
    ("answer", "code", "attempts"),
    [
        (file(CONTENT, upto=CUT), Code.FAILED_PRECONDITION, 4),
        (raw_response(b""), Code.FAILED_PRECONDITION, 6),  # aiohttp retries once
        (
            raw_response(head("500 Oops", "Content-Length: 6") + b"SECRET"),
            Code.FAILED_PRECONDITION,
            3,
        ),
        (
            raw_response(head("403 No", "Content-Length: 6") + b"SECRET"),
            Code.FAILED_PRECONDITION,
            1,
        ),
        (raw_response(head("404 SECRET", "Content-Length: 6") + b"SECRET"), Code.NOT_FOUND, 1),
        (raw_response(b"HTTP/1.1 SECRET\r\n\r\n"), Code.FAILED_PRECONDITION, 3),
        (raw_response(head("200 OK", f"Content-Length: {1 << 50}")), Code.RESOURCE_EXHAUSTED, 1),
        (raw_response(head("200 OK") + CONTENT), Code.INVALID_ARGUMENT, 1),
        (file(b""), Code.INVALID_ARGUMENT, 1),
        (file(b"KDMV" + CONTENT), Code.INVALID_ARGUMENT, 1),
    ],
    ids=["cut", "closed", "500", "403", "404", "garbage", "huge", "lengthless", "empty", "vmdk"],
)
async def test_failed_download_has_the_right_code_and_number_of_attempts(
    store: ImageStore, answer: Responder, code: Code, attempts: int
) -> None:
    """Text from the server must not appear in the error."""
    async with web_server(answer) as server:
        error = await refusal(download(downloader(store), server, "/disk.raw?sig=SECRET"))
    assert error.code is code
    assert len(server.requests) == attempts
    assert "SECRET" not in str(error)
    assert await store.list() == ()


async def test_bytes_beyond_the_content_length_are_ignored(store: ImageStore) -> None:
    raw = head("200 OK", f"Content-Length: {len(CONTENT)}") + CONTENT + b"beyond" * 1000
    async with web_server(raw_response(raw)) as server:
        assert (await download(downloader(store), server)).sha256 == SHA


async def test_endless_body_stops_when_the_store_is_full(store: ImageStore) -> None:
    async def endless(request: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", "Transfer-Encoding: chunked"))
        chunk = f"{len(CONTENT):x}\r\n".encode() + CONTENT + b"\r\n"
        while True:
            writer.write(chunk)
            await writer.drain()

    async with web_server(endless) as server:
        error = await refusal(download(downloader(store), server, expected_sha256=SHA))
    assert error.code is Code.RESOURCE_EXHAUSTED
    assert len(server.requests) == 1


async def test_slow_server_hits_the_total_timeout(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = LoopClock(monkeypatch)

    async def drip(request: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", f"Content-Length: {len(CONTENT)}"))
        for count in range(len(CONTENT)):
            writer.write(b"x")
            await writer.drain()
            await request.arrived(count + 1)
            clock.advance(0.9 * LIMITS.idle_seconds)

    async with web_server(drip) as server:
        error = await refusal(download(downloader(store), server))
    assert (error.code, error.field) == (Code.DEADLINE_EXCEEDED, "url")
    assert len(server.requests) == 1


async def test_unknown_length_is_accepted_with_a_hash(store: ImageStore) -> None:
    raw = head("200 OK", "Transfer-Encoding: chunked")
    chunked = raw + f"{len(CONTENT):x}\r\n".encode() + CONTENT + b"\r\n"
    async with web_server(raw_response(chunked + b"0\r\n\r\n")) as server:
        assert (await download(downloader(store), server, expected_sha256=SHA)).sha256 == SHA
    async with web_server(raw_response(chunked[:-CUT]), file(CONTENT)) as server:
        await store.delete(SHA)
        assert (await download(downloader(store), server, expected_sha256=SHA)).sha256 == SHA
    assert len(server.requests) == 2


async def test_cancelled_download_leaves_nothing(store: ImageStore) -> None:
    arrived = asyncio.Event()

    async def stall(request: Request, writer: asyncio.StreamWriter) -> None:
        await file(CONTENT, upto=CUT)(request, writer)
        await asyncio.Event().wait()

    def progress(done: int, total: int | None) -> None:
        server.progress(done, total)
        if done == CUT:
            arrived.set()

    limits = DownloadLimits(idle_seconds=60.0)
    async with web_server(stall) as server, asyncio.timeout(60):
        work = downloader(store, limits=limits).fetch(server.url(), progress=progress)
        task = asyncio.get_running_loop().create_task(work)
        await arrived.wait()
        assert len(list(store.root.rglob("*.partial"))) == 1
        task.cancel()
        await asyncio.wait({task})
    assert task.cancelled()


async def test_concurrency_is_limited(store: ImageStore) -> None:
    started = 0
    two, go = asyncio.Event(), asyncio.Event()

    async def resolve(host: str, port: int) -> list[str]:
        nonlocal started
        started += 1
        if started == 2:
            two.set()
        await go.wait()
        return [host]

    client = downloader(store, concurrency=2, resolve=resolve)
    async with web_server(file(CONTENT)) as server, asyncio.TaskGroup() as group:
        for _ in range(5):
            group.create_task(download(client, server))
        await two.wait()
        for _ in range(50):  # enough loop iterations for the other three to start
            await asyncio.sleep(0)
        assert started == 2
        go.set()
    assert (started, len(server.requests)) == (5, 5)


# --- Address restrictions. Every address here belongs to a server of the test, so a broken guard
# reaches only that server. test_addresses.py covers other addresses.


def resolver_for(*addresses: str) -> Any:
    """Return a resolver that answers each query with the next address, repeating the last."""
    left = list(addresses)

    async def resolve(host: str, port: int) -> list[str]:
        return [left.pop(0) if len(left) > 1 else left[0]]

    return resolve


@pytest.mark.parametrize(
    ("host", "listens"),
    [
        *((host, "127.0.0.1") for host in ("127.0.0.1", "127.1", "2130706433", "0x7f000001")),
        *((host, "127.0.0.1") for host in ("[::ffff:127.0.0.1]", "[::ffff:7f00:1]")),
        ("[::1]", "::1"),
    ],
)
async def test_no_notation_reaches_a_forbidden_address(
    store: ImageStore, host: str, listens: str
) -> None:
    async with web_server(file(CONTENT), host=listens) as server:
        error = await refusal(
            download(downloader(store, allowed="127.0.0.2/32"), server, host=host)
        )
    assert (error.code, error.field) == (Code.PERMISSION_DENIED, "url")
    assert server.requests == []


@pytest.mark.parametrize(
    ("location", "listens"),
    [
        ("http://127.0.0.1:{port}/", "127.0.0.1"),
        ("//127.0.0.1:{port}/", "127.0.0.1"),
        ("http://[::1]:{port}/", "::1"),
        ("http://[::ffff:127.0.0.1]:{port}/", "127.0.0.1"),
        ("http://inner.example:{port}/latest/meta-data/", "127.0.0.1"),
    ],
)
async def test_no_redirect_reaches_a_forbidden_address(
    store: ImageStore, location: str, listens: str
) -> None:
    async def resolve(host: str, port: int) -> list[str]:
        return ["127.0.0.1" if host == "inner.example" else host]

    async with (
        web_server(file(CONTENT), host=listens) as inner,
        web_server(redirect(location.format(port=inner.port)), host="127.0.0.2") as outer,
    ):
        only_outer = downloader(store, allowed="127.0.0.2/32", resolve=resolve)
        error = await refusal(download(only_outer, outer, expected_sha256=SHA))
    assert (error.code, error.field) == (Code.PERMISSION_DENIED, "url")
    assert (len(outer.requests), inner.requests) == (1, [])


async def test_connection_uses_the_address_that_was_checked(store: ImageStore) -> None:
    """DNS rebinding: the name is not resolved again between the check and the connection."""
    rebinding = downloader(
        store, allowed="127.0.0.2/32", resolve=resolver_for("127.0.0.2", "127.0.0.1")
    )
    async with (
        web_server(file(OTHER)) as inner,
        web_server(file(CONTENT), host="127.0.0.2", port=inner.port) as outer,
    ):
        assert (await download(rebinding, outer, host="rebind.example")).sha256 == SHA
        assert outer.requests[0].headers["host"] == f"rebind.example:{outer.port}"
        error = await refusal(download(rebinding, outer, host="rebind.example"))
    assert error.code is Code.PERMISSION_DENIED
    assert "127.0.0.1" not in str(error)
    assert inner.requests == []


async def test_resumed_download_checks_the_address_again(store: ImageStore) -> None:
    rebinding = downloader(
        store, allowed="127.0.0.2/32", resolve=resolver_for("127.0.0.2", "127.0.0.1")
    )
    async with (
        web_server(file(CONTENT, TAG)) as inner,
        web_server(file(CONTENT, TAG, upto=CUT), host="127.0.0.2", port=inner.port) as outer,
    ):
        error = await refusal(download(rebinding, outer, host="rebind.example"))
    assert error.code is Code.PERMISSION_DENIED
    assert (len(outer.requests), inner.requests) == (1, [])


async def test_only_permitted_addresses_of_a_host_are_used(store: ImageStore) -> None:
    async def resolve(host: str, port: int) -> list[str]:
        return ["127.0.0.1", "127.0.0.2"]

    async with (
        web_server(file(OTHER)) as inner,
        web_server(file(CONTENT), host="127.0.0.2", port=inner.port) as outer,
    ):
        picky = downloader(store, allowed="127.0.0.2/32", resolve=resolve)
        assert (await download(picky, outer, host="both.example")).sha256 == SHA
    assert inner.requests == []


async def test_redirects_forward_no_cookies_or_query(store: ImageStore) -> None:
    cookie = head("302 Found", "Set-Cookie: session=SECRET", "Location: /2", "Content-Length: 0")
    async with web_server(file(CONTENT)) as last:
        answers = (raw_response(cookie), redirect("3"), redirect(last.url("/disk.raw")))
        async with web_server(*answers) as first:
            stored = await downloader(store).fetch(first.url("/1?sig=SECRET"))
    assert stored.sha256 == SHA
    assert [request.target for request in first.requests] == ["/1?sig=SECRET", "/2", "/3"]
    for request in (*first.requests[1:], *last.requests):
        assert "SECRET" not in f"{request.target} {request.headers}"


async def test_redirect_loop_is_stopped(store: ImageStore) -> None:
    async with web_server(redirect("/again")) as server:
        error = await refusal(download(downloader(store), server))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert len(server.requests) == 6


async def test_https_is_never_redirected_to_http(store: ImageStore) -> None:
    trusted = certificates()
    async with (
        web_server(file(CONTENT)) as plain,
        web_server(redirect(plain.url()), tls=trusted.server_context()) as secure,
    ):
        there = downloader(store, tls=trusted.client_context())
        error = await refusal(there.fetch(secure.url(), expected_sha256=SHA))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert plain.requests == []


async def test_no_proxy_is_taken_from_the_environment(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with web_server(file(OTHER)) as proxy, web_server(file(CONTENT)) as server:
        for name in ("http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"):
            monkeypatch.setenv(name, proxy.url(""))
        assert (await download(downloader(store), server)).sha256 == SHA
    assert proxy.requests == []


@pytest.mark.parametrize(
    ("number", "questions"), [(socket.EAI_NONAME, 1), (socket.EAI_AGAIN, LIMITS.failures + 1)]
)
async def test_unresolvable_name_fails(store: ImageStore, number: int, questions: int) -> None:
    requested = []

    async def nowhere(host: str, port: int) -> list[str]:
        requested.append((host, port))
        raise socket.gaierror(number, "")

    error = await refusal(downloader(store, resolve=nowhere).fetch("https://none.example/a"))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert "none.example" in error.message
    assert requested == [("none.example", 443)] * questions


async def test_refused_connection_fails(store: ImageStore) -> None:
    async with web_server(file(CONTENT)) as server:
        url = server.url()
    error = await refusal(downloader(store).fetch(url))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert "refused" in error.message
