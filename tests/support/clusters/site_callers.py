"""Sends the requests of `site_requests` to real daemons.

The callers share a machine with the daemons, so they discard the replies without decoding them.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from http import HTTPStatus
from itertools import cycle, islice

import aiohttp
import msgspec

from blixard.services.overload import RETRY_SECONDS
from blixard.transport.http.codec import JSON, PREFIX
from tests.support.clusters.site_requests import SCRAPE, site_requests
from tests.support.programs.daemon import DaemonProcess

_REQUESTS: dict[str, tuple[str, str, bytes | None]] = {
    SCRAPE: ("GET", "/metrics", None),
    **{
        method.name: ("POST", PREFIX + method.key, msgspec.json.encode(request))
        for method, request in site_requests()
    },
}
CALLS = tuple(_REQUESTS)
_SYNCED = b'"synced":true'


def connect(daemon: DaemonProcess) -> aiohttp.ClientSession:
    """Return a session on a daemon's Unix socket."""
    return aiohttp.ClientSession(
        "http://localhost",
        connector=aiohttp.UnixConnector(daemon.endpoint.removeprefix("unix://")),
        headers={"Content-Type": JSON, "Accept-Encoding": "identity"},
        timeout=aiohttp.ClientTimeout(),
    )


async def send(session: aiohttp.ClientSession, name: str) -> int:
    """Make one of `CALLS`, and return the HTTP status. A watch ends after the initial state."""
    verb, path, body = _REQUESTS[name]
    async with session.request(verb, path, data=body) as response:
        received = b""
        async for chunk in response.content.iter_any():
            if name == "Watch" and _SYNCED in (received := received[-len(_SYNCED) :] + chunk):
                break
        return response.status


@asynccontextmanager
async def repeating_calls(
    daemons: Sequence[DaemonProcess], callers: int
) -> AsyncIterator[Counter[tuple[str, int]]]:
    """Repeat all calls during the block. Yield the live count of replies by call and status.

    The callers are divided among the daemons, and begin with different calls.
    """
    replies: Counter[tuple[str, int]] = Counter()

    async def repeat(number: int) -> None:
        async with connect(daemons[number % len(daemons)]) as session:
            for name in islice(cycle(CALLS), number * len(CALLS) // callers, None):
                status = await send(session, name)
                replies[name, status] += 1
                if status == HTTPStatus.TOO_MANY_REQUESTS:
                    await asyncio.sleep(RETRY_SECONDS)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(repeat(number)) for number in range(callers)]
        yield replies
        for task in tasks:
            task.cancel()
