"""Forecasts what each VM loses if a site is recovered from a state backup. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from blixard.model.base import Value
from blixard.model.recovery_point import RecoveryPoint, best_point, describe_point
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup, backup_point
from blixard.scheduler.backup.choice import history_of
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import disks_of


class VmForecast(Value, frozen=True):
    """`point` is the VM's best backup. `is_new` means that the state has no record of the VM."""

    name: str
    loss: str
    point: RecoveryPoint | None = None
    is_new: bool = False


def forecast(
    state: ClusterState,
    backups: Iterable[VmBackup],
    *,
    buckets: Collection[str],
    lost_pools: Collection[str],
) -> list[VmForecast]:
    """Return the recorded VMs in start order, followed by the VMs that are newer than the state.

    All disks count as lost, except those in shared pools that are not in `lost_pools`.

    :param backups: oldest first.
    """

    def best_of(candidates: Iterable[VmBackup]) -> RecoveryPoint | None:
        return best_point(
            backup_point(backup, is_offsite=backup.store in buckets) for backup in candidates
        )

    by_uuid = defaultdict[str, list[VmBackup]](list)
    for backup in backups:
        by_uuid[backup.uuid].append(backup)
    forecasts = []
    for vm in sorted(state.vms_sorted(), key=lambda vm: vm.spec.autostart_order):
        own = history_of(vm, state.cluster_id, by_uuid.pop(vm.uuid, ()))
        if not vm_activities.has_effect(vm, Effect.REMOVES_VM):
            point = best_of(own)
            forecasts.append(VmForecast(vm.name, _loss(state, vm, own, point, lost_pools), point))
    for found in by_uuid.values():
        own = [backup for backup in found if backup.cluster_id == state.cluster_id]
        # A VM with only older backups had been deleted before the state was saved.
        if own and own[-1].created_at_ms > state.clock_ms:
            name, point = own[-1].name, best_of(own)
            loss = f"is newer than the state, and {_data_loss(point)}"
            if state.vm(name) is not None:
                loss += "; the recovery fails until you rename or delete the older VM of this name"
            forecasts.append(VmForecast(name, loss, point, is_new=True))
    return forecasts


def _data_loss(point: RecoveryPoint | None) -> str:
    if point is None:
        return "loses ALL data, because no good backup was found"
    return f"loses the changes since {describe_point(point)}"


def _loss(
    state: ClusterState,
    vm: VmRecord,
    backups: Sequence[VmBackup],
    point: RecoveryPoint | None,
    lost_pools: Collection[str],
) -> str:
    disks = disks_of(state, vm)
    kept = [d for d in disks if d.location.is_shared and d.location.pool not in lost_pools]
    pools = ", ".join(sorted({disk.location.pool for disk in kept}))
    if len(kept) == len(disks):
        return f"loses nothing if pool {pools} has survived; otherwise {_data_loss(point)}"
    parts = [_data_loss(point)]
    parts += (f"keeps {disk.description} in pool {disk.location.pool}" for disk in kept)
    if point is not None:
        saved = next(backup.volumes for backup in backups if backup.id == point.id)
        parts += (
            f"loses ALL data of {disk.description}, which is not in that backup"
            for disk in disks[1:]
            if disk not in kept and disk.name not in saved
        )
    if vm.kept_snapshots:
        parts.append("loses its snapshots")
    return "; ".join(parts)
