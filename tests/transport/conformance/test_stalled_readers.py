"""A caller that has stopped reading is given up, whatever is still to be sent."""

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
from tests.transport.conformance.transports import Opened, Setting

PATIENCE = 60.0
READS = method("VmService", "ReadVmConsole")
CONVERSES = method("VmService", "OpenVmConsole")


@pytest.fixture
def setting(folder: Path) -> Setting:
    return Setting(folder, limits=Limits(write_seconds=0.5))


async def silence() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


@pytest.mark.parametrize("row", [READS, CONVERSES], ids=lambda row: row.name)
async def test_a_handler_does_not_wait_for_who_stands_still(
    row: Method, wire: Opened, setting: Setting
) -> None:
    if not wire.copies_requests:
        return  # nothing is sent: the caller asks the handler itself for the next item
    ended = asyncio.Event()

    async def endless(call: Call) -> AsyncIterator[Value]:
        try:
            while True:
                yield r.ConsoleChunk(data=bytes(MIB // 4))
        finally:
            ended.set()

    setting.dispatcher.on_stream(row, endless)
    inputs = silence() if row.kind is Kind.BIDIRECTIONAL else None
    request = r.ConsoleInput() if inputs else r.ReadVmConsoleRequest()
    async with asyncio.timeout(PATIENCE):
        async with aclosing(wire.endpoint.stream(row, request, inputs=inputs)) as items:
            await anext(items)
            await ended.wait()
            while not setting.observed:
                await asyncio.sleep(0.01)
    assert [code for _, _, code in setting.observed] == ["cancelled"]
