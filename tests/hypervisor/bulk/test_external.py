"""Copies that QEMU makes are paused while they are ahead of the budget."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_all
from blixard.hypervisor.bulk.budget import BulkBudget, JobKind
from blixard.hypervisor.bulk.external import run_copy_program
from blixard.hypervisor.contract.backend import Disk, Domain
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.storage.copying import keep_going
from blixard.model.errors import BlixardError
from blixard.security.sandbox import Limits, Sandbox, fd_path
from tests.hypervisor.checkpoint_reader import stopped_disk, write_as_guest
from tests.hypervisor.contract.test_checkpoints import defined
from tests.hypervisor.hosts import TIMEOUT_SECONDS, LibvirtHost
from tests.support.tasks import start_task
from tests.support.waiting import until

MIB = 1 << 20
DATA_BYTES = 384 * MIB


async def test_program_is_stopped_until_the_rate_allows_its_output(tmp_path: Path) -> None:
    budget, (output, gate) = BulkBudget(4096), (tmp_path / "output", tmp_path / "pid")

    def is_stopped() -> bool:
        pid = gate.read_text().strip() if gate.exists() else ""
        return bool(pid) and ") T " in Path(f"/proc/{pid}/stat").read_text()

    with output.open("wb") as file:
        fd = file.fileno()
        script = (
            f"echo $$ >{gate}; head -c 1M /dev/urandom >{fd_path(fd)}; "
            f"while test -e {gate}; do sleep 0.05; done"
        )
        async with budget.job(JobKind.CLONE):
            running = start_task(
                run_copy_program(
                    Sandbox(None),
                    "sh",
                    ("-c", script),
                    fds=(fd,),
                    limits=Limits(processes=1 << 12),
                    output_fd=fd,
                )
            )
            await until(is_stopped, "the program is stopped")
            gate.unlink()
            budget.rate.bytes_per_second = 0
            assert (await running).status == 0


async def wait_until_paused(host: LibvirtHost, domain: Domain) -> None:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            query = ("qemu-monitor-command", domain.uuid, "query-jobs")
            jobs = json.loads(await asyncio.to_thread(host.virsh, *query))["return"]
            if any(job["status"] == "paused" for job in jobs):
                return
            await asyncio.sleep(0.2)  # libvirt has no event for a paused job


def set_job_speeds(host: LibvirtHost, domain: Domain, speed: int) -> None:
    import libvirt

    from blixard.hypervisor.libvirt.checkpoints.bitmaps import qmp_command

    with closing(libvirt.open(host.uri)) as connection:
        found = connection.lookupByUUIDString(domain.uuid)
        for job in qmp_command(found, "query-block-jobs"):
            with suppress(BlixardError):  # The job of a small disk may have ended.
                qmp_command(found, "block-job-set-speed", device=job["device"], speed=speed)


@pytest.mark.libvirt
@pytest.mark.long
@pytest.mark.parametrize("kind", [JobKind.CLONE, JobKind.MOVE])
async def test_block_job_is_paused_and_can_be_abandoned_and_repeated(
    libvirt_host: LibvirtHost, monkeypatch: pytest.MonkeyPatch, kind: JobKind
) -> None:
    from blixard.hypervisor.libvirt.checkpoints import backup_job
    from blixard.hypervisor.libvirt.domain import block_copy

    host, budget = libvirt_host, BulkBudget(MIB)
    source, target = (str(host.root / "volumes" / name) for name in ("a.qcow2", "b.qcow2"))
    await host.backend.create_volume(source, DATA_BYTES)
    domain = await defined(host, running=True, disks=(Disk(name="data", path=source),))
    await write_as_guest(host, domain, 0, 1, DATA_BYTES, path=source)
    clone = host.domain(disks=(Disk(name="data", path=target),))
    move = DiskMove(uuid=domain.uuid, source=source, target=target, overlay=None)
    is_cancelled = False

    def slowed(start: Callable[..., object], *arguments: object, **keywords: object) -> object:
        """Keep QEMU from finishing the copy before the first measurement."""
        result = start(*arguments, **keywords)
        set_job_speeds(host, domain, 16 * MIB)
        return result

    monkeypatch.setattr(backup_job, "begin", partial(slowed, backup_job.begin))
    monkeypatch.setattr(block_copy, "start", partial(slowed, block_copy.start))

    async def on_progress(_done: int, _total: int) -> bool:
        return not is_cancelled

    async def copy() -> bool:
        async with budget.job(kind):
            if kind is JobKind.MOVE:
                return await host.backend.move_disk(move, on_progress)
            original = CloneSource(uuid=domain.uuid, volumes={source: target})
            return await host.backend.clone_disks(clone, original, on_progress)

    copying = start_task(copy())
    await wait_until_paused(host, domain)
    is_cancelled = True
    assert not await copying
    Path(target).unlink(missing_ok=True)

    is_cancelled, copying = False, start_task(copy())
    await wait_until_paused(host, domain)
    await asyncio.to_thread(set_job_speeds, host, domain, 0)
    if kind is JobKind.MOVE:  # The next daemon finds the copy paused.
        await cancel_all(copying)
        assert await host.backend.move_disk(replace(move, may_start=False), keep_going)
    else:
        budget.rate.bytes_per_second = 0
        assert await copying
    await host.backend.destroy(domain.uuid)
    assert stopped_disk(host, target).count(1) == DATA_BYTES
