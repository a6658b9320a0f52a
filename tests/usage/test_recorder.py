"""The recorder on a disk that hangs or fails."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from blixard.model.errors import BlixardError, Code
from blixard.model.requests import Usage, UsageRange
from blixard.state.cluster import ClusterState
from blixard.usage import rings
from blixard.usage.history import HOST, UsageHistory
from blixard.usage.recorder import UsagePorts, UsageRecorder
from tests.support.storage.fuse_mount import fuse_mount, needs_fuse
from tests.support.usage import manual_sampling  # noqa: F401


class Node:
    """A recorder with a clock that advances by one interval per sample."""

    def __init__(self, data_dir: Path) -> None:
        self.now_ms = 1_800_000_000_000
        self.has_quorum = True
        ports = UsagePorts(
            node="n1",
            data_dir=data_dir,
            state=ClusterState,
            read_index=self._read_index,
            now_ms=lambda: self.now_ms,
        )
        self.recorder = UsageRecorder(ports, on_failure=lambda error: pytest.fail(repr(error)))

    async def sample(self, times: int = 1) -> None:
        for _ in range(times):
            self.now_ms += 10_000
            await self.recorder.sample()

    async def _read_index(self) -> None:
        if not self.has_quorum:
            raise BlixardError(Code.UNAVAILABLE, "no leader")


@asynccontextmanager
async def running(data_dir: Path) -> AsyncIterator[Node]:
    node = Node(data_dir)
    node.recorder.start()
    try:
        await node.recorder.sample()  # the baseline
        yield node
    finally:
        await node.recorder.close()


@needs_fuse
async def test_sampling_continues_on_a_hung_mount_and_the_history_catches_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with fuse_mount(tmp_path) as mount:
        (mount.backing / "usage").mkdir()
        (mount.backing / "usage/host.rings").write_bytes(bytes(rings.FILE_BYTES))
        async with running(mount.path) as node:
            mount.hang_at_next("write")
            await node.sample()
            await asyncio.to_thread(mount.wait_until, "hung")
            await node.sample(5)
            assert node.recorder.newest[HOST].at_ms == node.now_ms - 10_000
            with monkeypatch.context() as patch, pytest.raises(BlixardError, match="no response"):
                patch.setattr("blixard.usage.recorder.READ_TIMEOUT_SECONDS", 0.05)
                await node.recorder.read_history(HOST, UsageRange.HOUR)
            mount.resume()
            monkeypatch.setattr("blixard.usage.recorder.READ_TIMEOUT_SECONDS", 60)
            assert len((await node.recorder.read_history(HOST, UsageRange.HOUR)).points) == 6


async def test_a_failing_disk_is_logged_once_and_sampling_continues(tmp_path: Path) -> None:
    (tmp_path / "usage").write_text("not a directory")
    with capture_logs() as logs:
        async with running(tmp_path) as node:
            for _ in range(3):
                await node.sample()
                with pytest.raises(BlixardError, match="Not a directory"):
                    await node.recorder.read_history(HOST, UsageRange.HOUR)
            assert node.recorder.newest[HOST].storage_total_bytes > 0
            (tmp_path / "usage").unlink()
            await node.sample()
            assert len((await node.recorder.read_history(HOST, UsageRange.HOUR)).points) == 1
    assert [entry["event"] for entry in logs] == ["failed to write the usage history"]


async def test_a_node_without_quorum_removes_no_history(tmp_path: Path) -> None:
    history = UsageHistory(tmp_path)
    history.add("unknown", Usage())
    async with running(tmp_path) as node:
        node.has_quorum = False
        with pytest.raises(BlixardError, match="no leader"):
            await node.recorder.remove_deleted_vms()
        assert history.vm_uuids() == {"unknown"}
