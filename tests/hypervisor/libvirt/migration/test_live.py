"""What goes wrong, and what goes on, when libvirt moves a guest between two real hosts."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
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
from tests.hypervisor.checkpoint_reader import blocks, scribble
from tests.hypervisor.hosts import BASE_BYTES, PATIENCE_SECONDS, READY, qemu_io
from tests.hypervisor.migration_hosts import LibvirtRoad, PrivateHost, opened
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

pytestmark = pytest.mark.libvirt

ENDLESS = MigrationLimits(mib_per_second=1, downtime_ms=100, longest_ms=100)
"""A busy guest does not get away in that."""
_LOOK_SECONDS = 0.02


def counting_boot_sector() -> bytes:
    """A guest that answers each character with how many have come, as a digit. Before it does, it
    writes the number into one more sector of its disk, from 1 MiB on.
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
    """A guest that changes half a megabyte of its memory without end.

    It switches its 21st address line over each time, as an operating system switches page tables:
    only then does QEMU's emulated processor notice all writes.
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
async def road(
    two_libvirts: tuple[Namespaces, Namespaces], tmp_path: Path
) -> AsyncIterator[LibvirtRoad]:
    made = LibvirtRoad(*two_libvirts, tmp_path.name)
    for host in (made.source, made.target):
        for name, sector in SECTORS.items():
            (host.root / name).write_bytes(sector().ljust(BASE_BYTES, b"\0"))
    async with opened(made):
        yield made


async def running(host: PrivateHost, image: str = "counting.img", **changes: object) -> Domain:
    domain = host.domain(**changes)
    overlay = replace(domain.overlay, base_path=str(host.root / image))
    domain = replace(domain, overlay=overlay)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.booted(domain)
    return domain


async def count(host: PrivateHost, domain: Domain) -> int:
    """Send the guest a character; how many there were."""
    console = await host.backend.console(domain.uuid)
    try:
        await console.write(b".")
        async with asyncio.timeout(PATIENCE_SECONDS):
            return int(await console.read())
    finally:
        await console.close()


async def until(holds: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(PATIENCE_SECONDS):
        while not await holds():
            await asyncio.sleep(_LOOK_SECONDS)


async def state(host: PrivateHost, domain: Domain) -> DomainState | None:
    seen = await host.backend.observe(domain.uuid)
    return None if seen is None else seen.state


async def test_memory_and_disk_go_on_where_they_were(road: LibvirtRoad):
    domain = await running(road.source)
    assert [await count(road.source, domain) for _ in range(2)] == [1, 2]
    there = road.there(domain, name="renamed")
    assert await road.send(there)
    assert road.ways_at_target()
    await road.target.backend.start(domain.uuid)
    assert await count(road.target, there) == 3
    assert not road.ways_at_target()
    before = Path(f"{there.console_log}.0").read_bytes()
    assert before == READY + b"12", "what it printed before is the older part of its log"
    seen = await road.target.backend.observe(domain.uuid)
    assert seen is not None
    assert (seen.name, seen.changed, seen.revision) == ("renamed", (), domain.revision)
    await road.target.backend.destroy(domain.uuid)
    assert road.target.read_disk(there, 4) == b"\1\2\3\0"


@pytest.mark.slow
async def test_the_variables_of_uefi_come_along(road: LibvirtRoad):
    domain = road.source.domain(firmware=Firmware.UEFI, memory_mib=128, seed=False)
    await road.source.backend.define(domain)
    await road.source.backend.start(domain.uuid)
    here = VmFiles(Path(domain.directory)).nvram
    template = here.read_bytes()
    await until(lambda: _differ(here, template))  # the firmware notes each boot in them
    await road.source.backend.pause(domain.uuid)
    there = road.there(domain)
    assert await road.send(there)
    moved = VmFiles(Path(there.directory)).nvram
    assert await road.target.backend.has_arrived(domain.uuid, persist=False)
    assert moved.read_bytes() == template, "they travel in the guest's memory"
    assert await road.target.backend.has_arrived(domain.uuid)
    assert moved.read_bytes() == here.read_bytes(), "its process may end at any time"
    await road.target.backend.start(domain.uuid)
    await until(lambda: _differ(moved, here.read_bytes()))


async def _differ(file: Path, before: bytes) -> bool:
    return await asyncio.to_thread(file.read_bytes) != before


async def test_a_guest_whose_process_ends_at_the_target_boots_there(road: LibvirtRoad):
    domain = await running(road.source)
    there = road.there(domain)
    assert await road.send(there)
    await road.target.crash(domain.uuid)
    await until(lambda: _is(road.target, domain, DomainState.FAILED))
    assert await road.target.backend.has_arrived(domain.uuid), "its disk is whole"
    await road.target.backend.start(domain.uuid)
    await road.target.booted(there)
    assert await count(road.target, there) == 1


@pytest.mark.parametrize("gives_up", [False, True], ids=["dies", "gives up"])
async def test_a_target_that_fails_on_the_way_leaves_the_guest_here(
    road: LibvirtRoad, gives_up: bool
):
    domain = await running(road.source, image="busy.img")
    async with asyncio.TaskGroup() as group:
        dying: list[asyncio.Task[None]] = []

        async def die() -> None:
            assert await state(road.target, domain) is DomainState.PAUSED, (
                "a look waits for nothing"
            )
            assert not await road.target.backend.has_arrived(domain.uuid)
            if gives_up:
                await road.target.backend.undefine(domain.uuid, road.there(domain).directory)
            else:
                await road.target.crash(domain.uuid)

        def told(sent: MigrationProgress) -> None:
            if sent.stage is MigrationStage.MEMORY and not dying:
                dying.append(group.create_task(die()))

        with pytest.raises(BlixardError) as caught:
            await road.send(road.there(domain), pace=ENDLESS, told=told)
    assert caught.value.code is Code.UNAVAILABLE
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING
    assert await road.send(road.there(domain))


async def test_a_way_that_is_cut_leaves_the_guest_here(road: LibvirtRoad):
    domain = await running(road.source, image="busy.img")

    def told(sent: MigrationProgress) -> None:
        if sent.stage is MigrationStage.MEMORY:
            road.cut()

    with pytest.raises(BlixardError) as caught:
        await road.send(road.there(domain), pace=ENDLESS, told=told)
    assert caught.value.code is Code.UNAVAILABLE
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING


async def test_a_source_whose_libvirtd_dies_at_the_switch_has_the_guest(road: LibvirtRoad):
    """Both stand still then: libvirt resumes none of them."""
    domain = await running(road.source)
    road.lose_answer(by=road.source.namespaces.kill)
    with pytest.raises(BlixardError) as caught:
        await road.send(road.there(domain))
    assert caught.value.code is Code.UNAVAILABLE
    await asyncio.to_thread(road.source.namespaces.start)
    await until(road.source.answers)
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING
    assert await state(road.target, domain) is DomainState.PAUSED
    assert await count(road.source, domain) == 1


async def _is(host: PrivateHost, domain: Domain, wanted: DomainState) -> bool:
    return await state(host, domain) is wanted


async def test_a_busy_guest_may_stand_still_longer_by_steps(road: LibvirtRoad):
    domain = await running(road.source, image="busy.img")
    told: list[MigrationProgress] = []
    pace = MigrationLimits(mib_per_second=1, downtime_ms=100)
    assert await road.send(road.there(domain), pace=pace, told=told.append)
    rounds = [sent for sent in told if sent.stage is MigrationStage.MEMORY]
    assert max(sent.downtime_ms for sent in rounds) > pace.downtime_ms


async def test_a_paused_guest_can_be_sent_again(road: LibvirtRoad):
    domain = await running(road.source)
    await road.source.backend.pause(domain.uuid)
    road.lose_answer()
    for _ in range(2):  # QEMU refuses the second, and is brought out of that
        with pytest.raises(BlixardError) as caught:
            await road.send(road.there(domain))
        assert caught.value.code is Code.UNAVAILABLE
        assert await road.source.backend.reclaim_guest(domain.uuid)
        assert await state(road.source, domain) is DomainState.PAUSED
    assert await road.send(road.there(domain))


async def test_a_volume_that_is_only_read_comes_along(road: LibvirtRoad):
    volume = Disk(name="data", path=str(road.source.root / "data.qcow2"), read_only=True)
    await road.source.backend.create_volume(volume.path, MIB)
    qemu_io(volume.path, "write -P 7 0 512")
    domain = await running(road.source, disks=(volume,))
    other = replace(volume, path=str(road.target.root / "data.qcow2"))
    there = replace(road.there(domain), disks=(other,))
    assert not await road.source.backend.live_migration_blocker(domain.uuid)
    assert await road.send(there, data=MIB)
    await road.target.backend.start(domain.uuid)
    assert await road.target.live_disks(there) == [other.path]
    await road.target.backend.destroy(domain.uuid)
    assert "07 07" in qemu_io(other.path, "read -v 0 16")
    assert READY in Path(f"{there.console_log}.0").read_bytes()


async def test_a_saved_memory_comes_along(road: LibvirtRoad, monkeypatch: pytest.MonkeyPatch):
    domain = await running(road.source)
    assert await count(road.source, domain) == 1
    await asyncio.to_thread(road.source.virsh, "managedsave", domain.uuid)
    there = road.there(domain)
    assert await road.send(there, live=False)
    assert not road.ways_at_target()
    monkeypatch.setattr(managed_save, "SAVE_DIRECTORY", road.target.saves)
    seen = await road.target.backend.observe(domain.uuid)
    assert seen is not None
    assert (seen.state, seen.saved) == (DomainState.STOPPED, True)
    await road.target.backend.start(domain.uuid)
    assert await count(road.target, there) == 2
    seen = await road.target.backend.observe(domain.uuid)
    assert seen is not None
    assert not seen.saved


async def test_a_snapshot_with_memory_goes_on_at_the_target(road: LibvirtRoad):
    domain = await running(road.source)
    volume = Disk(name="data", path=str(road.source.root / "volumes" / "data.qcow2"))
    await road.source.backend.create_volume(volume.path, MIB)
    domain = replace(domain, disks=(volume,), revision=2)
    await road.source.backend.define(domain)
    await road.source.backend.destroy(domain.uuid)
    await road.source.backend.start(domain.uuid)
    await road.source.booted(domain, 2)
    assert await count(road.source, domain) == 1
    await road.source.backend.snapshot_create(domain.uuid, "counted", "")
    assert await count(road.source, domain) == 2
    await road.source.backend.destroy(domain.uuid)
    other = replace(volume, path=str(road.target.root / "elsewhere" / "data.qcow2"))
    there = replace(road.there(domain), disks=(other,), name="renamed")
    assert await road.send(there, live=False)
    await road.target.backend.snapshot_revert(domain.uuid, "counted")
    assert await count(road.target, there) == 2
    assert await road.target.live_disks(there) == [other.path]
    seen = await road.target.backend.observe(domain.uuid)
    assert seen is not None
    assert (seen.name, seen.changed) == ("renamed", ())


async def with_volumes(road: LibvirtRoad, size_bytes: int, *names: str) -> tuple[Domain, Domain]:
    """A running guest with empty volumes, and the same domain as the target defines it."""
    here, there = (
        tuple(Disk(name=name, path=str(host.root / f"{name}.qcow2")) for name in names)
        for host in (road.source, road.target)
    )
    for disk in here:
        await road.source.backend.create_volume(disk.path, size_bytes)
    domain = await running(road.source, disks=here)
    return domain, road.there(domain, disks=there)


async def test_a_terabyte_disk_with_checkpoints_migrates_and_stays_incremental(road: LibvirtRoad):
    domain, there = await with_volumes(road, 2**40, "data")
    since = {}
    for chain in ("replica", "backup"):
        async with road.source.backend.checkpoint(domain.uuid, chain=chain) as reading:
            since[chain] = reading.checkpoint
    await scribble(road.source, domain, 2**39, 7, path=domain.disks[0].path)
    assert await road.send(there, pace=MigrationLimits(downtime_ms=50), data=2**40)
    await road.target.backend.start(domain.uuid)
    for chain, name in since.items():
        async with road.target.backend.checkpoint(domain.uuid, chain=chain, since=name) as reading:
            volume = reading.volumes[there.disks[0].path]
            assert (volume.incremental, blocks(volume)) == (True, [2**39 // 2**16])
            assert await volume.read(2**39, 2) == b"\7\7"


async def test_the_rate_limit_holds_for_all_disks_together(road: LibvirtRoad):
    domain, there = await with_volumes(road, 1024 * MIB, "a", "b", "empty")
    for disk in domain.disks[:2]:
        await scribble(road.source, domain, 0, 1, 64 * MIB, path=disk.path)

    async def two_disks_share_the_limit() -> bool:
        command = ("qemu-monitor-command", domain.uuid, "query-block-jobs")
        jobs = json.loads(await asyncio.to_thread(road.source.virsh, *command))["return"]
        speeds = [job["speed"] for job in jobs if not job["ready"]]
        assert sum(speeds) <= 4 * MIB
        return speeds == [2 * MIB, 2 * MIB]

    sizes = dict.fromkeys(("a", "b", "empty"), 1024 * MIB)
    copying = asyncio.Event()

    def told(sent: MigrationProgress) -> None:
        if sent.stage is MigrationStage.DISKS:
            copying.set()

    async with asyncio.TaskGroup() as group:
        sending = group.create_task(
            road.send(there, pace=MigrationLimits(mib_per_second=4), told=told, **sizes)
        )
        await copying.wait()
        await until(two_disks_share_the_limit)
        assert await road.source.backend.abort_migration(domain.uuid)
    assert not sending.result()
