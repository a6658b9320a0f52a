"""Adapts the devices and the dedicated CPUs of a VM from a backup or an archive. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord
from blixard.model.tenant import stored
from blixard.model.vm import VmSpec
from blixard.state.access.vm_limits import allows_dedicated_cpus
from blixard.state.cluster import ClusterState
from blixard.state.cpus import requirements as cpus
from blixard.state.devices.requirements import shortage


def omit_unavailable_devices(
    state: ClusterState, spec: VmSpec, *, tenant: str, nodes: Iterable[str]
) -> tuple[VmSpec, tuple[str, ...]]:
    """Return the spec with the devices and cores that the best of `nodes` has, and warnings.

    A missing device must not keep anybody from the data. For example, the original VM may still
    hold the only device of its class.
    """
    if not (spec.devices or spec.dedicated_cpus):
        return spec, ()
    results = (_for_node(state, spec, tenant, node) for node in nodes)
    return min(results, key=lambda result: len(result[1]), default=(spec, ()))


def _for_node(
    state: ClusterState, spec: VmSpec, tenant: str, node: str
) -> tuple[VmSpec, tuple[str, ...]]:
    vm = VmRecord(
        name=spec.name,
        uuid="",
        spec=replace(spec, devices=()),
        node=node,
        image="",
        image_sha256="",
        image_format=ImageFormat.RAW,
        disk_bytes=0,
        tenant=stored(tenant),
    )
    warnings = []
    for name in spec.devices:
        extended = replace(vm, spec=replace(spec, devices=(*vm.spec.devices, name)))
        if reason := shortage(state, extended, node):
            warnings.append(f"the VM loses its device of class {name}, because {reason}")
        else:
            vm = extended
    reason = cpus.shortage(state, vm, node)
    if spec.dedicated_cpus and not allows_dedicated_cpus(state, vm):
        reason = f"the quota of tenant {vm.owner} does not allow them"
    if reason:
        warnings.append(f"the VM loses its dedicated CPUs, because {reason}")
        return replace(vm.spec, dedicated_cpus=False), tuple(warnings)
    return vm.spec, tuple(warnings)
