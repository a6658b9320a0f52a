"""Selects a VM's platform (CPU baseline) and checks migration compatibility of nodes. Pure.

A platform is a numbered CPU baseline: the machine type and CPU that guests get on every node.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import HOST_CPU_MODEL, NicModel
from blixard.model.host_cpu import HostCpu
from blixard.model.platform import NO_BOOT_ROM, GuestCpu, Platform, PlatformWish
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.vm import VmSpec
from blixard.scheduler.placement import cpu_baseline
from blixard.scheduler.placement.cpu_baseline import machine_version
from blixard.scheduler.placement.guest_cpu import (
    address_blocker,
    cpu_kind,
    guest_cpu_on,
    running_cpu,
)
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.vm.machine_layout import has_own_machine_type

FEATURES_SHOWN = 4


def newest_common_platform(state: ClusterState) -> Platform | None:
    """Return the newest platform that all nodes support, numbered as the cluster's next platform.

    Returns None if the nodes have no machine type or CPU model in common. Also returns None if some
    nodes have not reported their hardware yet (see `unreported_nodes`).
    """
    nodes = sorted(state.nodes.values(), key=lambda node: node.name)
    if not nodes or unreported_nodes(nodes):
        return None
    machine = cpu_baseline.common_machine(node.machines for node in nodes)
    kinds: dict[tuple[str, str], list[HostCpu]] = {}
    for node in nodes:
        if node.cpu:
            kinds.setdefault(cpu_kind(node), []).append(node.cpu)
    cpus = [cpu_baseline.common_cpu(kind[0], hosts) for kind, hosts in sorted(kinds.items())]
    if not machine or None in cpus:
        return None
    current = state.platform
    return Platform(
        number=1 if current is None else current.number + 1,
        machine=machine,
        cpus=tuple(cpu for cpu in cpus if cpu is not None),
        # New platforms have no network boot ROM, because the ROM's size differs between
        # distributions and live migration needs the same size on both hosts.
        nic_boot_rom=NO_BOOT_ROM,
    )


def no_platform_reason(state: ClusterState) -> str:
    """Return the reason why `newest_common_platform` finds no platform."""
    if unreported := unreported_nodes(state.nodes.values()):
        return (
            "machine types and CPU features have not been reported yet by "
            f"{', '.join(sorted(unreported))}"
        )
    return "the nodes have no machine type or CPU model in common"


def unreported_nodes(nodes: Iterable[NodeRecord]) -> list[str]:
    """Return the nodes that have not reported their machine types and CPU yet."""
    return [node.name for node in nodes if not node.offer]


def is_same_hardware(platform: Platform, other: Platform) -> bool:
    """Return whether two platforms present the same hardware to guests."""
    return replace(platform, number=other.number, created_at_ms=other.created_at_ms) == other


def platform_blocker(platform: Platform, node: NodeRecord) -> str:
    """Return why a node cannot provide a platform; '' if it can."""
    if platform.machine not in node.machines:
        return f"the node's QEMU does not support machine type {platform.machine}"
    cpu = guest_cpu_on(platform, node)
    if cpu is None or not node.cpu:
        return f"the platform has no CPU baseline for {' '.join(cpu_kind(node)).strip()}"
    return _cpu_mismatch(cpu, node.cpu)


def _cpu_mismatch(cpu: GuestCpu, host: HostCpu) -> str:
    if cpu.model not in host.models:
        return f"the node's libvirt does not support CPU model {cpu.model}"
    if cpu.address_bits > host.address_bits:
        return (
            f"the node's CPU has {host.address_bits} physical address bits, and "
            f"{cpu.address_bits} are required"
        )
    features = sorted(set(cpu.features) - set(host.features))
    shown, more = features[:FEATURES_SHOWN], len(features[FEATURES_SHOWN:])
    return (
        f"the node's CPU lacks {', '.join(shown)}{f' and {more} more' if more else ''}"
        if shown
        else ""
    )


def platform_for_new_vm(
    state: ClusterState, node: NodeRecord
) -> tuple[int | UnsetType, Platform | None]:
    """Return the platform number for a new VM, and the platform to create, if any.

    A platform is created only if the cluster has no platform yet. The number is UNSET on a node
    that cannot provide the platform, such as an older host that joined later. On such a node, the
    VM gets the host's own CPU.
    """
    current = state.platform
    platform = newest_common_platform(state) if current is None else current
    if platform is None or platform_blocker(platform, node):
        return UNSET, None
    return platform.number, platform if current is None else None


def requested_platform(
    state: ClusterState, record: VmRecord, requested: PlatformWish | None
) -> int | UnsetType:
    """Return the platform number that a VM is to get: 0 for none, UNSET for no change.

    :raises BlixardError: FAILED_PRECONDITION if the node or the cluster cannot provide it yet.
    """
    if requested is None:
        return UNSET
    if requested is PlatformWish.HOST:
        return 0 if record.platform else UNSET
    current = state.platform
    if current is None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the cluster has no platform (CPU baseline) yet: run 'blixard cluster platform "
            "--raise'",
            field="platform",
        )
    if record.platform == current.number and not has_own_machine_type(state, record):
        return UNSET
    if why := platform_blocker(current, state.nodes[record.node]):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"node {record.node} does not support platform {current.number}: {why}. Run "
            "'blixard cluster platform --raise' first",
            field="platform",
        )
    return current.number


def supports_cpu_model(node: NodeRecord, model: str) -> bool:
    """Return whether a guest with this value of `VmSpec.cpu_model` can start on a node."""
    return model in {"", HOST_CPU_MODEL} or model in node.cpu_models


def check_cpu_model(spec: VmSpec, node: NodeRecord) -> None:
    """Raise FAILED_PRECONDITION if a node does not support a VM's CPU model."""
    if not supports_cpu_model(node, spec.cpu_model):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"node {node.name} does not support CPU model {spec.cpu_model}: see 'blixard cluster "
            "platform --cpu-models'",
            field="spec.cpu_model",
        )


