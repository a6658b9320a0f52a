"""The platform that VMs get, and between which nodes their guests can go. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.command import INTEGRITY_LEVEL, PLATFORM_LEVEL
from blixard.model.errors import BlixardError, Code
from blixard.model.host_cpu import HostCpu
from blixard.model.platform import NO_BOOT_ROM, GuestCpu, Platform, PlatformWish
from blixard.model.record import NodeRecord, VmRecord
from blixard.scheduler import baseline
from blixard.scheduler.baseline import machine_version
from blixard.state.cluster import ClusterState
from blixard.state.levels import why_not_yet

FEATURES_SHOWN = 4


def newest(state: ClusterState) -> Platform | None:
    """The newest platform that all members can give their guests, with the number that it would
    have. None where they have nothing in common, or some are `unheard`.
    """
    nodes = sorted(state.nodes.values(), key=lambda node: node.name)
    if state.level < PLATFORM_LEVEL or not nodes or unheard(nodes):
        return None
    machine = baseline.common_machine(node.machines for node in nodes)
    kinds: dict[tuple[str, str], list[HostCpu]] = {}
    for node in nodes:
        if node.cpu:
            kinds.setdefault(kind_of(node), []).append(node.cpu)
    cpus = [baseline.common_cpu(kind[0], hosts) for kind, hosts in sorted(kinds.items())]
    if not machine or None in cpus:
        return None
    current = state.platform
    return Platform(
        number=1 if current is None else current.number + 1,
        machine=machine,
        cpus=tuple(cpu for cpu in cpus if cpu is not None),
        # A ROM's size differs between distributions, and live migration needs the same size.
        nic_boot_rom=NO_BOOT_ROM if state.level >= INTEGRITY_LEVEL else UNSET,
    )


def why_none(state: ClusterState) -> str:
    """Why there is no `newest` platform, in words."""
    if reason := why_not_yet(state, PLATFORM_LEVEL):
        return reason
    if silent := unheard(state.nodes.values()):
        return f"{', '.join(sorted(silent))} did not say yet what machine types and CPU it has"
    return "the members have no machine type or CPU model in common"


def unheard(nodes: Iterable[NodeRecord]) -> list[str]:
    """Those that have not said what machine types and CPU they have: it takes a moment after the
    last daemon was upgraded.
    """
    return [node.name for node in nodes if not node.offer]


def same(one: Platform, other: Platform) -> bool:
    """Whether two platforms give guests the same."""
    return replace(one, number=other.number, created_at_ms=other.created_at_ms) == other


def kind_of(node: NodeRecord) -> tuple[str, str]:
    """The kind of CPU that guests have there, as GuestCpu.kind."""
    return node.accelerator, node.cpu.vendor if node.cpu else ""


def cpu_at(platform: Platform | None, node: NodeRecord | None) -> GuestCpu | None:
    """The CPU that guests of a platform have at a node; None where it is the host's own."""
    if platform is None or node is None:
        return None
    return next((cpu for cpu in platform.cpus if cpu.kind == kind_of(node)), None)


def why_not_given(platform: Platform, node: NodeRecord) -> str:
    """What a node lacks to give its guests a platform, in words; '' where it can."""
    if platform.machine not in node.machines:
        return f"its QEMU has no machine type {platform.machine}"
    cpu = cpu_at(platform, node)
    if cpu is None or not node.cpu:
        return f"the platform has no CPU for {' '.join(kind_of(node)).strip()}"
    return _lacks(cpu, node.cpu)


def _lacks(cpu: GuestCpu, host: HostCpu) -> str:
    if cpu.model not in host.models:
        return f"its libvirt does not know the CPU model {cpu.model}"
    if cpu.address_bits > host.address_bits:
        return f"its CPU has physical addresses of {host.address_bits} bits, not {cpu.address_bits}"
    features = sorted(set(cpu.features) - set(host.features))
    shown, more = features[:FEATURES_SHOWN], len(features[FEATURES_SHOWN:])
    return (
        f"its CPU has no {', '.join(shown)}{f' and {more} more' if more else ''}" if shown else ""
    )


def for_new_vm(state: ClusterState, node: NodeRecord) -> tuple[int | UnsetType, Platform | None]:
    """The number of the platform that a new VM gets there, and the platform where it is the
    cluster's first.

    UNSET on a node that cannot give it: one that joined later, and is older. There a VM gets the
    host's own CPU, as all had before there were platforms.
    """
    current = state.platform
    wanted = newest(state) if current is None else current
    if wanted is None or why_not_given(wanted, node):
        return UNSET, None
    return wanted.number, wanted if current is None else None


