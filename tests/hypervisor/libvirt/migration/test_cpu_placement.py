"""A real guest's threads follow their pins through a migration and a snapshot revert."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.cpu import CpuPlacement
from tests.hypervisor.migration_hosts import LibvirtHostPair, open_pair
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

pytestmark = [
    pytest.mark.libvirt,
    pytest.mark.skipif(not {0, 1} <= os.sched_getaffinity(0), reason="needs the CPUs 0 and 1"),
]


def placement(core: int, shared: int) -> CpuPlacement:
    """Both guest NUMA nodes are on the host's first one, which every machine has."""
    return CpuPlacement(cores=((core,),), cells=2, memory_nodes=(0, 0), shared_cpus=(shared,))


def threads(domain: Domain) -> tuple[set[int], set[int]]:
    """Return the CPUs of the vCPUs, and those of QEMU's main thread."""
    pid = int(subprocess.check_output(["pgrep", "--newest", "--full", f"qemu.*{domain.uuid}"]))
    cpus: set[int] = set()
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):  # QEMU's I/O threads come and go
            if (task / "comm").read_text().startswith("CPU "):
                cpus |= os.sched_getaffinity(int(task.name))
    return cpus, os.sched_getaffinity(pid)


async def test_a_guest_gets_the_pins_of_its_target(
    two_libvirts: tuple[Namespaces, Namespaces], tmp_path: Path
) -> None:
    pair = LibvirtHostPair(*two_libvirts, tmp_path.name)
    async with open_pair(pair):
        source, target = pair.source, pair.target
        domain = replace(source.domain(), vcpus=2, cpu_placement=placement(1, 0))
        await source.backend.define(domain)
        await source.backend.start(domain.uuid)
        await source.backend.pin_cpus(domain.uuid, domain.cpu_placement)
        assert threads(domain) == ({1}, {0})

        moved = pair.on_target(domain, cpu_placement=placement(0, 1))
        assert await pair.send(moved)
        assert await target.backend.has_arrived(domain.uuid)
        await target.backend.start(domain.uuid)
        assert threads(domain) == ({0}, {1})

        await target.backend.snapshot_create(domain.uuid, "old", "")
        await target.backend.destroy(domain.uuid)
        await target.backend.define(replace(moved, cpu_placement=placement(1, 0)))
        await target.backend.snapshot_revert(domain.uuid, "old", run=True)
        assert threads(domain)[0] == {1}

        await target.backend.pin_cpus(domain.uuid, CpuPlacement(shared_cpus=(0,)))
        assert threads(domain) == ({0}, {0})
        await target.backend.pin_cpus(domain.uuid, CpuPlacement())
        assert all({0, 1} <= cpus for cpus in threads(domain))
