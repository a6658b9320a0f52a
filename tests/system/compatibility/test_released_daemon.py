"""The current CLI and event source fall back to polling with a daemon that has no Watch."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from blixard.cli.base import watch
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Settings
from blixard.client.aio import AsyncClient
from blixard.model.vm import Power, VmSpec
from tests.collection.plugins.conftest import small_disk
from tests.collection.plugins.test_events import SECONDS, running_source
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import until
from tests.system.compatibility.version import V0_10

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def daemon() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        program = extract_version(V0_10.commit, root / "program")
        ports = {"p2p.bind_address": "127.0.0.1:0", "migration.bind_address": "127.0.0.1:0"}
        with closing(DaemonProcess(root, program=program, settings=ports)) as daemon:
            daemon.start()
            yield daemon


async def test_event_source_polls(daemon: DaemonProcess, tmp_path: Path) -> None:
    file = tmp_path / "index"
    async with (
        running_source(daemon, index_file=str(file)) as got,
        AsyncClient(daemon.endpoint) as client,
    ):
        await until(file.exists)
        await client.upload_image(small_disk(tmp_path), "disk", "1")
        await client.create_vm(VmSpec(name="web", image="disk:1"), power=Power.RUNNING)
        events = await got.until(type="vm_state", name="web", state="running")
        assert "image/disk:1" in [event.get("resource") for event in events]
        assert "vm/web" in [event.resource async for event in client.audit_events()]


@pytest.mark.parametrize("endpoint", ["endpoint", "grpc_endpoint"])
async def test_watch_option_polls(
    daemon: DaemonProcess, monkeypatch: pytest.MonkeyPatch, endpoint: str
) -> None:
    monkeypatch.setattr(watch, "REFRESH_SECONDS", 10 * SECONDS)
    reads: asyncio.Queue[object] = asyncio.Queue()

    async def list_nodes(session: Session) -> None:
        reads.put_nowait(await session.client.nodes())

    session = Session(Settings())
    async with (
        asyncio.timeout(SECONDS),
        AsyncClient(getattr(daemon, endpoint)) as session.client,
        asyncio.TaskGroup() as group,
    ):
        task = group.create_task(watch.follow(list_nodes, 0.05, session))
        assert all([await reads.get() for _ in range(10)])
        task.cancel()
