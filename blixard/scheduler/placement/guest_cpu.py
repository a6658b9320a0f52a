"""Derives the CPU that a guest really has from its baseline and its node. Pure.

A node can lack a feature of the baseline, or have fewer address bits. QEMU can also add features.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.hardware import HOST_CPU_MODEL
from blixard.model.host_cpu import HostCpu, RunningCpu
from blixard.model.platform import GuestCpu, Platform
from blixard.model.replicated.records import NodeRecord, VmReport
from blixard.model.vm import VmSpec
from blixard.state.cluster import ClusterState

_GIB = 1024  # in MiB
_PCI_HOLES_MIB = (2 + 32) * _GIB
"""The addresses that a q35 machine reserves for devices: below 4 GiB, and above the memory."""
_HYPERTRANSPORT_START_MIB = 1012 * _GIB
_HYPERTRANSPORT_SHIFT_MIB = 1020 * _GIB
"""On AMD, QEMU moves the memory from 4 GiB to 1 TiB if the guest would reach a reserved range."""


def cpu_kind(node: NodeRecord) -> tuple[str, str]:
    """Return the kind of CPU that guests have on a node: (accelerator, CPU vendor)."""
    return node.accelerator, node.cpu.vendor if node.cpu else ""


def guest_cpu_on(platform: Platform | None, node: NodeRecord | None) -> GuestCpu | None:
    """Return a platform's guest CPU on a node; None if guests get the host's own CPU."""
    if platform is None or node is None:
        return None
    return next((cpu for cpu in platform.cpus if cpu.kind == cpu_kind(node)), None)


def boot_cpu(platform: Platform | None, node: NodeRecord | None) -> GuestCpu | None:
    """Return the CPU with which a guest boots on a node; None for the host's own CPU.

    QEMU drops the features that the host lacks. About too many address bits QEMU only warns,
    although the guest cannot use those addresses.
    """
    cpu = guest_cpu_on(platform, node)
    if cpu is None or node is None or not node.cpu or not node.cpu.address_bits:
        return cpu
    return replace(cpu, address_bits=min(cpu.address_bits, node.cpu.address_bits))


def reported_cpu(state: ClusterState, node: str, report: VmReport) -> RunningCpu | UnsetType:
    """Reduce the observed CPU in a report to the differences from the guest's baseline."""
    host, observed = state.nodes.get(node), report.cpu
    baseline = guest_cpu_on(state.platforms.get(report.platform or 0), host)
    if not (observed and baseline and host and host.cpu):
        return UNSET
    has_other_width = observed.address_bits != baseline.address_bits
    difference = RunningCpu(address_bits=observed.address_bits if has_other_width else 0)
    if not report.cpu_model:
        # No host lists the features that QEMU derives from the guest's topology.
        added = set(observed.added).intersection(host.cpu.features).difference(baseline.features)
        missing = set(observed.missing).intersection(baseline.features)
        difference = replace(difference, added=tuple(sorted(added)), missing=tuple(sorted(missing)))
    return UNSET if difference == RunningCpu() else difference


def running_cpu(configured: GuestCpu, report: VmReport, host: HostCpu) -> GuestCpu:
    """Return the CPU that a guest on `host` needs on the target of a live migration."""
    difference = report.cpu or RunningCpu()
    features = {*configured.features, *difference.added}.difference(difference.missing)
    # An old report has no difference, but a guest never has more than its host.
    return replace(
        configured,
        features=tuple(sorted(features.intersection(host.features))),
        address_bits=min(difference.address_bits or configured.address_bits, host.address_bits),
    )


def required_address_bits(memory_mib: int, vendor: str) -> int:
    """Return the fewest physical address bits with which QEMU starts a guest of this size."""
    end_mib = memory_mib + _PCI_HOLES_MIB
    if vendor == "AMD" and end_mib > _HYPERTRANSPORT_START_MIB:
        end_mib += _HYPERTRANSPORT_SHIFT_MIB
    return ((end_mib << 20) - 1).bit_length()


def address_blocker(spec: VmSpec, platform: Platform | None, node: NodeRecord) -> str:
    """Return why a guest's CPU on a node could not address the guest's memory; '' if it can."""
    if not node.cpu:
        return ""
    required = required_address_bits(spec.most_memory_mib, node.cpu.vendor)
    need = f"{spec.most_memory_mib} MiB of memory need {required} physical address bits"
    if 0 < node.cpu.address_bits < required:
        return f"{need}, and node {node.name} has {node.cpu.address_bits}: use another node"
    cpu = None if spec.cpu_model == HOST_CPU_MODEL else guest_cpu_on(platform, node)
    if cpu is not None and 0 < cpu.address_bits < required:
        return (
            f"{need}, and the VM's CPU baseline has {cpu.address_bits}: use less memory, or "
            "--cpu-model host"
        )
    return ""