def check_address_bits(
    state: ClusterState, spec: VmSpec, platform: Platform | None, node: NodeRecord
) -> None:
    """Raise FAILED_PRECONDITION if QEMU would refuse the VM's memory with this platform."""
    if not (why := address_blocker(spec, platform, node)):
        return
    cpu = guest_cpu_on(platform, node)
    limiting = sorted(
        other.name
        for other in state.nodes.values()
        if cpu
        and other.cpu
        and (cpu_kind(other), other.cpu.address_bits) == (cpu.kind, cpu.address_bits)
    )
    if limiting and not address_blocker(spec, None, node):
        why += f" (the baseline is limited by {', '.join(limiting)})"
    field = "spec.max_memory_mib" if spec.max_memory_mib else "spec.memory_mib"
    raise BlixardError(Code.FAILED_PRECONDITION, why, field=field)


def cpu_model_warnings(state: ClusterState, record: VmRecord, spec: VmSpec) -> tuple[str, ...]:
    """Return a warning for each replica on which a VM could not start with its new CPU model."""
    if spec.cpu_model == record.spec.cpu_model:
        return ()
    return tuple(
        f"node {node.name} does not support CPU model {spec.cpu_model}, so the VM cannot fail "
        "over to its replica there"
        for replica in record.kept_standbys
        if (node := state.nodes.get(replica.node)) and not supports_cpu_model(node, spec.cpu_model)
    )


def without_unavailable_models(state: ClusterState, spec: VmSpec) -> tuple[VmSpec, tuple[str, ...]]:
    """Reset a saved spec's CPU or NIC model if no reachable node has it. Also return warnings.

    A backup must remain restorable after the hardware has been lost or replaced.
    """
    nodes = [node for node in state.nodes.values() if not unreachable_reason(state, node.name)]
    warnings = []
    if spec.cpu_model and not any(supports_cpu_model(node, spec.cpu_model) for node in nodes):
        warnings.append(
            f"the VM gets the CPU baseline: no reachable node supports CPU model {spec.cpu_model}"
        )
        spec = replace(spec, cpu_model="")
    if nodes and all(_nic_model_blocker(spec, node) for node in nodes):
        warnings.append(
            f"the VM gets the network card e1000e: no reachable node supports {spec.nic_model}"
        )
        spec = replace(spec, nic_model=NicModel.E1000E)
    return spec, tuple(warnings)


