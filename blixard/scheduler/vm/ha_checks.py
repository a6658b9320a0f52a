"""Checks that a VM can have the high availability that its spec asks for. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode, OnCrash
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmSpec
from blixard.scheduler.vm.disk_options import requested_pool
from blixard.state.cluster import ClusterState
from blixard.state.ha import requirements
from blixard.state.ha.pool_reservation import has_room_for_failover
from blixard.state.placement.capacity import free_capacity
from blixard.state.pools.disks import is_shared
from blixard.state.pools.failover import unsafe_pool_reason


def with_crash_restart(spec: VmSpec, given: frozenset[str]) -> VmSpec:
    """Return the spec of a VM that is getting its `ha` setting, with the implied `on_crash`."""
    if spec.ha is HaMode.RESTART and "on_crash" not in given:
        return replace(spec, on_crash=OnCrash.RESTART)
    return spec


def check_spec(state: ClusterState, spec: VmSpec) -> None:
    """Check that a spec with high availability has shared disks, or recent enough replicas."""
    if spec.ha is not HaMode.RESTART:
        return
    if is_shared(state, spec.pool):
        for disk in spec.disks:
            if not is_shared(state, requested_pool(state, spec, disk)):
                raise BlixardError(
                    Code.FAILED_PRECONDITION,
                    f"high availability needs all disks on shared pools: move volume {disk.volume} "
                    f"to pool {spec.pool} first, or set ha to none",
                    field="spec.ha",
                )
        return
    if not spec.protect.copies:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "high availability starts the VM from a replica, and the VM has none: set "
            "protect.copies to 1 or more (--copies 1), use a shared pool, or set ha to none",
            field="spec.ha",
            reason=Reason.HA_NEEDS_REPLICA,
        )
    if spec.allowed_loss_seconds <= spec.protect.every_seconds:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"a replica that is updated every {spec.protect.every_seconds} s lags by more than "
            f"max_loss ({spec.max_loss_seconds} s) at times: raise max_loss, or replicate more "
            "often",
            field="spec.max_loss_seconds",
        )


def check_volume_move(state: ClusterState, volume: str, pool: str) -> None:
    """Check that the VM of a volume can still fail over after the volume has moved to `pool`."""
    vm = state.vm_by_volume(volume)
    if vm is None or vm.spec.ha is not HaMode.RESTART or not is_shared(state, vm.spec.pool):
        return
    if pool and pool not in state.pools:
        return  # The state machine refuses the unknown pool with a more useful message.
    if not is_shared(state, pool):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"volume {volume} is attached to VM {vm.name}, whose high availability needs all disks "
            "on shared pools: choose a shared pool, or set the VM's ha to none first",
            field="pool",
        )


def check_cluster(state: ClusterState, node: str) -> None:
    """Check that a VM on `node` may turn high availability on."""
    for blocker, reason in (
        (requirements.quorum_blocker(state), Reason.HA_NEEDS_VOTERS),
        (requirements.fencing_blocker(state, node), Reason.HA_NEEDS_FENCING),
    ):
        if blocker:
            raise BlixardError(Code.FAILED_PRECONDITION, blocker, field="spec.ha", reason=reason)


def check_protectable(state: ClusterState, vm: VmRecord) -> None:
    """Check that a VM that is getting high availability has a safe pool, and room elsewhere."""
    if reason := unsafe_pool_reason(state, vm.spec, vm.node):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{reason}. Or set allow_unprotected",
            field="spec.ha",
            reason=Reason.HA_CANNOT_FAIL_OVER,
        )
    if not has_room_for_failover(state, vm, free_capacity(state)):
        raise BlixardError(
            Code.RESOURCE_EXHAUSTED,
            f"no other node that may run VM {vm.name} has the memory and vCPUs for it if node "
            f"{vm.node} fails: make room, or set allow_unprotected",
            field="spec.ha",
            reason=Reason.HA_CANNOT_FAIL_OVER,
        )
