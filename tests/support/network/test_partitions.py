"""Tests the partitionable test network."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from tests.support.network.partitions import Partitions

# Connects after the first input line, then sends each further line and prints the reply.
_TALKER = """
import socket, sys
host, port = sys.argv[1].split(":")
family = socket.AF_INET if sys.argv[2] == "4" else socket.AF_INET6
sys.stdin.readline()
with socket.socket(family) as connection, connection.makefile("rw") as file:
    connection.connect((host if sys.argv[2] == "4" else f"::ffff:{host}", int(port)))
    for line in sys.stdin:
        file.write(line)
        file.flush()
        print(file.readline(), end="", flush=True)
"""


class Talker:
    """A process that connects to an echo server through the relay."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process

    async def say(self, word: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(f"{word}\n".encode())
        await self.process.stdin.drain()

    async def hears(self) -> str:
        assert self.process.stdout is not None
        async with asyncio.timeout(60):
            return (await self.process.stdout.readline()).decode().strip()


@asynccontextmanager
async def talker(address: str, version: str) -> AsyncIterator[Talker]:
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-c",
        _TALKER,
        address,
        version,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    try:
        yield Talker(process)
    finally:
        process.kill()
        await process.wait()


class Echo:
    """Echoes each line and records the lines received."""

    def __init__(self) -> None:
        self.heard: asyncio.Queue[str] = asyncio.Queue()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            self.heard.put_nowait(line.decode().strip())
            writer.write(line)
        writer.close()

    async def hears(self) -> str:
        async with asyncio.timeout(60):
            return await self.heard.get()


async def test_a_way_is_cut_in_one_direction_for_one_process() -> None:
    pids = {"echo": os.getpid()}
    async with AsyncExitStack() as stack:
        echo = Echo()
        server = await asyncio.start_server(echo.serve, "127.0.0.1", 0)
        await stack.enter_async_context(server)
        targets = {"echo": server.sockets[0].getsockname()}
        network = await stack.enter_async_context(Partitions(targets, lambda: pids))
        talkers = {}
        for name, version in (("a", "6"), ("b", "4")):
            made = talker(network.address("echo"), version)
            talkers[name] = await stack.enter_async_context(made)
            pids[name] = talkers[name].process.pid
            await talkers[name].say("connect")

        async def says(name: str, word: str) -> None:
            await talkers[name].say(word)
            assert await echo.hears() == word

        for name in "ab":
            await says(name, "1")
            assert await talkers[name].hears() == "1"

        network.cut("echo", "a")  # a can send, but receives nothing
        await says("a", "2")
        await says("b", "2")
        assert await talkers["b"].hears() == "2"
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1):
                await talkers["a"].hears()

        network.split(["a"], ["b", "echo"])  # now a cannot send either
        await talkers["a"].say("3")
        await says("b", "3")
        network.heal()
        assert await echo.hears() == "3"
        assert [await talkers["a"].hears(), await talkers["a"].hears()] == ["2", "3"]
