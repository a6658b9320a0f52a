"""Summarizes a recovery for the operator who is about to resume the cluster. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.replicated.records import VmRecord
from blixard.model.restore_pause import RecoveryPlan
from blixard.scheduler.recovery.vm_steps import deleted_vm_advice, deletion_commands
from blixard.state.catch_up_status import awaited_nodes, needs_scan, seems_deleted
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.pools.disks import NOT_EXAMINED, problem_on
from blixard.state.replication.split_brains import TWO_WRITERS
from blixard.state.vm.lost_disks import lost_disks


def recovery_plan(state: ClusterState, now_ms: int) -> RecoveryPlan:
    """Return what the catch-up has done and still awaits, and what the end of the pause deletes."""
    present = [n for n in state.nodes if n in state.members and not unreachable_since(state, n)]
    nodes = awaited_nodes(state)
    pools = [
        (name, problem_on(pool, node))
        for name, pool in state.pools.items()
        for node in present
        if pool.spec.includes(node) and needs_scan(state, node, name)
    ]
    return RecoveryPlan(
        is_catching_up=any(node in present for node in nodes)
        or any(problem in {"", NOT_EXAMINED} for _, problem in pools),
        awaited_nodes=tuple(nodes),
        awaited_pools=tuple(sorted({name for name, _ in pools})),
        changes=tuple(sorted(filter(None, (o.change for o in state.record_origins.values())))),
        undecided=tuple(sorted((*_undecided(state), *_dropped_requests(state)))),
        deletions=tuple(sorted(_deletions(state, now_ms))),
        deleted_vms=tuple(sorted(vm.uuid for vm in state.vms.values() if seems_deleted(state, vm))),
    )


def _undecided(state: ClusterState) -> Iterator[str]:
    for data in state.catch_up.undecided if state.catch_up else ():
        if data.node in state.nodes and data.ref.pool in {"", *state.pools}:
            yield f"{data.node}: {data.reason}"
    for old in state.old_disks.values():
        is_diverged = old.split_brain_at_ms or (old.origin and old.origin.is_diverged)
        if old.has_no_files:
            yield f"{old.node}: {TWO_WRITERS} of VM {old.name}: see 'blixard status'"
        elif is_diverged and not old.deleting:
            yield f"{old.node}: old disk {old.id} may have writes that VM {old.name} lacks"
    is_complete = not awaited_nodes(state)
    for vm in state.vms.values():
        if lost_disks(vm):
            yield f"{vm.node}: {_describe_loss(state, vm, is_complete=is_complete)}"
    for volume in state.volumes.values():
        if volume.report.lost and state.vm_by_volume(volume.name) is None:
            yield f"{volume.node}: volume {volume.name} was lost, or deleted after the state backup"


def _describe_loss(state: ClusterState, vm: VmRecord, *, is_complete: bool) -> str:
    """Advise a deletion only if that cannot cost a surviving root disk or replica."""
    origin = state.record_origins.get(vm.uuid)
    if "" not in lost_disks(vm) or origin is None or origin.is_confirmed or vm.has_copy:
        return f"VM {vm.name} has lost disks: see 'blixard status'"
    if seems_deleted(state, vm):
        return deleted_vm_advice(vm.spec)
    fate = "was lost" if is_complete else "was lost, or is on an awaited node"
    return (
        f"the root disk of VM {vm.name} {fate}. If instead the VM was deleted after the state "
        f"backup, run {deletion_commands(vm.spec)}, or restore-vms brings the VM back"
    )


def _dropped_requests(state: ClusterState) -> Iterator[str]:
    for kind, records in (("VM", state.vms), ("volume", state.volumes)):
        for record in records.values():
            if (origin := state.record_origins.get(record.uuid)) and origin.dropped_requests:
                yield (
                    f"{record.node}: the newer record of {kind} {record.name} has undone requests "
                    f"since the restore: {', '.join(origin.dropped_requests)}. Repeat those that "
                    "still apply"
                )


def _deletions(state: ClusterState, now_ms: int) -> Iterator[str]:
    if state.is_rehearsal:  # The pause never ends.
        return
    for deleted in state.deleted_vms.values():
        if deleted.expires_at_ms <= now_ms and not needs_scan(state, deleted.vm.node):
            yield f"the deleted VM {deleted.vm.name} on {deleted.vm.node}, which has expired"
    for old in state.old_disks.values():
        if old.deleting:
            yield f"old disk {old.id} of VM {old.name} on {old.node}, as requested"
        elif 0 < old.expires_at_ms <= now_ms:
            yield f"old disk {old.id} of VM {old.name} on {old.node}, which has expired"
    for name, schedule in state.schedules.items():
        if (rules := schedule.spec.keep.summary) and not schedule.spec.paused:
            yield (
                f"any backups beyond the retention of schedule {name} ({rules}), which "
                f"'blixard vm backup schedule prune {name} --dry-run' lists"
            )
