"""Checks the constraints on a new or changed VM spec. Pure."""

from __future__ import annotations

from blixard.model import ha, hardware, io_limits, quiesce
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord
from blixard.model.standby import PROTECT_LEVEL
from blixard.model.vm import USER_NETWORK, VmSpec
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import level_blocker

_EMPTY = VmSpec()
_FIELD_LEVELS = {
    "autostart": c.AUTOSTART_LEVEL,
    "autostart_order": c.AUTOSTART_LEVEL,
    "autostart_delay_seconds": c.AUTOSTART_LEVEL,
    "placement": c.PLACEMENT_LEVEL,
    **dict.fromkeys(hardware.FIELDS, c.HARDWARE_LEVEL),
    "protect": PROTECT_LEVEL,
    **dict.fromkeys(quiesce.FIELDS, c.INTEGRITY_LEVEL),
    **dict.fromkeys(ha.FIELDS, c.HA_LEVEL),
    "pool": c.POOLS_LEVEL,
    "image_streaming": c.STREAMING_LEVEL,
    **dict.fromkeys(io_limits.FIELDS, c.RATE_LIMITS_LEVEL),
    "security_groups": c.SECURITY_GROUPS_LEVEL,
}
"""For each spec field, the lowest feature level at which nodes can read the field.

A feature level is a version of the commands in the replicated log.
"""


def check_memory_fits(node: NodeRecord, spec: VmSpec) -> None:
    """Check that a node has enough memory for the VM's maximum memory."""
    if spec.most_memory_mib > node.memory_mib:
        raise BlixardError(
            Code.RESOURCE_EXHAUSTED,
            f"{spec.most_memory_mib} MiB of memory do not fit: node {node.name} has "
            f"{node.memory_mib} MiB",
            field="spec.max_memory_mib" if spec.max_memory_mib else "spec.memory_mib",
        )


def check_feature_level(state: ClusterState, spec: VmSpec) -> None:
    """Check that the cluster's feature level supports every field that the spec sets."""
    for name, level in _FIELD_LEVELS.items():
        is_set = getattr(spec, name) != getattr(_EMPTY, name)
        if is_set and (reason := level_blocker(state, level)):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=f"spec.{name}")


def check_pool(state: ClusterState, spec: VmSpec, tenant: str) -> None:
    """Check that the spec's pool exists. Another tenant's pool counts as missing."""
    pool = state.pools.get(spec.pool)
    if spec.pool and (pool is None or (tenant and not pool.spec.admits(tenant))):
        message = f"there is no pool {spec.pool}: see 'blixard pool list'"
        raise BlixardError(Code.NOT_FOUND, message, field="spec.pool")


def check_limits(spec: VmSpec, given: frozenset[str]) -> None:
    """Check vCPUs and memory against their maximums.

    The error names the maximum's field if the caller set it (`given`), and otherwise the value's.
    """
    for name, limit_name in (("vcpus", "max_vcpus"), ("memory_mib", "max_memory_mib")):
        value, limit = getattr(spec, name), getattr(spec, limit_name)
        if not limit or value <= limit:
            continue
        if limit_name in given:
            raise invalid(f"spec.{limit_name}", f"{limit} is less than {name} ({value})")
        raise invalid(f"spec.{name}", f"{value} exceeds {limit_name} ({limit}): raise both")


def check_network_limit(spec: VmSpec) -> None:
    """Check that a network rate limit can be enforced on each of the VM's interfaces."""
    if spec.network_limit_mbit_per_second and any(nic.network == USER_NETWORK for nic in spec.nics):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "a network rate limit cannot be enforced on network 'user': put the VM's interfaces "
            "on 'nat' or on a bridge, or remove the limit",
            field="spec.network_limit_mbit_per_second",
        )
