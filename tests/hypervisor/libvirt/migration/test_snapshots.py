"""Live migration of guests with snapshots between two real libvirt daemons."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import Backend, Domain, DomainState
from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress
from blixard.model.errors import BlixardError
from tests.hypervisor.libvirt.migration.test_changes import (
    DISK_BYTES,
    MIB,
    Scene,
    assert_equal,
    scene,
)

__all__ = ["scene"]
pytestmark = [pytest.mark.libvirt, pytest.mark.long]


async def with_snapshots(scene: Scene) -> list[str]:
    """Start the guest, snapshot it, and write. Return copies of the disks at the snapshots."""
    await scene.source.snapshot_create(scene.uuid, "off", "")
    await scene.start()
    await scene.source.snapshot_create(scene.uuid, "on", "")
    copies = [f"{path}.at-snapshot" for path in scene.expected]
    for path, copy in zip(scene.expected, copies, strict=True):
        Path(copy).write_bytes(Path(path).read_bytes())
    return copies


async def check_reverts(backend: Backend, domain: Domain, expected: list[str]) -> None:
    disks = [domain.overlay.path, *(disk.path for disk in domain.disks)]
    for name, state in (("on", DomainState.RUNNING), ("off", DomainState.STOPPED)):
        await backend.snapshot_revert(domain.uuid, name)
        observed = await backend.observe(domain.uuid)
        assert observed is not None
        assert observed.state is state
        await backend.destroy(domain.uuid)
        assert_equal(disks, expected)
    for disk in disks:
        subprocess.run(("qemu-img", "check", "-q", disk), check=True)


async def test_snapshots_later_writes_and_checkpoints_arrive(scene: Scene) -> None:
    at_snapshot = await with_snapshots(scene)
    reports: list[MigrationProgress] = []

    def on_progress(progress: MigrationProgress) -> None:
        if not reports:  # the disks are on their overlays
            scene.write_as_guest()
        reports.append(progress)

    assert await scene.pair.send(scene.on_target, on_progress=on_progress, data=DISK_BYTES)
    assert reports[-1].bytes_done > 30 * MIB, "the progress includes the disk files"
    await scene.target.start(scene.uuid)
    await scene.target.restore_snapshots(scene.uuid, scene.on_target.directory)
    assert await scene.changed_since(scene.target, scene.since) == 2 * MIB + (64 << 10)
    await scene.target.destroy(scene.uuid)
    assert_equal(scene.target_disks, scene.expected)
    await check_reverts(scene.target, scene.on_target, at_snapshot)


@pytest.mark.parametrize("guest", ["running", "paused", "crashed"])
async def test_failure_at_the_last_moment_loses_nothing(scene: Scene, guest: str) -> None:
    at_snapshot = await with_snapshots(scene)
    await asyncio.to_thread(scene.write_as_guest)
    if guest == "paused":
        await scene.source.pause(scene.uuid)
    scene.pair.drop_final_reply()
    with pytest.raises(BlixardError):
        await scene.pair.send(scene.on_target, data=DISK_BYTES)
    assert await scene.source.reclaim_guest(scene.uuid)
    if guest == "crashed":
        await scene.pair.source.crash(scene.uuid)
        await scene.source.destroy(scene.uuid)
    await scene.source.merge_changes(scene.uuid, scene.domain.directory)
    await scene.source.restore_snapshots(scene.uuid, scene.domain.directory)
    if guest == "paused":
        observed = await scene.source.observe(scene.uuid)
        assert observed is not None
        assert observed.state is DomainState.PAUSED
    await scene.source.destroy(scene.uuid)
    assert_equal(scene.disks, scene.expected)
    await check_reverts(scene.source, scene.domain, at_snapshot)


async def test_abort_while_the_disk_files_are_sent(scene: Scene) -> None:
    at_snapshot = await with_snapshots(scene)
    started, slow = asyncio.Event(), MigrationLimits(mib_per_second=1)
    async with asyncio.TaskGroup() as group:
        sending = group.create_task(
            scene.pair.send(
                scene.on_target, limits=slow, on_progress=lambda _: started.set(), data=DISK_BYTES
            )
        )
        await started.wait()
        assert await scene.source.abort_migration(scene.uuid)
    assert not sending.result()
    await scene.source.merge_changes(scene.uuid, scene.domain.directory)
    await check_reverts(scene.source, scene.domain, at_snapshot)
