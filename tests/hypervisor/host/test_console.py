"""The buffer between a guest and a slow reader, and the fake guest's shell."""

from __future__ import annotations

import asyncio

from blixard.hypervisor.fake.console import Shell
from blixard.hypervisor.host.console import READ_BYTES, OutputBuffer


async def drained(buffer: OutputBuffer) -> bytes:
    buffer.end()
    return b"".join([data async for data in _chunks(buffer)])


async def _chunks(buffer: OutputBuffer):
    while data := await buffer.read():
        assert len(data) <= READ_BYTES
        yield data


async def test_bytes_are_read_in_order_and_in_bounded_chunks():
    buffer, sent = OutputBuffer(), bytes(range(256)) * 400
    for at in range(0, len(sent), 30_000):
        buffer.feed(sent[at : at + 30_000])
    assert await drained(buffer) == sent


async def test_overflow_is_dropped_and_counted():
    buffer = OutputBuffer(limit=10)
    buffer.feed(b"0123456789")
    buffer.feed(b"lost")
    buffer.feed(b"too")
    assert await buffer.read() == b"0123456789"
    buffer.feed(b"next")
    gap = b"\r\n[7 bytes were not shown; the log has them]\r\n"
    assert await drained(buffer) == gap + b"next"


async def test_gap_at_the_end_is_reported():
    buffer = OutputBuffer(limit=4)
    buffer.feed(b"0123")
    buffer.feed(b"x")
    assert b"[1 bytes were not shown" in await drained(buffer)


async def test_reader_wakes_for_data_and_for_the_end():
    buffer = OutputBuffer()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        reading = group.create_task(buffer.read())
        await asyncio.sleep(0)
        buffer.feed(b"a")
        assert await reading == b"a"
        reading = group.create_task(buffer.read())
        await asyncio.sleep(0)
        buffer.end()
        assert await reading == b""
    buffer.feed(b"late")
    assert await buffer.read() == b""


def test_the_shell_echoes_and_answers():
    shell = Shell()
    assert shell.type(b"ec") == b"ec"
    assert shell.type(b"ho a  b\r") == b"ho a  b\r\na  b\r\n$ "
    assert shell.type(b"\r") == b"\r\n$ "
    assert shell.type(b"ls\r") == b"ls\r\nsh: ls: not found\r\n$ "
