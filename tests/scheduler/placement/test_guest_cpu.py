"""The CPU that a guest really has: its features and its address width."""

from __future__ import annotations

import subprocess

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import BlixardError
from blixard.model.host_cpu import RunningCpu
from blixard.model.replicated.records import NodeRecord
from blixard.model.vm import VmSpec
from blixard.reconcile.vm.domain import guest_platform
from blixard.scheduler.placement import platform as platforms
from blixard.scheduler.placement.guest_cpu import reported_cpu, required_address_bits
from blixard.state.cluster import ClusterState
from tests.scheduler.placement.test_platform import NEW, OLD, cluster, vm, with_offer


def with_bits(name: str, bits: int) -> NodeRecord:
    assert OLD.cpu
    return with_offer(OLD, name, cpu=replace(OLD.cpu, address_bits=bits))


def with_baseline(*nodes: NodeRecord, later: tuple[NodeRecord, ...] = ()) -> ClusterState:
    platform = platforms.newest_common_platform(cluster(*nodes))
    return cluster(*nodes, *later, platforms=HashTrieMap({1: platform}))


WIDE, NARROW = with_bits("wide", 46), with_bits("narrow", 39)
LARGE = VmSpec(name="web1", memory_mib=512 << 10)


def test_report_has_only_the_differences_from_the_baseline() -> None:
    state = with_baseline(OLD, NEW)
    expected = replace(vm(1).report, cpu=RunningCpu(added=("avx", "ht"), missing=("vmx",)))
    assert reported_cpu(state, "b", expected) is UNSET

    report = replace(expected, cpu=RunningCpu(added=("adx", "avx"), missing=("avx2", "vmx")))
    difference = reported_cpu(state, "b", report)
    assert difference == RunningCpu(added=("adx",), missing=("avx2",))
    assert reported_cpu(state, "b", replace(report, cpu=difference)) == difference

    guest = replace(vm(1), report=replace(report, cpu=difference))
    assert "lacks adx" in platforms.live_migration_blocker(guest, NEW, OLD, state.platforms)


def test_guest_gets_no_more_address_bits_than_its_host_and_can_return_there() -> None:
    state = with_baseline(WIDE, later=(NARROW,))
    booted = guest_platform(vm(1), state, "narrow")
    assert booted is not None
    assert booted.cpu is not None
    assert booted.cpu.address_bits == 39

    report = replace(vm(1).report, cpu=RunningCpu(address_bits=39))
    guest = replace(vm(1), report=replace(report, cpu=reported_cpu(state, "wide", report)))
    assert platforms.live_migration_blocker(guest, NARROW, WIDE, state.platforms) == ""
    assert platforms.live_migration_blocker(guest, WIDE, NARROW, state.platforms) == ""
    assert "46 are required" in platforms.live_migration_blocker(
        vm(1), WIDE, NARROW, state.platforms
    )
    assert "narrow has 39" in platforms.start_blocker(
        replace(guest, spec=LARGE), NARROW, state.platforms
    )


def test_memory_beyond_the_baseline_is_refused_with_the_limiting_node() -> None:
    state = with_baseline(WIDE, NARROW)
    with pytest.raises(BlixardError, match=r"need 40 .* --cpu-model host .* limited by narrow"):
        platforms.check_address_bits(state, LARGE, state.platform, WIDE)
    advised = replace(vm(1), spec=replace(LARGE, cpu_model="host"))
    assert platforms.start_blocker(advised, WIDE, state.platforms) == ""


@pytest.mark.libvirt
@pytest.mark.long
@pytest.mark.parametrize(
    ("vendor", "model", "bits", "gib"),
    [
        ("Intel", "Nehalem", 39, 478),
        ("Intel", "Nehalem", 40, 990),
        ("AMD", "EPYC", 40, 978),
        ("AMD", "EPYC", 41, 994),
    ],
)
def test_limit_of_the_memory_equals_that_of_qemu(
    vendor: str, model: str, bits: int, gib: int
) -> None:
    for mib, fits in ((gib << 10, True), ((gib << 10) + 1, False)):
        command = (
            f"qemu-system-x86_64 -M q35,memory-backend=ram -m {mib} -cpu {model},phys-bits={bits} "
            f"-object memory-backend-ram,id=ram,size={mib}M,reserve=off "
            "-S -nodefaults -display none -monitor stdio"
        )
        qemu = subprocess.run(command.split(), input=b"quit\n", capture_output=True, check=False)
        assert qemu.returncode == 0 if fits else b"phys-bits too low" in qemu.stderr
        assert (required_address_bits(mib, vendor) <= bits) is fits
