"""Closing the server while a call is in flight."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import ListVmsRequest
from blixard.schema.methods import method
from blixard.services.base.call import Call
from blixard.transport.http.client import HttpClient
from blixard.transport.http.server import HttpServer
from tests.support.samples import sample
from tests.support.tasks import start_task
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher

LIST = method("VmService", "ListVms")
GRACE_SECONDS = 3.0


class GatedHandler:
    """A handler that replies when released, and records its start and cancellation."""

    def __init__(self) -> None:
        self.begun, self.release, self.cancelled = asyncio.Event(), asyncio.Event(), False

    async def __call__(self, call: Call) -> Value:
        self.begun.set()
        try:
            await self.release.wait()
        except asyncio.CancelledError:
            self.cancelled = True
            raise
        return sample(LIST.reply)


async def serve(tmp_path: Path, handler: GatedHandler) -> tuple[HttpServer, HttpClient]:
    dispatcher = ScriptedDispatcher()
    dispatcher.on_unary(LIST, handler)
    server = HttpServer(dispatcher)
    socket = tmp_path / "run" / "api.sock"
    await server.listen_unix(socket)
    return server, HttpClient.unix(socket)


async def test_call_that_ends_within_the_grace_period_is_answered(tmp_path: Path) -> None:
    handler = GatedHandler()
    server, client = await serve(tmp_path, handler)
    calling = start_task(client.unary(LIST, ListVmsRequest()))
    await handler.begun.wait()
    closing = start_task(server.close(GRACE_SECONDS))
    handler.release.set()
    assert await calling == sample(LIST.reply)
    await closing
    await client.close()


def record_timer_delays(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Record the delay of each timer scheduled from now on, which is independent of load."""
    loop, waits = asyncio.get_running_loop(), []
    call_at = loop.call_at

    def planned(when: float, *arguments: Any, **more: Any) -> asyncio.TimerHandle:
        waits.append(when - loop.time())
        return call_at(when, *arguments, **more)

    monkeypatch.setattr(loop, "call_at", planned)
    return waits


async def test_unfinished_call_is_cancelled_within_the_grace_period(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    handler = GatedHandler()
    server, client = await serve(tmp_path, handler)
    calling = start_task(client.unary(LIST, ListVmsRequest()))
    await handler.begun.wait()
    waits = record_timer_delays(monkeypatch)
    await server.close(GRACE_SECONDS)
    assert 0 < sum(waits) < 1.5 * GRACE_SECONDS
    with pytest.raises(BlixardError) as caught:
        await calling
    assert caught.value.code is Code.UNAVAILABLE
    assert handler.cancelled
    await client.close()
