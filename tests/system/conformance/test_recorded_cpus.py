"""Compares baselines and migration plans with libvirt's recordings of real hosts.

LIBVIRT_HOSTS names the data's directory; see docs/development/testing.md.
"""

from __future__ import annotations

import json
import os
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from blixard.hypervisor.libvirt.xml.cpu import read_cpu
from blixard.model.host_cpu import HostCpu, HostOffer, RunningCpu
from blixard.model.platform import GuestCpu
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.scheduler.placement.guest_cpu import boot_cpu, reported_cpu
from blixard.scheduler.placement.platform import live_migration_blocker
from blixard.state.cluster import ClusterState
from tests.scheduler.placement.test_guest_cpu import with_baseline
from tests.scheduler.placement.test_platform import vm

DATA = Path(__file__).parents[3] / os.environ.get("LIBVIRT_HOSTS", "../shared/libvirt-hosts")
DROPPED_AT_START = frozenset({"mpx", "npt", "nrip-save", "svme-addr-chk", "vnmi"})
"""A guest with a baseline never has MPX, or the features that depend on svm."""

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not DATA.is_dir(), reason="no recorded hosts: set LIBVIRT_HOSTS"),
]


class Host(NamedTuple):
    """A recorded CPU, with the libvirt and QEMU of one Debian release."""

    name: str
    cpu: HostCpu
    qemu_models: dict[str, str]
    known_features: frozenset[str]

    @property
    def node(self) -> NodeRecord:
        offer = HostOffer(machines=("pc-q35-7.2",), cpu=self.cpu)
        return NodeRecord(name=self.name, accelerator="kvm", offer=offer)

    def boot(self, state: ClusterState) -> tuple[VmRecord, GuestCpu]:
        """Return a VM that has booted on this host, and the CPU that KVM gave the guest."""
        cpu = boot_cpu(state.platform, self.node)
        assert cpu is not None
        wanted = {*self.qemu_models[cpu.model].split(), *cpu.features}
        granted = wanted.intersection(self.cpu.features).difference(cpu.missing, DROPPED_AT_START)
        observed = RunningCpu(
            added=tuple(granted), missing=tuple(wanted - granted), address_bits=cpu.address_bits
        )
        report = replace(vm(1).report, cpu=observed)
        report = replace(report, cpu=reported_cpu(state, self.name, report))
        return replace(vm(1), report=report), replace(cpu, features=tuple(sorted(granted)))

    def accepts(self, guest: GuestCpu) -> bool:
        return guest.address_bits <= self.cpu.address_bits and set(guest.features) <= set(
            self.cpu.features
        )


@pytest.fixture(scope="module")
def pairs() -> list[tuple[Host, Host]]:
    """All pairs of hosts that have the same CPU vendor."""
    hosts = []
    for debian, software in json.loads((DATA / "releases.json").read_bytes()).items():
        models, known = tuple(software["libvirt_models"]), frozenset(software["libvirt_features"])
        for file in sorted((DATA / "hosts").iterdir()):
            data = json.loads(file.read_bytes())
            cpu = read_cpu(data[debian]["baseline"], data[debian]["expanded"], models)
            cpu = replace(cpu, address_bits=data["address_bits"])
            hosts.append(Host(f"{file.stem}-{debian}", cpu, software["qemu_models"], known))
    assert len(hosts) > 100
    return [(a, b) for a, b in combinations(hosts, 2) if a.cpu.vendor == b.cpu.vendor]


def test_guest_with_the_baseline_of_two_hosts_migrates_both_ways(
    pairs: list[tuple[Host, Host]],
) -> None:
    for first, second in pairs:
        state = with_baseline(first.node, second.node)
        for source, target in ((first, second), (second, first)):
            record, cpu = source.boot(state)
            assert target.accepts(cpu), (source.name, target.name)
            assert target.known_features.issuperset((*cpu.added, *cpu.missing))
            assert live_migration_blocker(record, source.node, target.node, state.platforms) == ""


def test_plans_agree_with_libvirt_about_a_host_that_joins_later(
    pairs: list[tuple[Host, Host]],
) -> None:
    """The second host also stands for the first host after an update that removes features."""
    outcomes = set()
    for first, second in pairs:
        state = with_baseline(first.node, later=(second.node,))
        for home, other in ((first, second), (second, first)):
            record, cpu = home.boot(state)
            blocker = live_migration_blocker(record, home.node, other.node, state.platforms)
            assert (not blocker) is other.accepts(cpu), (home.name, other.name, blocker)
            outcomes.add(not blocker)
            if not blocker:
                assert live_migration_blocker(record, other.node, home.node, state.platforms) == ""
    assert outcomes == {True, False}


def test_guest_from_debian_12_migrates_to_the_same_cpu_with_debian_13(
    pairs: list[tuple[Host, Host]],
) -> None:
    upgrades = [(old, new) for old, new in pairs if new.name == f"{old.name[:-2]}13"]
    assert len(upgrades) > 50
    blockers = []
    for old, new in upgrades:
        state = with_baseline(old.node, later=(new.node,))
        record, _ = old.boot(state)
        blockers.append(live_migration_blocker(record, old.node, new.node, state.platforms))
    assert not any(blockers), "\n".join(filter(None, blockers))
