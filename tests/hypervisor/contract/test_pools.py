"""Backend contract: disks in storage pools, and moves of disks between pools."""

from __future__ import annotations

import asyncio
from copy import deepcopy
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Disk, DomainState, ProgressCallback
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.disks.move import copy_idle_disk
from blixard.hypervisor.host.files import make_directory
from blixard.hypervisor.host.layout import Layout, pool_root
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware
from tests.hypervisor.checkpoint_reader import CheckpointMirror, stopped_disk, write_as_guest
from tests.hypervisor.hosts import Host
from tests.support.waiting import until

ROOT, VOLUME = "root", "volume"
SECTOR = 512
VOLUME_BYTES = 40 * BLOCK_BYTES + SECTOR


class Guest:
    """A domain with its root disk in a local pool and a volume in a shared pool.

    `expected` holds the content that each disk must have.
    """

    def __init__(self, host: Host) -> None:
        self.host = host
        self.domain = domain = host.domain()
        # The image has data everywhere, so that a partly written cluster must keep that data.
        image = Path(domain.overlay.base_path).read_bytes()[:SECTOR].ljust(VOLUME_BYTES, b"\xee")
        (host.root / "image").write_bytes(image)
        self.domain = replace(
            domain,
            overlay=replace(
                domain.overlay, path=self.path_in("local", ROOT), base_path=str(host.root / "image")
            ),
            disks=(Disk(name="data", path=self.path_in("shared", VOLUME)),),
        )
        self.expected = {
            ROOT: bytearray(image.ljust(domain.overlay.size_bytes, b"\0")),
            VOLUME: bytearray(VOLUME_BYTES),
        }
        self._writes = 0

    def path_in(self, pool: str, disk: str) -> str:
        root = pool_root(str(self.host.root / pool), "0" * 16, "n1", shared=pool == "shared")
        layout, uuid = Layout(root), self.domain.uuid
        for directory in (root.parent, root, layout.vms, layout.volumes):
            make_directory(directory)
        return str(layout.vm(uuid).disk if disk == ROOT else layout.volume(uuid))

    def path(self, disk: str) -> str:
        return self.domain.overlay.path if disk == ROOT else self.domain.disks[0].path

    def move(self, disk: str, pool: str) -> DiskMove:
        target = self.path_in(pool, disk)
        overlay = replace(self.domain.overlay, path=target) if disk == ROOT else None
        return DiskMove(
            uuid=self.domain.uuid, source=self.path(disk), target=target, overlay=overlay
        )

    async def commit(self, move: DiskMove) -> None:
        """Do what the node does after a successful move, which includes deleting the source."""
        domain = replace(self.domain, revision=self.domain.revision + 1)
        if move.overlay is None:
            self.domain = replace(domain, disks=(replace(domain.disks[0], path=move.target),))
        else:
            self.domain = replace(domain, overlay=move.overlay)
        await self.host.backend.finish_disk_move(domain.uuid, domain.directory)
        paths = {"": self.path(ROOT), "data": self.path(VOLUME)}
        await self.host.backend.relocate_snapshots(domain.uuid, paths)
        await self.host.backend.define(self.domain)
        Path(move.source).unlink()

    async def write(self) -> None:
        """Write one sector into a new cluster of each disk."""
        self._writes += 1
        offset = self._writes * BLOCK_BYTES + SECTOR
        for disk, content in self.expected.items():
            await write_as_guest(self.host, self.domain, offset, self._writes, path=self.path(disk))
            content[offset : offset + SECTOR] = bytes([self._writes]) * SECTOR

    async def state(self) -> DomainState:
        observed = await self.host.backend.observe(self.domain.uuid)
        assert observed is not None
        return observed.state

    def check_disks(self) -> None:
        """Compare the disks of the stopped guest with `expected`."""
        for disk, expected in self.expected.items():
            actual = stopped_disk(self.host, self.path(disk))
            assert len(actual) == len(expected), disk
            sectors = (slice(at, at + SECTOR) for at in range(0, len(actual), SECTOR))
            assert [part.start for part in sectors if actual[part] != expected[part]] == [], disk


