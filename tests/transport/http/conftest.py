"""An HTTP server on a Unix socket, and a client that writes raw bytes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

import pytest

from blixard.transport.http.server import HttpServer
from blixard.transport.limits import Limits
from tests.support.transport.raw_http import RawConnection
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.support.unix import short_directory

QUICK = Limits(
    max_request_bytes=1024,
    max_target_bytes=8192,
    idle_seconds=0.5,
    read_seconds=0.5,
    write_seconds=0.5,
    linger_seconds=0.5,
)
Serve = Callable[..., AbstractAsyncContextManager[RawConnection]]


@pytest.fixture
def folder() -> Iterator[Path]:
    with short_directory() as path:
        yield path


@pytest.fixture
def dispatcher() -> ScriptedDispatcher:
    return ScriptedDispatcher()


@pytest.fixture
def observed() -> list[tuple[str, str]]:
    """The method key and status code of every call that the server recorded."""
    return []


@pytest.fixture
def serve(folder: Path, dispatcher: ScriptedDispatcher, observed: list[tuple[str, str]]) -> Serve:
    @asynccontextmanager
    async def start(limits: Limits | None = None) -> AsyncIterator[RawConnection]:
        server = HttpServer(
            dispatcher,
            limits=limits,
            observer=lambda _, key, code, __: observed.append((key, code)),
        )
        await server.listen_unix(folder / "api.sock")
        raw = RawConnection(*await asyncio.open_unix_connection(str(folder / "api.sock")))
        yield raw
        raw.close()
        await server.close(0.2)

    return start


@pytest.fixture
async def raw(serve: Serve) -> AsyncIterator[RawConnection]:
    """One connection to a server with the default limits."""
    async with serve() as connection:
        yield connection
