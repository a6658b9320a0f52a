"""The server cancels a call whose client has stopped reading."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.schema.methods import Kind, Method, method
from blixard.services.base.call import Call
from blixard.transport.limits import MIB, Limits
from tests.transport.conformance.transports import Environment, OpenTransport

TIMEOUT_SECONDS = 60.0
SERVER_STREAM = method("VmService", "ReadVmConsole")
BIDIRECTIONAL = method("VmService", "OpenVmConsole")


@pytest.fixture
def env(folder: Path) -> Environment:
    return Environment(folder, limits=Limits(write_seconds=0.5))


async def idle_inputs() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


@pytest.mark.parametrize("row", [SERVER_STREAM, BIDIRECTIONAL], ids=lambda row: row.name)
async def test_handler_is_cancelled_when_the_client_stops_reading(
    row: Method, transport: OpenTransport, env: Environment
) -> None:
    if not transport.copies_requests:
        return  # in process, the caller pulls each item directly from the handler
    ended = asyncio.Event()

    async def endless(call: Call) -> AsyncIterator[Value]:
        try:
            while True:
                yield r.ConsoleChunk(data=bytes(MIB // 4))
        finally:
            ended.set()

    env.dispatcher.on_stream(row, endless)
    inputs = idle_inputs() if row.kind is Kind.BIDIRECTIONAL else None
    request = r.ConsoleInput() if inputs else r.ReadVmConsoleRequest()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        async with aclosing(transport.endpoint.stream(row, request, inputs=inputs)) as items:
            await anext(items)
            await ended.wait()
            while not env.observed:
                await asyncio.sleep(0.01)
    assert [code for _, _, code in env.observed] == ["cancelled"]