def wished(state: ClusterState, record: VmRecord, wish: PlatformWish | None) -> int | UnsetType:
    """The number of the platform that a VM is to get, 0 for none; UNSET where it has that.

    :raises BlixardError: FAILED_PRECONDITION where its node cannot give it, or nobody can yet.
    """
    if wish is None:
        return UNSET
    if reason := why_not_yet(state, PLATFORM_LEVEL):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="platform")
    if wish is PlatformWish.HOST:
        return 0 if record.platform else UNSET
    current = state.platform
    if current is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the cluster has no platform yet: say 'blixard cluster platform --raise'",
            field="platform",
        )
    if record.platform == current.number:
        return UNSET
    if why := why_not_given(current, state.nodes[record.node]):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"node {record.node} cannot give platform {current.number}: {why}",
            field="platform",
        )
    return current.number


def why_not_started(record: VmRecord, target: NodeRecord, platforms: Mapping[int, Platform]) -> str:
    """Why a VM that is off could not be started at another node; '' where it can.

    Its CPU may be another one there: a guest that boots takes what it finds.
    """
    platform = platforms.get(record.platform or 0)
    if platform is None or platform.machine in target.machines:
        return ""
    if not target.offer:
        return f"machine: {target.name} has not said yet what its guests can have"
    return (
        f"machine: QEMU of {target.name} has no machine type {platform.machine}, that of platform "
        f"{platform.number}: upgrade it, or have the VM take up one that both have, by blixard "
        f"cluster platform --raise and blixard vm update {record.name} --platform current"
    )


def why_not_between(
    record: VmRecord,
    source: NodeRecord,
    target: NodeRecord,
    platforms: Mapping[int, Platform],
) -> str:
    """Why the running guest of a VM cannot go live from one node to another; '' where it can.

    The field concerned comes first: ``machine``, ``cpu`` or ``accelerator``. The version of QEMU
    does not count: what a machine type of one version has is the same in each that knows it.
    """
    if silent := unheard((source, target)):
        return f"cpu: {silent[0]} has not said yet what its guests can have"
    if why := why_not_started(record, target, platforms):
        return why
    if source.accelerator != target.accelerator:
        return (
            f"accelerator: guests run on {source.accelerator} at {source.name}, and on "
            f"{target.accelerator} at {target.name}: use --offline"
        )
    return _other_machine(record, source, target) or _other_cpu(record, source, target, platforms)


def _other_machine(record: VmRecord, source: NodeRecord, target: NodeRecord) -> str:
    """What the guest runs with, and what it would start with next. Without a platform that is
    whatever was the newest at its node when it was defined.
    """
    running = {record.report.machine} if record.report.machine else set()
    needed = running if running and record.platform else running | set(source.machines)
    missing = sorted(needed - set(target.machines), key=machine_version)
    if not missing:
        return ""
    return (
        f"machine: {record.name} may have machine type {missing[-1]}, which QEMU of {target.name} "
        "does not have: use --offline"
    )


def _other_cpu(
    record: VmRecord,
    source: NodeRecord,
    target: NodeRecord,
    platforms: Mapping[int, Platform],
) -> str:
    """What counts is the platform that the guest was started with."""
    assert source.cpu
    assert target.cpu
    cpu = cpu_at(platforms.get(record.report.platform or 0), source)
    if cpu is None or _lacks(cpu, source.cpu):  # the guest has what its host has
        if _seen(source.cpu) == _seen(target.cpu):
            return ""
        return (
            f"cpu: {record.name} has the CPU of its host, and that of {target.name} is another: "
            f"use --offline, or blixard vm update {record.name} --platform current and a restart"
        )
    if kind_of(source) != kind_of(target):
        return (
            f"cpu: {source.name} has one of {source.cpu.vendor}, {target.name} one of "
            f"{target.cpu.vendor}: use --offline"
        )
    lacks = _lacks(cpu, target.cpu)
    return f"cpu: {target.name} cannot run {record.name}, {lacks}: use --offline" if lacks else ""


def _seen(cpu: HostCpu) -> HostCpu:
    """What of a host's CPU guests see that have it: not how its libvirt describes it."""
    return replace(cpu, model="", added=(), missing=(), models=())
