"""Migration between two real libvirt hosts, including failures."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Disk, Domain, DomainState
from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.libvirt.domain import managed_save
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware
from tests.hypervisor.checkpoint_reader import blocks, write_as_guest
from tests.hypervisor.hosts import BASE_BYTES, READY, TIMEOUT_SECONDS, qemu_io
from tests.hypervisor.migration_hosts import LibvirtHostPair, PrivateHost, open_pair
from tests.support.waiting import until
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

pytestmark = pytest.mark.libvirt

ENDLESS = MigrationLimits(mib_per_second=1, downtime_ms=100, longest_ms=100)
"""Limits under which the migration of a busy guest never converges."""
_POLL_SECONDS = 0.02


def counting_boot_sector() -> bytes:
    """Build a guest that answers each character with a digit: the count of characters so far.

    Before it answers, the guest writes the count into the next disk sector, starting at 1 MiB.
    """
    counter, packet = 0x7D00, 0x7C00 + 0x60
    code = bytearray(b"\xfb")  # sti
    for character in READY:
        code += bytes((0xBA, 0xF8, 0x03, 0xB0, character, 0xEE))  # out 0x3f8, character
    wait = len(code)
    code += b"\xf4"  # hlt
    code += b"\xba\xfd\x03\xec\xa8\x01"  # in al, 0x3fd (line status); test al, 1 (data ready)
    code += bytes((0x74, (wait - len(code) - 2) & 0xFF))  # jz wait
    code += b"\xba\xf8\x03\xec"  # in al, 0x3f8
    code += b"\xfe\x06" + counter.to_bytes(2, "little")  # inc byte [counter]
    code += b"\xa0" + counter.to_bytes(2, "little") + b"\x30\xe4"  # mov al, [counter]; xor ah, ah
    code += b"\x05" + (2047).to_bytes(2, "little")  # add ax, 2047
    code += b"\xa3" + (packet + 8).to_bytes(2, "little")  # mov [packet.sector], ax
    code += b"\xbe" + packet.to_bytes(2, "little") + b"\xb8\x00\x43\xb2\x80\xcd\x13"  # write it
    code += b"\xa0" + counter.to_bytes(2, "little") + b"\x04\x30"  # mov al, [counter]; add al, '0'
    code += b"\xba\xf8\x03\xee"  # out 0x3f8, al
    code += bytes((0xEB, (wait - len(code) - 2) & 0xFF))  # jmp wait
    code = code.ljust(0x60, b"\0")
    code += b"\x10\x00\x01\x00" + counter.to_bytes(2, "little") + bytes(10)
    return bytes(code).ljust(510, b"\0") + b"\x55\xaa"


def busy_boot_sector() -> bytes:
    """Build a guest that endlessly rewrites half a megabyte of its memory.

    The guest toggles the A20 line on each pass, much as an operating system switches page tables.
    Otherwise QEMU's emulated CPU does not record all writes.
    """
    code = bytearray(b"\xfb")  # sti
    for character in READY:
        code += bytes((0xBA, 0xF8, 0x03, 0xB0, character, 0xEE))
    again = len(code)
    code += b"\xe4\x92\x34\x02\xe6\x92\x43"  # in al, 0x92; xor al, 2; out 0x92, al; inc bx
    code += b"\xba\x00\x10"  # mov dx, 0x1000
    segment = len(code)
    code += b"\x8e\xc2\x31\xff\xb9\x00\x80\x89\xd8\xf3\xab"  # mov es, dx; fill 64 KiB with bx
    code += b"\x80\xc6\x10\x80\xfe\x90"  # add dh, 0x10; cmp dh, 0x90
    code += bytes((0x75, (segment - len(code) - 2) & 0xFF))  # jne segment
    code += bytes((0xEB, (again - len(code) - 2) & 0xFF))  # jmp again
    return bytes(code).ljust(510, b"\0") + b"\x55\xaa"


MIB = 2**20
SECTORS = {"counting.img": counting_boot_sector, "busy.img": busy_boot_sector}


@pytest.fixture
async def pair(
    two_libvirts: tuple[Namespaces, Namespaces], tmp_path: Path
) -> AsyncIterator[LibvirtHostPair]:
    hosts = LibvirtHostPair(*two_libvirts, tmp_path.name)
    for host in (hosts.source, hosts.target):
        for name, sector in SECTORS.items():
            (host.root / name).write_bytes(sector().ljust(BASE_BYTES, b"\0"))
    async with open_pair(hosts):
        yield hosts


async def running(host: PrivateHost, image: str = "counting.img", **changes: object) -> Domain:
    domain = host.domain(**changes)
    overlay = replace(domain.overlay, base_path=str(host.root / image))
    domain = replace(domain, overlay=overlay)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    return domain


async def count(host: PrivateHost, domain: Domain) -> int:
    """Send the guest a character, and return its count of characters."""
    console = await host.backend.console(domain.uuid)
    try:
        await console.write(b".")
        async with asyncio.timeout(TIMEOUT_SECONDS):
            return int(await console.read())
    finally:
        await console.close()


async def state(host: PrivateHost, domain: Domain) -> DomainState | None:
    observation = await host.backend.observe(domain.uuid)
    return None if observation is None else observation.state


async def test_memory_and_disk_state_survive_live_migration(pair: LibvirtHostPair):
    domain = await running(pair.source)
    assert [await count(pair.source, domain) for _ in range(2)] == [1, 2]
    on_target = pair.on_target(domain, name="renamed")
    assert await pair.send(on_target)
    assert pair.target_socket_directories()
    await pair.target.backend.start(domain.uuid)
    assert await count(pair.target, on_target) == 3
    assert not pair.target_socket_directories()
    before = Path(f"{on_target.console_log}.0").read_bytes()
    assert before == READY + b"12", "earlier output becomes the rotated log"
    observation = await pair.target.backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.name, observation.changed, observation.revision) == (
        "renamed",
        (),
        domain.revision,
    )
    await pair.target.backend.destroy(domain.uuid)
    assert pair.target.read_disk(on_target, 4) == b"\1\2\3\0"


@pytest.mark.long
@pytest.mark.slow
async def test_uefi_variables_are_migrated(pair: LibvirtHostPair):
    domain = pair.source.domain(firmware=Firmware.UEFI, memory_mib=128, seed=False)
    await pair.source.backend.define(domain)
    await pair.source.backend.start(domain.uuid)
    source_nvram = VmFiles(Path(domain.directory)).nvram
    template = source_nvram.read_bytes()
    await until(
        lambda: _has_changed(source_nvram, template), poll_seconds=_POLL_SECONDS
    )  # the firmware updates them at each boot
    await pair.source.backend.pause(domain.uuid)
    on_target = pair.on_target(domain)
    assert await pair.send(on_target)
    target_nvram = VmFiles(Path(on_target.directory)).nvram
    assert await pair.target.backend.has_arrived(domain.uuid, persist=False)
    assert target_nvram.read_bytes() == template, (
        "the variables are transferred with the guest's memory"
    )
    assert await pair.target.backend.has_arrived(domain.uuid)
    assert target_nvram.read_bytes() == source_nvram.read_bytes(), (
        "the variables are persisted in case QEMU exits"
    )
    await pair.target.backend.start(domain.uuid)
    await until(
        lambda: _has_changed(target_nvram, source_nvram.read_bytes()), poll_seconds=_POLL_SECONDS
    )


async def _has_changed(file: Path, before: bytes) -> bool:
    return await asyncio.to_thread(file.read_bytes) != before


@pytest.mark.long
async def test_guest_that_crashes_on_the_target_can_boot_there(pair: LibvirtHostPair):
    domain = await running(pair.source)
    on_target = pair.on_target(domain)
    assert await pair.send(on_target)
    await pair.target.crash(domain.uuid)
    await until(
        lambda: _has_state(pair.target, domain, DomainState.FAILED), poll_seconds=_POLL_SECONDS
    )
    assert await pair.target.backend.has_arrived(domain.uuid), "the disk is complete"
    await pair.target.backend.start(domain.uuid)
    await pair.target.wait_booted(on_target)
    assert await count(pair.target, on_target) == 1


@pytest.mark.parametrize("undefines", [False, True], ids=["dies", "undefines"])
async def test_target_failure_leaves_the_guest_on_the_source(
    pair: LibvirtHostPair, undefines: bool
):
    domain = await running(pair.source, image="busy.img")
    async with asyncio.TaskGroup() as group:
        dying: list[asyncio.Task[None]] = []

        async def die() -> None:
            assert await state(pair.target, domain) is DomainState.PAUSED, (
                "observing does not block during a migration"
            )
            assert not await pair.target.backend.has_arrived(domain.uuid)
            if undefines:
                await pair.target.backend.undefine(domain.uuid, pair.on_target(domain).directory)
            else:
                await pair.target.crash(domain.uuid)

        def on_progress(progress: MigrationProgress) -> None:
            if progress.stage is MigrationStage.MEMORY and not dying:
                dying.append(group.create_task(die()))

        with pytest.raises(BlixardError) as caught:
            await pair.send(pair.on_target(domain), limits=ENDLESS, on_progress=on_progress)
    assert caught.value.code is Code.UNAVAILABLE
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING
    assert await pair.send(pair.on_target(domain))


async def test_broken_connection_leaves_the_guest_on_the_source(pair: LibvirtHostPair):
    domain = await running(pair.source, image="busy.img")

    def on_progress(progress: MigrationProgress) -> None:
        if progress.stage is MigrationStage.MEMORY:
            pair.cut()

    with pytest.raises(BlixardError) as caught:
        await pair.send(pair.on_target(domain), limits=ENDLESS, on_progress=on_progress)
    assert caught.value.code is Code.UNAVAILABLE
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING


@pytest.mark.long
async def test_source_keeps_the_guest_if_its_libvirtd_dies_at_the_switchover(pair: LibvirtHostPair):
    """Both guests are paused at that point, and libvirt resumes neither."""
    domain = await running(pair.source)
    pair.drop_final_reply(by=pair.source.namespaces.kill)
    with pytest.raises(BlixardError) as caught:
        await pair.send(pair.on_target(domain))
    assert caught.value.code is Code.UNAVAILABLE
    await asyncio.to_thread(pair.source.namespaces.start)
    await until(pair.source.is_connected, poll_seconds=_POLL_SECONDS)
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING
    assert await state(pair.target, domain) is DomainState.PAUSED
    assert await count(pair.source, domain) == 1


async def _has_state(host: PrivateHost, domain: Domain, wanted: DomainState) -> bool:
    return await state(host, domain) is wanted


@pytest.mark.long
async def test_downtime_limit_is_raised_in_steps_for_a_busy_guest(pair: LibvirtHostPair):
    domain = await running(pair.source, image="busy.img")
    reports: list[MigrationProgress] = []
    limits = MigrationLimits(mib_per_second=1, downtime_ms=100)
    assert await pair.send(pair.on_target(domain), limits=limits, on_progress=reports.append)
    rounds = [progress for progress in reports if progress.stage is MigrationStage.MEMORY]
    assert max(progress.downtime_ms for progress in rounds) > limits.downtime_ms


async def test_migration_of_a_paused_guest_can_be_retried(pair: LibvirtHostPair):
    domain = await running(pair.source)
    await pair.source.backend.pause(domain.uuid)
    pair.drop_final_reply()
    for _ in range(2):  # QEMU refuses the second attempt, and the backend recovers from that
        with pytest.raises(BlixardError) as caught:
            await pair.send(pair.on_target(domain))
        assert caught.value.code is Code.UNAVAILABLE
        assert await pair.source.backend.reclaim_guest(domain.uuid)
        assert await state(pair.source, domain) is DomainState.PAUSED
    assert await pair.send(pair.on_target(domain))


async def test_read_only_volume_is_migrated(pair: LibvirtHostPair):
    volume = Disk(name="data", path=str(pair.source.root / "data.qcow2"), read_only=True)
    await pair.source.backend.create_volume(volume.path, MIB)
    qemu_io(volume.path, "write -P 7 0 512")
    domain = await running(pair.source, disks=(volume,))
    other = replace(volume, path=str(pair.target.root / "data.qcow2"))
    on_target = replace(pair.on_target(domain), disks=(other,))
    assert not await pair.source.backend.live_migration_blocker(domain.uuid)
    assert await pair.send(on_target, data=MIB)
    await pair.target.backend.start(domain.uuid)
    assert await pair.target.live_disks(on_target) == [other.path]
    await pair.target.backend.destroy(domain.uuid)
    assert "07 07" in qemu_io(other.path, "read -v 0 16")
    assert READY in Path(f"{on_target.console_log}.0").read_bytes()


@pytest.mark.long
async def test_managed_save_is_migrated(pair: LibvirtHostPair, monkeypatch: pytest.MonkeyPatch):
    domain = await running(pair.source)
    assert await count(pair.source, domain) == 1
    await asyncio.to_thread(pair.source.virsh, "managedsave", domain.uuid)
    on_target = pair.on_target(domain)
    assert await pair.send(on_target, live=False)
    assert not pair.target_socket_directories()
    monkeypatch.setattr(managed_save, "SAVE_DIRECTORY", pair.target.saves)
    observation = await pair.target.backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.state, observation.saved) == (DomainState.STOPPED, True)
    await pair.target.backend.start(domain.uuid)
    assert await count(pair.target, on_target) == 2
    observation = await pair.target.backend.observe(domain.uuid)
    assert observation is not None
    assert not observation.saved


async def test_snapshot_with_memory_resumes_on_the_target(pair: LibvirtHostPair):
    domain = await running(pair.source)
    volume = Disk(name="data", path=str(pair.source.root / "volumes" / "data.qcow2"))
    await pair.source.backend.create_volume(volume.path, MIB)
    domain = replace(domain, disks=(volume,), revision=2)
    await pair.source.backend.define(domain)
    await pair.source.backend.destroy(domain.uuid)
    await pair.source.backend.start(domain.uuid)
    await pair.source.wait_booted(domain, 2)
    assert await count(pair.source, domain) == 1
    await pair.source.backend.snapshot_create(domain.uuid, "counted", "")
    assert await count(pair.source, domain) == 2
    await pair.source.backend.destroy(domain.uuid)
    other = replace(volume, path=str(pair.target.root / "elsewhere" / "data.qcow2"))
    on_target = replace(pair.on_target(domain), disks=(other,), name="renamed")
    assert await pair.send(on_target, live=False)
    await pair.target.backend.snapshot_revert(domain.uuid, "counted")
    assert await count(pair.target, on_target) == 2
    assert await pair.target.live_disks(on_target) == [other.path]
    observation = await pair.target.backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.name, observation.changed) == ("renamed", ())


async def with_volumes(
    pair: LibvirtHostPair, size_bytes: int, *names: str
) -> tuple[Domain, Domain]:
    """A running guest with empty volumes, and the same domain as the target defines it."""
    on_source, on_target = (
        tuple(Disk(name=name, path=str(host.root / f"{name}.qcow2")) for name in names)
        for host in (pair.source, pair.target)
    )
    for disk in on_source:
        await pair.source.backend.create_volume(disk.path, size_bytes)
    domain = await running(pair.source, disks=on_source)
    return domain, pair.on_target(domain, disks=on_target)


async def test_a_terabyte_disk_with_checkpoints_migrates_and_stays_incremental(
    pair: LibvirtHostPair,
):
    domain, on_target = await with_volumes(pair, 2**40, "data")
    since = {}
    for chain in ("replica", "backup"):
        async with pair.source.backend.checkpoint(domain.uuid, chain=chain) as export:
            since[chain] = export.checkpoint
    await write_as_guest(pair.source, domain, 2**39, 7, path=domain.disks[0].path)
    assert await pair.send(on_target, limits=MigrationLimits(downtime_ms=50), data=2**40)
    await pair.target.backend.start(domain.uuid)
    for chain, name in since.items():
        async with pair.target.backend.checkpoint(domain.uuid, chain=chain, since=name) as export:
            volume = export.volumes[on_target.disks[0].path]
            assert (volume.incremental, blocks(volume)) == (True, [2**39 // 2**16])
            assert await volume.read(2**39, 2) == b"\7\7"


async def test_rate_limit_is_shared_by_all_disks(pair: LibvirtHostPair):
    domain, on_target = await with_volumes(pair, 1024 * MIB, "a", "b", "empty")
    for disk in domain.disks[:2]:
        await write_as_guest(pair.source, domain, 0, 1, 64 * MIB, path=disk.path)

    async def two_disks_share_the_limit() -> bool:
        command = ("qemu-monitor-command", domain.uuid, "query-block-jobs")
        jobs = json.loads(await asyncio.to_thread(pair.source.virsh, *command))["return"]
        speeds = [job["speed"] for job in jobs if not job["ready"]]
        assert sum(speeds) <= 4 * MIB
        return speeds == [2 * MIB, 2 * MIB]

    sizes = dict.fromkeys(("a", "b", "empty"), 1024 * MIB)
    copying = asyncio.Event()

    def on_progress(progress: MigrationProgress) -> None:
        if progress.stage is MigrationStage.DISKS:
            copying.set()

    async with asyncio.TaskGroup() as group:
        sending = group.create_task(
            pair.send(
                on_target,
                limits=MigrationLimits(mib_per_second=4),
                on_progress=on_progress,
                **sizes,
            )
        )
        await copying.wait()
        await until(two_disks_share_the_limit, poll_seconds=_POLL_SECONDS)
        assert await pair.source.backend.abort_migration(domain.uuid)
    assert not sending.result()
