"""The daemon under strace: no transport acknowledges a write before its log entry is synced.

kill -9 cannot show this, because the page cache outlives the process.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.vm import VmSpec
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.support.programs.strace import require_strace, trace_process
from tests.support.storage.durability import WRITES, check, parse

LOG = "/raft/entries/"
MARKER = re.compile(r"mark-\d{4}-x")
CLIENTS, ROUNDS = 4, 5
WRITES_PER_ROUND = 4
NO_SYNC = "import os\nos.fdatasync = lambda fd: None\n"
TRANSPORTS = ("endpoint", "grpc_endpoint")


async def write(endpoint: str, image: str, marks: Iterator[str]) -> None:
    """Send writes of every kind, each with a marker that its reply contains."""
    async with AsyncClient(endpoint) as client:
        for _ in range(ROUNDS):
            name = next(marks)
            await client.create_vm(VmSpec(name=name, image=image))
            await client.update_vm(VmSpec(name=name, description=next(marks)))
            await client.apply_vm(VmSpec(name=name, labels={"mark": next(marks)}))
            await client.create_token(next(marks), Role.VIEWER)


async def write_all(daemon: DaemonProcess, image: str) -> None:
    """Run the clients of both transports concurrently."""
    marks = (f"mark-{number:04d}-x" for number in itertools.count())
    endpoints = [getattr(daemon, transport) for transport in TRANSPORTS] * CLIENTS
    await asyncio.gather(*(write(endpoint, image, marks) for endpoint in endpoints))


async def trace(daemon: DaemonProcess, tmp_path: Path) -> list[str]:
    """Return the daemon's system calls from the first write until the daemon exits."""
    strace = require_strace(tmp_path)
    disk, output = tmp_path / "disk.raw", tmp_path / "trace"
    disk.write_bytes(b"disk".ljust(2**20, b"\0"))
    await asyncio.to_thread(daemon.start)
    async with AsyncClient(daemon.endpoint) as client:
        await client.upload_image(disk, "base", "1")
    with trace_process(strace, daemon.pid, output):
        await write_all(daemon, "base:1")
        assert await asyncio.to_thread(daemon.stop) == 0
    return output.read_text(errors="replace").splitlines()


def acknowledged_markers(lines: list[str]) -> set[str]:
    """Return the markers that the daemon wrote to a socket."""
    sent = [call for call in parse(lines) if call.name in WRITES and "socket:" in call.file]
    return {match[0] for call in sent for match in MARKER.finditer(call.arguments)}


@pytest.mark.slow
async def test_no_reply_is_sent_before_its_log_entry_is_synced(
    daemons: Daemons, tmp_path: Path
) -> None:
    lines = await trace(daemons(), tmp_path)
    assert len(acknowledged_markers(lines)) == len(TRANSPORTS) * CLIENTS * ROUNDS * WRITES_PER_ROUND
    assert check(lines, LOG, MARKER) == []


@pytest.mark.long
@pytest.mark.slow
async def test_missing_sync_is_detected(daemons: Daemons, tmp_path: Path) -> None:
    lines = await trace(daemons(prelude=NO_SYNC), tmp_path)
    violated = {violation.marker for violation in check(lines, LOG, MARKER)}
    assert violated >= acknowledged_markers(lines)
    assert len(violated) == len(TRANSPORTS) * CLIENTS * ROUNDS * WRITES_PER_ROUND
