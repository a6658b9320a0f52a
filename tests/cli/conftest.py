"""Runs the command against an in-process node, in this process or as a separate process."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from structlog.testing import capture_logs

from blixard.cli.main import main
from blixard.transport.http.server import HttpServer
from tests.support.api_node import ApiNode, api_node

REPOSITORY = Path(__file__).parents[2]


class CommandResult(NamedTuple):
    """The exit code and output of a command."""

    code: int
    out: str
    err: str


Run = Callable[..., Awaitable[CommandResult]]
Spawn = Callable[..., Awaitable[asyncio.subprocess.Process]]


@pytest.fixture
async def cluster(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ApiNode]:
    async with api_node(tmp_path_factory.mktemp("node")) as node:
        await node.add_image("tiny-debian")
        yield node


@pytest.fixture
async def endpoint(cluster: ApiNode, tmp_path: Path) -> AsyncIterator[str]:
    server = HttpServer(cluster)
    await server.listen_unix(tmp_path / "api.sock")
    yield f"unix://{tmp_path}/api.sock"
    await server.close(grace_seconds=0.0)


@pytest.fixture
def silent_node() -> Iterator[None]:
    """Capture the in-process node's logs, which would mix with the command's output."""
    with capture_logs():
        yield


@pytest.fixture
def run(endpoint: str, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> Run:
    """Run a command in this process."""
    monkeypatch.setenv("BLIXARD_ENDPOINT", endpoint)
    monkeypatch.delenv("BLIXARD_TOKEN", raising=False)
    monkeypatch.delenv("BLIXARD_CA_FILE", raising=False)

    async def run(*arguments: str) -> CommandResult:
        code = await asyncio.to_thread(main, list(arguments))
        return CommandResult(code, *capfd.readouterr())

    return run


@pytest.fixture
async def spawn(endpoint: str) -> AsyncIterator[Spawn]:
    """Start a command as a process. The process is killed if it outlives the test."""
    started: list[asyncio.subprocess.Process] = []

    async def spawn(*arguments: str, **settings: object) -> asyncio.subprocess.Process:
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "blixard.cli",
            *arguments,
            cwd=REPOSITORY,
            # With an inherited TERM=dumb, the command would draw no progress bars.
            env={**os.environ, "BLIXARD_ENDPOINT": endpoint, "TERM": "xterm"},
            **{**pipes, **settings},
        )
        started.append(process)
        return process

    yield spawn
    for process in started:
        if process.returncode is None:
            process.kill()
        await process.wait()
