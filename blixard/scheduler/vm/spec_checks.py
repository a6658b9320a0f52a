"""Checks the constraints on a new or changed VM spec. Pure."""

from __future__ import annotations

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.records import NodeRecord
from blixard.model.vm import USER_NETWORK, VmSpec
from blixard.state.cluster import ClusterState


def check_memory_fits(node: NodeRecord, spec: VmSpec) -> None:
    """Check that a node has enough memory for the VM's maximum memory."""
    if spec.most_memory_mib > node.memory_mib:
        raise BlixardError(
            Code.RESOURCE_EXHAUSTED,
            f"{spec.most_memory_mib} MiB of memory do not fit: node {node.name} has "
            f"{node.memory_mib} MiB",
            field="spec.max_memory_mib" if spec.max_memory_mib else "spec.memory_mib",
        )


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
