"""Closing the server while a call is under way."""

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


class Slow:
    """A call that answers when it is let go; it says when it began and was cancelled."""

    def __init__(self) -> None:
        self.begun, self.let_go, self.cancelled = asyncio.Event(), asyncio.Event(), False

    async def __call__(self, call: Call) -> Value:
        self.begun.set()
        try:
            await self.let_go.wait()
        except asyncio.CancelledError:
            self.cancelled = True
            raise
        return sample(LIST.reply)


async def serve(tmp_path: Path, slow: Slow) -> tuple[HttpServer, HttpClient]:
    dispatcher = ScriptedDispatcher()
    dispatcher.on_unary(LIST, slow)
    server = HttpServer(dispatcher)
    socket = tmp_path / "run" / "api.sock"
    await server.listen_unix(socket)
    return server, HttpClient.unix(socket)


async def test_a_call_that_ends_in_time_is_answered(tmp_path: Path) -> None:
    slow = Slow()
    server, client = await serve(tmp_path, slow)
    calling = start_task(client.unary(LIST, ListVmsRequest()))
    await slow.begun.wait()
    closing = start_task(server.close(GRACE_SECONDS))
    slow.let_go.set()
    assert await calling == sample(LIST.reply)
    await closing
    await client.close()


def planned_waits(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """How long the loop's timers are to run that are set from now on, whatever the machine does."""
    loop, waits = asyncio.get_running_loop(), []
    call_at = loop.call_at

    def planned(when: float, *arguments: Any, **more: Any) -> asyncio.TimerHandle:
        waits.append(when - loop.time())
        return call_at(when, *arguments, **more)

    monkeypatch.setattr(loop, "call_at", planned)
    return waits


async def test_a_call_that_does_not_end_is_cut_within_the_grace(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow = Slow()
    server, client = await serve(tmp_path, slow)
    calling = start_task(client.unary(LIST, ListVmsRequest()))
    await slow.begun.wait()
    waits = planned_waits(monkeypatch)
    await server.close(GRACE_SECONDS)
    assert 0 < sum(waits) < 1.5 * GRACE_SECONDS
    with pytest.raises(BlixardError) as cut:
        await calling
    assert cut.value.code is Code.UNAVAILABLE
    assert slow.cancelled
    await client.close()
