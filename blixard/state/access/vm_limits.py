"""Applies and enforces a quota's default and highest settings for each VM of a tenant.

A VM that exceeds a new maximum keeps its setting, and may lower it.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from msgspec.structs import replace

from blixard.model.cpu import DEFAULT_WEIGHT
from blixard.model.errors import Code
from blixard.model.governing import LIMITED_SETTINGS, VmLimits
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import UndeleteVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import USER_NETWORK, VmSpec
from blixard.state.access.quotas import vm_limits
from blixard.state.cluster import ClusterState
from blixard.state.cpus.allocation import demand
from blixard.state.outcome import Refused

_WEIGHT, _NETWORK_RATE = "cpu_weight", "network_limit_mbit_per_second"


def with_defaults(state: ClusterState, tenant: str, spec: VmSpec, given: Collection[str]) -> VmSpec:
    """Return the spec with the tenant's default for each setting that is not `given`."""
    if (limits := vm_limits(state, tenant)) is None:
        return spec
    defaults = {name: getattr(limits, f"default_{name}") for name in _enforceable(spec)}
    filled = {name: value for name, value in defaults.items() if value and name not in given}
    return within_maximums(state, tenant, replace(spec, **filled), given)


def within_maximums(
    state: ClusterState, tenant: str, spec: VmSpec, given: Collection[str] = ()
) -> VmSpec:
    """Return the spec with each setting that is not `given` lowered to the tenant's maximum."""
    if (limits := vm_limits(state, tenant)) is None:
        return spec
    lowered = {
        name: _maximum(limits, name)
        for name in _enforceable(spec)
        if name not in given and _amount(spec, name) > _maximum(limits, name)
    }
    return replace(spec, **lowered)


def lowering_warnings(tenant: str, old: VmSpec, new: VmSpec) -> tuple[str, ...]:
    """Return a warning for each setting that `within_maximums` has lowered."""
    return tuple(
        f"{name} is lowered from {_describe(_amount(old, name))} to "
        f"{_describe(_amount(new, name))}, the maximum of tenant {tenant}"
        for name in LIMITED_SETTINGS
        if _amount(new, name) < _amount(old, name)
    )


def _describe(amount: float) -> str:
    return "no limit" if amount == math.inf else f"{amount:.10g}"


def check(before: ClusterState, after: ClusterState, body: c.Body) -> None:
    """Check the VM that a command creates or changes.

    :raises Refused: RESOURCE_EXHAUSTED if the command raises a setting above its maximum, or
        takes the tenant above its number of dedicated CPUs.
    """
    if not after.quotas:
        return
    if isinstance(body, c.CreateVm | c.ImportVm):
        _check_vm(after, body.vm, before.vm(body.vm.name))
        _check_dedicated_cpus(before, after, body.vm)
    elif isinstance(body, c.ChangeVm):
        _check_vm(after, after.vms[body.uuid], before.vms[body.uuid])
        _check_dedicated_cpus(before, after, after.vms[body.uuid])
    elif isinstance(body, UndeleteVm):
        _check_dedicated_cpus(before, after, after.vms[body.uuid])


def dedicated_cpus_used(state: ClusterState, tenant: str) -> int:
    """Return the number of dedicated CPUs that the VMs of a tenant ask for."""
    vms = (vm for vm in state.vms.values() if vm.spec.dedicated_cpus and vm.owner == tenant)
    return sum(demand(vm).vcpus for vm in vms)


def allows_dedicated_cpus(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the quota has room for the dedicated CPUs of a VM that does not exist yet."""
    limits, used = vm_limits(state, vm.owner), dedicated_cpus_used(state, vm.owner)
    return limits is None or used + demand(vm).vcpus <= limits.dedicated_cpus


def _check_dedicated_cpus(before: ClusterState, after: ClusterState, vm: VmRecord) -> None:
    if not vm.spec.dedicated_cpus or (limits := vm_limits(after, vm.owner)) is None:
        return
    used, wanted = dedicated_cpus_used(before, vm.owner), dedicated_cpus_used(after, vm.owner)
    if wanted > max(used, limits.dedicated_cpus):
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"quota dedicated_cpus of tenant {vm.owner} is {limits.dedicated_cpus}: {used} used, "
            f"{wanted - used} more requested",
            field="spec.dedicated_cpus",
        )


def _check_vm(state: ClusterState, vm: VmRecord, old: VmRecord | None) -> None:
    # The VM of a drill is on the network ``user``, where it reaches nothing.
    if vm.drill or (limits := vm_limits(state, vm.owner)) is None:
        return
    for name in LIMITED_SETTINGS:
        maximum = _maximum(limits, name)
        kept = _amount(old.spec, name) if old and old.owner == vm.owner else 0
        if _amount(vm.spec, name) <= max(maximum, kept):
            continue
        message = f"quota max_{name} of tenant {vm.owner} is {maximum:.10g}: "
        if name not in _enforceable(vm.spec):
            message += "network 'user' has no rate limit, so put the VM on 'nat' or on a bridge"
        else:
            message += f"{getattr(vm.spec, name) or 'no limit'} was requested"
        raise Refused(Code.RESOURCE_EXHAUSTED, message, field=f"spec.{name}")


def _enforceable(spec: VmSpec) -> list[str]:
    has_user_network = any(nic.network == USER_NETWORK for nic in spec.nics)
    return [name for name in LIMITED_SETTINGS if name != _NETWORK_RATE or not has_user_network]


def _amount(spec: VmSpec, name: str) -> float:
    """Return a setting as a number that grows with what the VM may use."""
    return getattr(spec, name) or (DEFAULT_WEIGHT if name == _WEIGHT else math.inf)


def _maximum(limits: VmLimits, name: str) -> float:
    if name == _WEIGHT:
        return limits.max_cpu_weight or max(limits.default_cpu_weight, DEFAULT_WEIGHT)
    return getattr(limits, f"max_{name}") or math.inf