@pytest.fixture
async def guest(host: Host) -> Guest:
    created = Guest(host)
    await host.backend.create_volume(created.path(VOLUME), VOLUME_BYTES)
    await host.backend.define(created.domain)
    await created.write()
    return created


async def proceed(done: int, total: int) -> bool:
    assert 0 <= done <= total
    return True


async def cancel(_done: int, _total: int) -> bool:
    return False


async def has_switched(host: Host, move: DiskMove) -> bool:
    """End an interrupted move, and return whether the guest uses the copy."""
    return await host.backend.move_disk(replace(move, may_start=False), cancel)


async def test_stopped_disks_move_with_their_data(host: Host, guest: Guest) -> None:
    for disk, pool in ((ROOT, "shared"), (VOLUME, "local")):
        await guest.write()
        move = guest.move(disk, pool)
        assert await host.backend.move_disk(move, proceed)
        assert Path(move.target).read_bytes() == Path(move.source).read_bytes()
        await guest.commit(move)
    assert await guest.state() is DomainState.STOPPED
    guest.check_disks()


async def test_unattached_volume_moves(host: Host) -> None:
    guest = Guest(host)
    move = replace(guest.move(VOLUME, "local"), uuid="")
    await host.backend.create_volume(move.source, VOLUME_BYTES)
    await write_as_guest(host, guest.domain, VOLUME_BYTES - SECTOR, 7, path=move.source)
    assert await host.backend.move_disk(move, proceed)
    assert stopped_disk(host, move.target) == (b"\7" * SECTOR).rjust(VOLUME_BYTES, b"\0")


async def test_running_guest_keeps_every_write_across_moves(host: Host, guest: Guest) -> None:
    uuid, mirror = guest.domain.uuid, CheckpointMirror(guest.domain)
    await host.backend.start(uuid)
    await host.wait_booted(guest.domain)
    await mirror.sync(host.backend)
    has_written = False

    async def write_during_copy(_done: int, _total: int) -> bool:
        nonlocal has_written
        if not has_written:
            has_written = True
            await guest.write()
        return True

    for disk, pool in ((ROOT, "shared"), (VOLUME, "local")):
        move, has_written = guest.move(disk, pool), False
        assert await host.backend.move_disk(move, write_during_copy)
        assert (has_written, await guest.state()) == (True, DomainState.PAUSED)
        await host.reopen()
        assert await has_switched(host, move)
        await guest.commit(move)
        assert await guest.state() is DomainState.RUNNING
        await guest.write()
    assert await host.live_disks(guest.domain) == [guest.path(VOLUME)]

    await host.backend.pause(uuid)
    move = guest.move(ROOT, "local")
    assert await host.backend.move_disk(move, proceed)
    await guest.commit(move)
    assert await guest.state() is DomainState.PAUSED, "the move has undone the user's pause"

    await mirror.sync(host.backend)
    await host.backend.destroy(uuid)
    guest.check_disks()
    mirror.check(host, guest.domain)


async def test_move_ends_although_a_read_session_has_begun_after_the_pivot(
    host: Host, guest: Guest
) -> None:
    uuid, mirror = guest.domain.uuid, CheckpointMirror(guest.domain)
    await host.backend.start(uuid)
    move = guest.move(VOLUME, "local")
    assert await host.backend.move_disk(move, proceed)
    async with host.backend.checkpoint(uuid, chain="replica", quiesce=False):
        await guest.commit(move)
    assert await guest.state() is DomainState.RUNNING
    await guest.write()
    await mirror.sync(host.backend)
    await host.backend.destroy(uuid)
    guest.check_disks()
    mirror.check(host, guest.domain)


