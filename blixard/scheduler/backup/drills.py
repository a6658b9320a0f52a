"""Decides what a restore drill's temporary VM looks like, and when a schedule drills. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.cloud_init.network import generate_config
from blixard.model.drill import PASSED_CHECKS_MAX, DrillResult, DrillSchedule
from blixard.model.operation import OperationKind
from blixard.model.placement import PlacementSpec
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.model.vm import USER_NETWORK, Autostart, NicSpec, VmSpec
from blixard.scheduler.vm.inheritance import with_policy_of_copy
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.backup.drills import results_of
from blixard.state.cluster import ClusterState

INTERVAL_TOLERANCE = 0.1
"""The share of its interval by which a drill may be early.

A drill begins after its backup. Without a tolerance, the next daily backup would come a few minutes
too early for a daily drill, which would then skip a day.
"""


class DueDrill(NamedTuple):
    """A schedule's drill of the backup with the ID `backup`."""

    schedule: ScheduleRecord
    drill: DrillSchedule
    vm: VmRecord
    backup: str


def temporary_spec(original: VmSpec, name: str, original_name: str) -> VmSpec:
    """Return the spec of a drill's VM: the original's hardware, without its role in the cluster.

    The interfaces use QEMU's user networking, which needs no address and no network on the host.
    """
    return replace(
        with_policy_of_copy(original),
        description=f"Temporary VM of a restore drill of {original_name}",
        network_config=original.network_config or _fixed_addresses_config(original),
        nics=tuple(NicSpec(USER_NETWORK, nic.mac) for nic in original.nics),
        disks=tuple(
            replace(disk, volume=f"{name}-{number}")
            for number, disk in enumerate(original.disks, 1)
        ),
        security_groups=(),
        devices=(),
        network_limit_mbit_per_second=0,
        placement=PlacementSpec(),
        autostart=Autostart.NEVER,
    )


def _fixed_addresses_config(original: VmSpec) -> str:
    """Return a network-config with the addresses to which the guest's services may bind, or ''."""
    nics = [
        replace(nic, static_addresses=(f"{nic.address}/32",)) if nic.address else nic
        for nic in original.nics
    ]
    is_needed = any(nic.static_addresses for nic in nics) and original.has_seed(has_user_data=False)
    return generate_config(nics, original.dns_servers) if is_needed else ""


def next_drill(state: ClusterState, node: str) -> DueDrill | None:
    """Return the scheduled drill that a node should start now, or None.

    A node runs no scheduled drill while it runs another drill or is cordoned. Each backup gets at
    most one attempt, so a drill that was cancelled or could not start waits for the next backup.
    """
    drills = [
        op for op in state.backup_operations.values() if op.kind is OperationKind.DRILL_BACKUP
    ]
    is_drilling = any(op.node == node and not op.ended for op in drills)
    if is_drilling or node_activities.blocker(state, node, NodeAction.DRILL):
        return None
    attempted = {operation.backup for operation in drills}
    due = (drill for drill in _due_drills(state, node) if drill.backup not in attempted)
    return min(due, key=lambda drill: (drill.backup, drill.schedule.name), default=None)


def _due_drills(state: ClusterState, node: str) -> Iterator[DueDrill]:
    for vm in state.vms_on(node):
        for run in state.runs.get(vm.uuid, ()):
            schedule = state.schedules[run.schedule]
            drill = schedule.spec.drill
            if drill is UNSET or schedule.spec.paused or not schedule.covers(vm):
                continue
            # The retention rules may delete the previous backup as soon as a running attempt ends.
            if run.backup and run.ended_ms:
                due = DueDrill(schedule, drill, vm, run.backup)
                if _is_due(state, due, run.backup_ms):
                    yield due


def _is_due(state: ClusterState, due: DueDrill, backup_ms: int) -> bool:
    store = due.schedule.spec.store
    results = [result for result in results_of(state, due.vm.uuid) if result.store == store]
    if not results:
        return True
    if any(result.backup == due.backup for result in results):
        return False
    interval_ms = due.drill.every_seconds * 1000 * (1 - INTERVAL_TOLERANCE)
    return not results[-1].passed or abs(backup_ms - results[-1].at_ms) >= interval_ms


def passed_result(
    state: ClusterState, vm: str, result: DrillResult, checks: list[str]
) -> DrillResult:
    """Return `result` as passed, with `checks` and the checks that its backup has passed before."""
    earlier = [
        check
        for old in results_of(state, vm)
        if (old.store, old.backup) == (result.store, result.backup)
        for check in old.passed_checks or ()
        if check not in checks
    ]
    latest = (*earlier, *checks)[-PASSED_CHECKS_MAX:]
    return replace(result, passed=True, passed_checks=latest or UNSET)
