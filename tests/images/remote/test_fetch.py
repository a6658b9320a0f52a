"""Against real servers on loopback that cut, stall, lie and lead astray."""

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
from blixard.images.remote.fetch import Downloader, DownloadLimits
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
    """Checked in the end: no partial file stays, whatever happened, and no space is reserved."""
    store = ImageStore(tmp_path, max_bytes=64 << 20)
    await store.open()
    yield store
    assert list(tmp_path.rglob("*.partial")) == []
    used = sum(image.allocated_bytes for image in await store.list())
    async with await store.begin(size=(64 << 20) - used):
        pass


def fetcher(store: ImageStore, allowed: str = "127.0.0.1/32", **more: Any) -> Downloader:
    more = {"limits": LIMITS} | more
    return Downloader(store, allowed=parse_networks(allowed.split(",")), **more)


async def refusal(work: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await work
    return caught.value


async def take(one: Downloader, server: WebServer, path: str = "/a", **more: str) -> StoredImage:
    """Fetch from a server that hears what has arrived."""
    url = server.url(path, more.pop("host", ""))
    return await one.fetch(url, progress=server.progress, **more)


def ranges(server: WebServer) -> list[str | None]:
    return [asked.headers.get("range") for asked in server.requests]


async def test_the_plain_case(store: ImageStore) -> None:
    told: list[tuple[int, int | None]] = []
    async with web_server(file(CONTENT)) as server:
        stored = await fetcher(store).fetch(
            server.url("/a/disk.raw?sig=%2F"), progress=lambda *done: told.append(done)
        )
    assert (stored.sha256, stored.size_bytes) == (SHA, len(CONTENT))
    assert store.path(SHA).read_bytes() == CONTENT
    assert told[0] == (0, len(CONTENT)) and told[-1] == (len(CONTENT), len(CONTENT))
    assert told == sorted(told)
    asked = server.requests[0]
    assert asked.target == "/a/disk.raw?sig=%2F"
    assert asked.headers["accept-encoding"] == "identity"
    assert not {"cookie", "authorization", "proxy-authorization", "referer"} & set(asked.headers)


async def test_https_is_checked_against_the_authorities(store: ImageStore) -> None:
    trusted = certificates()
    async with web_server(file(CONTENT), tls=trusted.server_context()) as server:
        good = fetcher(store, tls=trusted.client_context())
        assert (await take(good, server)).sha256 == SHA
        error = await refusal(take(fetcher(store), server))
        assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
        assert "certificate" in error.message
        elsewhere = fetcher(store, tls=trusted.client_context(), resolve=at("127.0.0.1"))
        error = await refusal(take(elsewhere, server, host="mirror.example"))
        assert "certificate" in error.message
    assert len(server.requests) == 1


@pytest.mark.parametrize(
    ("first", "second", "expected", "asked"),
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
async def test_a_broken_connection_is_made_up_for(
    store: ImageStore, first: Responder, second: Responder, expected: str, asked: str | None
) -> None:
    async with web_server(first, second) as server:
        stored = await take(fetcher(store), server, expected_sha256=expected)
    assert stored.sha256 == SHA
    assert ranges(server) == [None, asked]
    assert server.requests[1].headers.get("if-range") == (
        '"one"' if asked and not expected else None
    )


async def test_a_stalled_connection_is_given_up_and_resumed(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = LoopClock(monkeypatch)

    async def stall(asked: Request, writer: asyncio.StreamWriter) -> None:
        await file(CONTENT, TAG, upto=CUT)(asked, writer)
        clock.advance(2 * LIMITS.idle_seconds)
        await asyncio.Event().wait()

    async with web_server(stall, file(CONTENT, TAG)) as server:
        assert (await take(fetcher(store), server)).sha256 == SHA
    assert ranges(server) == [None, f"bytes={CUT}-"]


async def test_many_breaks_are_bearable_while_bytes_arrive(store: ImageStore) -> None:
    cuts = range(100_000, len(CONTENT), 100_000)
    answers = [file(CONTENT, TAG, upto=cut) for cut in cuts]
    assert len(answers) > 3 * LIMITS.failures
    async with web_server(*answers, file(CONTENT, TAG)) as server:
        assert (await take(fetcher(store), server)).sha256 == SHA
    assert len(server.requests) == len(answers) + 1


@pytest.mark.parametrize("tag", ['ETag: "two"', TAG], ids=["seen", "hidden"])
async def test_content_that_changes_in_between_is_never_joined(store: ImageStore, tag: str) -> None:
    """Where the server lies and keeps the ETag, the total or the hash still tells."""
    changed = OTHER + b"more"
    async with web_server(file(CONTENT, TAG, upto=CUT), file(changed, tag)) as server:
        stored = await take(fetcher(store), server)
    assert store.path(stored.sha256).read_bytes() == changed
    assert ranges(server)[1] == f"bytes={CUT}-"


async def test_a_tail_of_other_content_fails_the_hash(store: ImageStore) -> None:
    async with web_server(file(CONTENT, upto=CUT), file(OTHER)) as server:
        error = await refusal(take(fetcher(store), server, expected_sha256=SHA))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "sha256")
    assert ranges(server) == [None, f"bytes={CUT}-"]
    assert await store.list() == ()


async def test_content_that_keeps_changing_is_given_up(store: ImageStore) -> None:
    async def moving(asked: Request, writer: asyncio.StreamWriter) -> None:
        size = len(CONTENT) + len(server.requests)
        if not asked.offset:
            await file(CONTENT + bytes(len(server.requests)), TAG, upto=CUT)(asked, writer)
        else:
            rest = f"Content-Range: bytes {asked.offset}-{size - 1}/{size}"
            writer.write(head("206 Partial Content", rest))

    async with web_server(moving) as server:
        error = await refusal(take(fetcher(store), server))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert "changed" in error.message
    assert len(server.requests) == 2 * (LIMITS.restarts + 1)


@pytest.mark.parametrize(
    ("answer", "code", "attempts"),
    [
        (file(CONTENT, upto=CUT), Code.FAILED_PRECONDITION, 4),
        (raw_response(b""), Code.FAILED_PRECONDITION, 6),  # aiohttp asks twice by itself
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
async def test_what_cannot_be_had(
    store: ImageStore, answer: Responder, code: Code, attempts: int
) -> None:
    """Retried as often as it makes sense, and nothing the server says reaches the caller."""
    async with web_server(answer) as server:
        error = await refusal(take(fetcher(store), server, "/disk.raw?sig=SECRET"))
    assert error.code is code
    assert len(server.requests) == attempts
    assert "SECRET" not in str(error)
    assert await store.list() == ()


async def test_more_than_announced_is_not_taken(store: ImageStore) -> None:
    raw = head("200 OK", f"Content-Length: {len(CONTENT)}") + CONTENT + b"beyond" * 1000
    async with web_server(raw_response(raw)) as server:
        assert (await take(fetcher(store), server)).sha256 == SHA


async def test_a_body_without_end_stops_where_the_store_is_full(store: ImageStore) -> None:
    async def endless(asked: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", "Transfer-Encoding: chunked"))
        chunk = f"{len(CONTENT):x}\r\n".encode() + CONTENT + b"\r\n"
        while True:
            writer.write(chunk)
            await writer.drain()

    async with web_server(endless) as server:
        error = await refusal(take(fetcher(store), server, expected_sha256=SHA))
    assert error.code is Code.RESOURCE_EXHAUSTED
    assert len(server.requests) == 1


async def test_a_slow_server_meets_the_limit_for_everything(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = LoopClock(monkeypatch)

    async def drip(asked: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", f"Content-Length: {len(CONTENT)}"))
        for count in range(len(CONTENT)):
            writer.write(b"x")
            await writer.drain()
            await asked.arrived(count + 1)
            clock.advance(0.9 * LIMITS.idle_seconds)

    async with web_server(drip) as server:
        error = await refusal(take(fetcher(store), server))
    assert (error.code, error.field) == (Code.DEADLINE_EXCEEDED, "url")
    assert len(server.requests) == 1


async def test_a_file_of_unknown_length_with_its_hash(store: ImageStore) -> None:
    raw = head("200 OK", "Transfer-Encoding: chunked")
    chunked = raw + f"{len(CONTENT):x}\r\n".encode() + CONTENT + b"\r\n"
    async with web_server(raw_response(chunked + b"0\r\n\r\n")) as server:
        assert (await take(fetcher(store), server, expected_sha256=SHA)).sha256 == SHA
    async with web_server(raw_response(chunked[:-CUT]), file(CONTENT)) as server:
        await store.delete(SHA)
        assert (await take(fetcher(store), server, expected_sha256=SHA)).sha256 == SHA
    assert len(server.requests) == 2


async def test_cancelled_in_the_middle_nothing_stays(store: ImageStore) -> None:
    arrived = asyncio.Event()

    async def stall(asked: Request, writer: asyncio.StreamWriter) -> None:
        await file(CONTENT, upto=CUT)(asked, writer)
        await asyncio.Event().wait()

    def progress(done: int, total: int | None) -> None:
        server.progress(done, total)
        if done == CUT:
            arrived.set()

    limits = DownloadLimits(idle_seconds=60.0)
    async with web_server(stall) as server, asyncio.timeout(60):
        work = fetcher(store, limits=limits).fetch(server.url(), progress=progress)
        task = asyncio.get_running_loop().create_task(work)
        await arrived.wait()
        assert len(list(store.root.rglob("*.partial"))) == 1
        task.cancel()
        await asyncio.wait({task})
    assert task.cancelled()


async def test_so_many_at_a_time(store: ImageStore) -> None:
    started = 0
    two, go = asyncio.Event(), asyncio.Event()

    async def resolve(host: str, port: int) -> list[str]:
        nonlocal started
        started += 1
        if started == 2:
            two.set()
        await go.wait()
        return [host]

    one = fetcher(store, concurrency=2, resolve=resolve)
    async with web_server(file(CONTENT)) as server, asyncio.TaskGroup() as group:
        for _ in range(5):
            group.create_task(take(one, server))
        await two.wait()
        for _ in range(50):  # more turns of the loop than the other three need to get there
            await asyncio.sleep(0)
        assert started == 2
        go.set()
    assert (started, len(server.requests)) == (5, 5)


# --- where a connection may lead. Each place named here is a server of the test's own, so that a
# broken guard would reach that one and no other; other addresses are judged in test_addresses.py.


def at(*addresses: str) -> Any:
    """A resolver; each further question gets the next of the addresses."""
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
async def test_no_spelling_reaches_an_inner_address(
    store: ImageStore, host: str, listens: str
) -> None:
    async with web_server(file(CONTENT), host=listens) as server:
        error = await refusal(take(fetcher(store, allowed="127.0.0.2/32"), server, host=host))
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
async def test_no_redirect_reaches_an_inner_address(
    store: ImageStore, location: str, listens: str
) -> None:
    async def resolve(host: str, port: int) -> list[str]:
        return ["127.0.0.1" if host == "inner.example" else host]

    async with (
        web_server(file(CONTENT), host=listens) as inner,
        web_server(redirect(location.format(port=inner.port)), host="127.0.0.2") as outer,
    ):
        only_outer = fetcher(store, allowed="127.0.0.2/32", resolve=resolve)
        error = await refusal(take(only_outer, outer, expected_sha256=SHA))
    assert (error.code, error.field) == (Code.PERMISSION_DENIED, "url")
    assert (len(outer.requests), inner.requests) == (1, [])


async def test_the_address_that_was_judged_is_the_one_connected_to(store: ImageStore) -> None:
    """A name that turns inward after the first look is looked up no second time."""
    turning = fetcher(store, allowed="127.0.0.2/32", resolve=at("127.0.0.2", "127.0.0.1"))
    async with (
        web_server(file(OTHER)) as inner,
        web_server(file(CONTENT), host="127.0.0.2", port=inner.port) as outer,
    ):
        assert (await take(turning, outer, host="rebind.example")).sha256 == SHA
        assert outer.requests[0].headers["host"] == f"rebind.example:{outer.port}"
        error = await refusal(take(turning, outer, host="rebind.example"))
    assert error.code is Code.PERMISSION_DENIED
    assert "127.0.0.1" not in str(error)
    assert inner.requests == []


async def test_a_resumed_transfer_is_judged_again(store: ImageStore) -> None:
    turning = fetcher(store, allowed="127.0.0.2/32", resolve=at("127.0.0.2", "127.0.0.1"))
    async with (
        web_server(file(CONTENT, TAG)) as inner,
        web_server(file(CONTENT, TAG, upto=CUT), host="127.0.0.2", port=inner.port) as outer,
    ):
        error = await refusal(take(turning, outer, host="rebind.example"))
    assert error.code is Code.PERMISSION_DENIED
    assert (len(outer.requests), inner.requests) == (1, [])


async def test_of_several_addresses_the_good_ones_are_used(store: ImageStore) -> None:
    async def resolve(host: str, port: int) -> list[str]:
        return ["127.0.0.1", "127.0.0.2"]

    async with (
        web_server(file(OTHER)) as inner,
        web_server(file(CONTENT), host="127.0.0.2", port=inner.port) as outer,
    ):
        picky = fetcher(store, allowed="127.0.0.2/32", resolve=resolve)
        assert (await take(picky, outer, host="both.example")).sha256 == SHA
    assert inner.requests == []


async def test_redirects_are_followed_and_carry_nothing_along(store: ImageStore) -> None:
    cookie = head("302 Found", "Set-Cookie: session=SECRET", "Location: /2", "Content-Length: 0")
    async with web_server(file(CONTENT)) as last:
        answers = (raw_response(cookie), redirect("3"), redirect(last.url("/disk.raw")))
        async with web_server(*answers) as first:
            stored = await fetcher(store).fetch(first.url("/1?sig=SECRET"))
    assert stored.sha256 == SHA
    assert [asked.target for asked in first.requests] == ["/1?sig=SECRET", "/2", "/3"]
    for asked in (*first.requests[1:], *last.requests):
        assert "SECRET" not in f"{asked.target} {asked.headers}"


async def test_redirects_have_an_end(store: ImageStore) -> None:
    async with web_server(redirect("/again")) as server:
        error = await refusal(take(fetcher(store), server))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert len(server.requests) == 6


async def test_https_never_leads_to_http(store: ImageStore) -> None:
    trusted = certificates()
    async with (
        web_server(file(CONTENT)) as plain,
        web_server(redirect(plain.url()), tls=trusted.server_context()) as secure,
    ):
        there = fetcher(store, tls=trusted.client_context())
        error = await refusal(there.fetch(secure.url(), expected_sha256=SHA))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert plain.requests == []


async def test_no_proxy_is_taken_from_the_environment(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with web_server(file(OTHER)) as proxy, web_server(file(CONTENT)) as server:
        for name in ("http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"):
            monkeypatch.setenv(name, proxy.url(""))
        assert (await take(fetcher(store), server)).sha256 == SHA
    assert proxy.requests == []


@pytest.mark.parametrize(
    ("number", "questions"), [(socket.EAI_NONAME, 1), (socket.EAI_AGAIN, LIMITS.failures + 1)]
)
async def test_a_name_without_an_address(store: ImageStore, number: int, questions: int) -> None:
    asked = []

    async def nowhere(host: str, port: int) -> list[str]:
        asked.append((host, port))
        raise socket.gaierror(number, "")

    error = await refusal(fetcher(store, resolve=nowhere).fetch("https://none.example/a"))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert "none.example" in error.message
    assert asked == [("none.example", 443)] * questions


async def test_a_port_without_a_server(store: ImageStore) -> None:
    async with web_server(file(CONTENT)) as server:
        url = server.url()
    error = await refusal(fetcher(store).fetch(url))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "url")
    assert "refused" in error.message