def _nic_model_blocker(spec: VmSpec, node: NodeRecord) -> str:
    if node.offer and spec.nic_model in (node.offer.missing_nic_models or ()):
        return f"QEMU on {node.name} does not support the network card {spec.nic_model}"
    return ""


def check_nic_model(spec: VmSpec, node: NodeRecord) -> None:
    """Raise BlixardError (FAILED_PRECONDITION) if the node's QEMU lacks the VM's network card."""
    if why := _nic_model_blocker(spec, node):
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"{why}: choose another model", field="spec.nic_model"
        )


def start_blocker(record: VmRecord, target: NodeRecord, platforms: Mapping[int, Platform]) -> str:
    """Return why a stopped VM could not start on `target`; '' if it can.

    Unless the VM names a CPU model, the CPU may differ on the target, because a booting guest
    detects its CPU.
    """
    if not supports_cpu_model(target, record.spec.cpu_model):
        return (
            f"cpu: node {target.name} does not support CPU model {record.spec.cpu_model}: choose "
            f"another node, or run blixard vm update {record.name} --cpu-model ''"
        )
    if why := _nic_model_blocker(record.spec, target):
        return f"machine: {why}: choose another node, or change the VM's nic_model"
    platform = platforms.get(record.platform or 0)
    if why := address_blocker(record.spec, platform, target):
        return f"cpu: {why}"
    if platform is None or platform.machine in target.machines:
        return ""
    if not target.offer:
        return (
            f"machine: node {target.name} has not reported its machine types and CPU features yet"
        )
    return (
        f"machine: QEMU on {target.name} does not support machine type {platform.machine} of "
        f"platform {platform.number}: upgrade QEMU, or switch the VM to a platform that both "
        f"nodes support with blixard cluster platform --raise and blixard vm update {record.name} "
        "--platform current"
    )


def live_migration_blocker(
    record: VmRecord,
    source: NodeRecord,
    target: NodeRecord,
    platforms: Mapping[int, Platform],
    guest_qemu: int = 0,
) -> str:
    """Return why a VM cannot be live-migrated between two nodes; '' if it can.

    The message starts with the incompatible property: ``machine``, ``cpu`` or ``accelerator``. The
    QEMU version matters only for the CPU, because a versioned machine type is identical in every
    QEMU that has it.

    :param guest_qemu: the major version of the guest's process; 0 for that of the source.
    """
    if unreported := unreported_nodes((source, target)):
        return f"cpu: node {unreported[0]} has not reported its machine types and CPU features yet"
    if why := start_blocker(record, target, platforms):
        return why
    if source.accelerator != target.accelerator:
        return (
            f"accelerator: node {source.name} uses {source.accelerator}, and node {target.name} "
            f"uses {target.accelerator}: use --offline"
        )
    return _machine_blocker(record, source, target) or _cpu_blocker(
        record, source, target, platforms, guest_qemu or _installed_qemu(source)
    )


def _installed_qemu(node: NodeRecord) -> int:
    """Return the major version of the node's newest machine type; 0 if there is none."""
    return max((machine_version(machine)[0] for machine in node.machines), default=0)


def _machine_blocker(record: VmRecord, source: NodeRecord, target: NodeRecord) -> str:
    """Check the machine types that the guest runs with now and would start with next.

    A VM without a platform has the machine type that was the newest on its node when the VM was
    defined. That could be any of the source's machine types, so the target must support them all.
    """
    running = {record.report.machine} if record.report.machine else set()
    needed = running if running and record.platform else running | set(source.machines)
    missing = sorted(needed - set(target.machines), key=machine_version)
    if not missing:
        return ""
    return (
        f"machine: {record.name} may be using machine type {missing[-1]}, which QEMU on "
        f"{target.name} does not support: use --offline"
    )