@pytest.mark.parametrize("host", ["fake"], indirect=True)
async def test_fake_guest_keeps_a_write_between_the_copy_and_the_pause(
    host: Host, guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def copy_and_write(move: DiskMove, on_progress: ProgressCallback) -> bool:
        is_copied = await copy_idle_disk(move, on_progress)
        if await guest.state() is DomainState.RUNNING:
            await guest.write()
        return is_copied

    monkeypatch.setattr("blixard.hypervisor.fake.pools.copy_idle_disk", copy_and_write)
    await host.backend.start(guest.domain.uuid)
    move = guest.move(ROOT, "shared")
    assert await host.backend.move_disk(move, proceed)
    await guest.commit(move)
    guest.check_disks()


@pytest.mark.parametrize("state", [DomainState.STOPPED, DomainState.RUNNING])
async def test_cancelled_failed_and_interrupted_moves_keep_the_source(
    host: Host, guest: Guest, state: DomainState
) -> None:
    if state is DomainState.RUNNING:
        await host.backend.start(guest.domain.uuid)
    move = guest.move(ROOT, "shared")
    directory = Path(move.target).parent

    async def check_unmoved() -> None:
        assert not await has_switched(host, move)
        await host.backend.finish_disk_move(guest.domain.uuid, guest.domain.directory)
        assert await guest.state() is state
        await guest.write()

    directory.write_text("a file in place of the target's directory")
    with pytest.raises(BlixardError) as failure:
        await host.backend.move_disk(move, proceed)
    assert failure.value.code is Code.FAILED_PRECONDITION
    await check_unmoved()
    directory.unlink()

    assert not await host.backend.move_disk(move, cancel)
    await check_unmoved()
    Path(move.target).unlink(missing_ok=True)

    async def interrupt(_done: int, _total: int) -> bool:
        task.cancel()
        return await asyncio.Future[bool]()

    async with asyncio.TaskGroup() as group:
        task = group.create_task(host.backend.move_disk(move, interrupt))
    assert task.cancelled()
    await host.reopen()
    await check_unmoved()
    Path(move.target).unlink(missing_ok=True)

    assert await host.backend.move_disk(move, proceed)
    await guest.commit(move)
    assert await guest.state() is state
    await host.backend.destroy(guest.domain.uuid)
    guest.check_disks()


async def test_guest_that_crashes_during_a_move_loses_no_data(host: Host, guest: Guest) -> None:
    await host.backend.start(guest.domain.uuid)
    move = guest.move(VOLUME, "local")

    async def crash(_done: int, _total: int) -> bool:
        if await guest.state() is DomainState.RUNNING:
            await host.crash(guest.domain.uuid)
            await until(guest.state, "the crash", holds=lambda state: state not in ACTIVE_STATES)
        return True

    # A backend may either complete the copy or fail.
    try:
        moved = await host.backend.move_disk(move, crash)
    except BlixardError as error:
        assert error.code is not Code.INTERNAL
        moved = await has_switched(host, move)
    if moved:
        await guest.commit(move)
    guest.check_disks()


@pytest.mark.parametrize(
    ("is_live", "firmware"),
    [
        (True, Firmware.BIOS),
        pytest.param(False, Firmware.BIOS, marks=pytest.mark.long),
        pytest.param(True, Firmware.UEFI, marks=pytest.mark.long),
    ],
)
async def test_snapshots_move_with_their_disks(
    host: Host, guest: Guest, is_live: bool, firmware: Firmware
) -> None:
    backend, uuid, saved = host.backend, guest.domain.uuid, {}
    guest.domain = replace(guest.domain, firmware=firmware, memory_mib=128)
    await backend.define(guest.domain)
    mirror = CheckpointMirror(guest.domain)
    await mirror.sync(backend)  # stores bitmaps in the files
    await backend.start(uuid)
    for name in ("memory", "disks"):
        await backend.snapshot_create(uuid, name, "", disk_only=name == "disks")
        saved[name] = deepcopy(guest.expected)
        await guest.write()
    if not is_live:
        await backend.destroy(uuid)
    for disk, pool in ((ROOT, "shared"), (VOLUME, "local")):
        move = guest.move(disk, pool)
        assert await backend.move_disk(move, proceed)
        await guest.commit(move)
        await guest.write()
    await mirror.sync(backend)
    await backend.destroy(uuid)
    guest.check_disks()
    mirror.check(host, guest.domain)

    for name, state in (("memory", DomainState.RUNNING), ("disks", DomainState.STOPPED)):
        await backend.snapshot_revert(uuid, name)
        assert await guest.state() is state
        await backend.destroy(uuid)
        await backend.snapshot_delete(uuid, name)
        guest.expected = saved[name]
        guest.check_disks()
    assert [await backend.check_disk(guest.path(disk)) for disk in (ROOT, VOLUME)] == ["", ""]
