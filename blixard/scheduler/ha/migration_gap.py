"""Warns that a migration suspends the protection of a VM. Pure.

A VM that needs power fencing is not armed on a host that the leader cannot power off.

libvirt cannot export a checkpoint of a guest that is migrating, so replicas age during a live
migration. `max_loss` still applies, because it is the owner's limit on lost data.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from blixard.model.ha import HaMode
from blixard.model.operation import MigrationWay, OperationRecord, PlannedWay, StepRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import MIB
from blixard.scheduler.migration.estimate import estimate_migration, memory_bytes
from blixard.scheduler.placement.replica_warnings import format_vm_names
from blixard.state.cluster import ClusterState
from blixard.state.pools import power_fencing

ASSUMED_BYTES_PER_SECOND = 100 * MIB
"""The rate of a gigabit link, for a cluster that has not measured a migration yet."""
ESTIMATE_MARGIN = 2
"""A busy guest's memory is sent more than once."""


def protected_seconds(vm: VmRecord) -> int | None:
    """Return how long a migration can take without disarming the VM; None for any duration."""
    if vm.spec.ha is not HaMode.RESTART or vm.location.is_shared:
        return None
    return max(vm.spec.allowed_loss_seconds - vm.spec.protect.every_seconds, 0)


def migration_warnings(state: ClusterState, operation: OperationRecord) -> Iterator[str]:
    """Yield the warning for a planned migration, whose `progress` has the size of the disks."""
    vm = state.vms[operation.vm]
    yield from _bmc_warnings(state, [(vm, operation.target)])
    if operation.way is not MigrationWay.LIVE or (limit := protected_seconds(vm)) is None:
        return
    total_bytes = operation.progress.bytes_total + memory_bytes(state, operation)
    seconds = estimate_migration(state, operation, total_bytes).seconds
    warning = (
        f"replication pauses during the migration, so high availability may stop protecting VM "
        f"{vm.name} after {limit} s"
    )
    if seconds <= limit:
        yield warning
        return
    needed = 2 * seconds + vm.spec.protect.every_seconds
    yield (
        f"{warning}, and the migration needs about {seconds} s: to accept a larger data loss "
        f"instead, run 'blixard vm update {vm.name} --max-loss {needed}s'"
    )


def plan_warnings(
    state: ClusterState, operation: OperationRecord, steps: Sequence[StepRecord]
) -> Iterator[str]:
    """Yield the warnings for a multi-VM plan. Live migrations that take too long share one."""
    yield from _bmc_warnings(state, ((state.vms[step.vm], step.target) for step in steps))
    estimate = estimate_migration(state, operation, total_bytes=0)
    rate = estimate.bytes_per_second or ASSUMED_BYTES_PER_SECOND
    limits = {}
    for step in steps:
        vm = state.vms[step.vm]
        if step.way is not PlannedWay.LIVE or (limit := protected_seconds(vm)) is None:
            continue
        total_bytes = step.bytes or vm.spec.memory_mib * MIB
        if estimate.seconds + ESTIMATE_MARGIN * total_bytes / rate > limit:
            limits[vm.name] = limit
    if limits:
        yield (
            "replication pauses during a migration, so high availability may stop protecting "
            f"{format_vm_names(limits)} during a migration of more than {min(limits.values())} s"
        )


def _bmc_warnings(state: ClusterState, moves: Iterable[tuple[VmRecord, str]]) -> Iterator[str]:
    """Yield a warning for each target that lacks the BMC that its new VMs need."""
    names: dict[str, list[str]] = {}
    for vm, target in moves:
        if target and vm.spec.ha is HaMode.RESTART and power_fencing.pool_of(state, vm, target):
            names.setdefault(target, []).append(vm.name)
    for target in sorted(names):
        if reason := power_fencing.bmc_blocker(state, target):
            yield (
                f"high availability does not cover {format_vm_names(names[target])} on node "
                f"{target}, because a failover must power off that host, and {reason}"
            )