def _cpu_blocker(
    record: VmRecord,
    source: NodeRecord,
    target: NodeRecord,
    platforms: Mapping[int, Platform],
    guest_qemu: int,
) -> str:
    """Check the CPU that the guest was started with."""
    assert source.cpu
    assert target.cpu
    cpu = guest_cpu_on(platforms.get(record.report.platform or 0), source)
    model = record.report.cpu_model
    if model == HOST_CPU_MODEL:
        cpu = None
    elif model:
        if not supports_cpu_model(target, model):
            return (
                f"cpu: {record.name} was started with CPU model {model}, which {target.name} does "
                "not support: use --offline"
            )
        cpu = GuestCpu(model=model, address_bits=0 if cpu is None else cpu.address_bits)
    if cpu is None:  # the guest has the host's own CPU
        if guest_qemu < _installed_qemu(source):  # `source.cpu` describes the installed QEMU
            return (
                f"cpu: {record.name} uses its host's CPU as QEMU {guest_qemu} provides it, and "
                f"{source.name} has been upgraded since: use --offline"
            )
        if _guest_visible_cpu(source.cpu) == _guest_visible_cpu(target.cpu):
            return ""
        return (
            f"cpu: {record.name} uses its host's CPU, and {target.name} has a different CPU: use "
            f"--offline{_baseline_advice(record, source, target, platforms)}"
        )
    if cpu_kind(source) != cpu_kind(target):
        return (
            f"cpu: the CPU vendor is {source.cpu.vendor} on {source.name} and {target.cpu.vendor} "
            f"on {target.name}: use --offline"
        )
    # The cores can also appear as a missing feature, but another baseline would not help.
    if why := _cores_blocker(record, guest_qemu, target):
        return why
    mismatch = _cpu_mismatch(running_cpu(cpu, record.report, source.cpu), target.cpu)
    return (
        f"cpu: {target.name} cannot run {record.name}, because {mismatch}: use --offline"
        f"{_baseline_advice(record, source, target, platforms)}"
        if mismatch
        else ""
    )


def _baseline_advice(
    record: VmRecord, source: NodeRecord, target: NodeRecord, platforms: Mapping[int, Platform]
) -> str:
    """Return how to give a guest a CPU that both nodes have, as the end of a sentence."""
    if cpu_kind(source) != cpu_kind(target):
        return ""
    current = platforms.get(max(platforms, default=0))
    needs_new_platform = (
        current is None
        or (record.report.platform == current.number and not record.report.cpu_model)
        or any(platform_blocker(current, node) for node in (source, target))
    )
    first = "blixard cluster platform --raise, then " if needs_new_platform else ""
    model = " --cpu-model ''" if record.report.cpu_model == HOST_CPU_MODEL else ""
    return (
        f", or run {first}blixard vm update {record.name} --platform current{model} and restart "
        "the VM"
    )


def _cores_blocker(record: VmRecord, guest_qemu: int, target: NodeRecord) -> str:
    """Check a guest with a named CPU model whose socket has several cores.

    QEMU 10 reports the CPU features ``ht`` and ``cmp_legacy`` for such a socket and QEMU 7 does
    not, so libvirt would abort the migration. Only ``hyperv`` gives a guest cores with a machine
    type that both versions have.
    """
    if not record.spec.hyperv or record.spec.most_vcpus < 2:
        return ""
    older, newer = sorted((guest_qemu, _installed_qemu(target)))
    if not 0 < older < 8 or newer < 10:
        return ""
    return (
        f"cpu: {record.name} has hyperv and several vCPUs, and libvirt cannot migrate such a guest "
        f"between QEMU {older} and QEMU {newer}: use --offline"
    )


def _guest_visible_cpu(cpu: HostCpu) -> HostCpu:
    """Return the guest-visible properties of a host CPU, without libvirt's model description."""
    return replace(cpu, model="", added=(), missing=(), models=())
