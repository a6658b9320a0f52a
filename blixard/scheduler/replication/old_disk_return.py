"""Plans the return of a VM to an old disk, and decides when to advise a return. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.advice import Confirmation, advise
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.recovery_point import PointKind, best_point, describe_point
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.model.vm_recovery import (
    OldDiskRecord,
    ReturnToOldDisk,
    VmRecovery,
)
from blixard.scheduler.placement.filters import Objection
from blixard.scheduler.replication.failover import (
    failover_objections,
    failover_summary,
    relocation_notes,
)
from blixard.state.cluster import ClusterState
from blixard.state.failover import has_shut_itself_down, newest_replicas
from blixard.state.liveness import unreachable_reason
from blixard.state.old_disk_return import keeps_volumes, return_blocker, transfer
from blixard.state.pools.disks import access_blocker
from blixard.state.replication.former_volumes import attach_blocker, detached_beside
from blixard.state.replication.last_copies import disks_at_risk_reason
from blixard.state.replication.old_disk_contents import ROOT, disk_pools
from blixard.state.replication.recovery_points import recorded_points
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.verification import corrupt_disks


class ReturnPlan(NamedTuple):
    """The command, and the summary for the caller."""

    body: ReturnToOldDisk
    summary: VmRecovery


def require_old_disk(state: ClusterState, vm: VmRecord, key: str) -> OldDiskRecord:
    """Return an old disk of the VM, or raise NOT_FOUND."""
    old_disk = state.old_disks.get(key)
    if old_disk is None or old_disk.vm != vm.uuid:
        raise BlixardError(
            Code.NOT_FOUND,
            f"VM {vm.name} has no old disk {key}",
            field="old_disk",
            reason=Reason.OLD_DISK_NOT_FOUND,
        )
    return old_disk


def plan_return(
    state: ClusterState,
    vm: VmRecord,
    key: str,
    *,
    host_is_off: bool,
    force: bool = False,
    starts: bool | None = None,
    disk_loss: str = "",
    tenant: str = "",
) -> ReturnPlan:
    """Plan the return to old disk `key`. Unless the host is off, the caller ends the guest.

    :param starts: whether to start the guest; None derives this from `state`. A caller that has
        stopped the guest passes the value of its earlier plan.
    :param disk_loss: the loss that the VM's node has reported, which the state may not show.
    :param tenant: the tenant that gets the data; '' for the old disk's tenant.
    :raises BlixardError: if the return is impossible, or needs `force`.
    """
    old_disk = require_old_disk(state, vm, key)
    if (tenant or old_disk.owner) != vm.owner:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} belongs to tenant {vm.owner}, and old disk {key} belongs to "
            f"{old_disk.owner}: --tenant {vm.owner} gives the old disk's data to {vm.owner}",
            field="tenant",
        )
    pools = disk_pools(state, old_disk)
    if reason := (
        return_blocker(state, vm, old_disk, host_is_off=host_is_off)
        or access_blocker(state, pools.values(), old_disk.node)
    ):
        if advice := return_after_cancellation(state, vm, key):
            message = f"the disks of VM {vm.name} are still being copied. {advice}"
            raise BlixardError(
                Code.FAILED_PRECONDITION, message, field="old_disk", reason=Reason.LIVE_COPY
            )
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="old_disk")
    if starts is None:
        starts = vm.power is not Power.STOPPED and not has_shut_itself_down(state, vm)
    after = transfer(state, vm, old_disk, Power.RUNNING if starts else Power.STOPPED)
    new = after.vms[vm.uuid]
    objections = [
        *failover_objections(state, vm, new),
        *(
            Objection(risk, "old_disk", is_hard=False)
            for risk in _data_risks(state, vm, old_disk, disk_loss)
        ),
    ]
    if hard := [objection.reason for objection in objections if objection.is_hard]:
        raise BlixardError(Code.FAILED_PRECONDITION, "; ".join(hard), field="old_disk")
    if objections and not force:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "; ".join(objection.reason for objection in objections) + "; force overrides that",
            field="old_disk",
            reason=Reason.FORCE_REQUIRED,
        )
    body = ReturnToOldDisk(
        uuid=vm.uuid,
        expect_revision=vm.revision,
        old_disk=key,
        starts=starts,
        host_is_off=host_is_off,
        forced=bool(objections),
    )
    former = {
        disk.volume: attach_blocker(after, new, uuid, disk.volume)
        for uuid, disk in detached_beside(old_disk).items()
    }
    notes = (
        *filter(None, [disk_loss]),
        *_disk_notes(vm, old_disk, pools, former),
        *relocation_notes(state, vm, new),
        *(f"overridden: {objection.reason}" for objection in objections),
    )
    return ReturnPlan(body, replace(failover_summary(new), notes=notes))


def _data_risks(
    state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord, disk_loss: str
) -> Iterator[str]:
    if old_disk.is_damaged:
        yield f"old disk {old_disk.id} was damaged when the VM left it"
    if vm.spec.tpm and not old_disk.origin:
        yield f"an earlier version kept old disk {old_disk.id} without the state of the TPM"
    attached = {disk.volume for disk in vm.spec.disks}.intersection(old_disk.volumes.values())
    for volume in sorted(attached - disk_pools(state, old_disk).keys()):
        yield f"old disk {old_disk.id} has lost volume {volume}"
    if risk := disk_loss or disks_at_risk_reason(state, vm):
        for replica in newest_replicas(state, vm):
            if replica.taken_at_ms > old_disk.data_at_ms:
                yield (
                    f"the VM would lack the writes of the newer replica on {replica.node}, which "
                    f"may be the only copy of its data ({risk})"
                )


def _disk_notes(
    vm: VmRecord, old_disk: OldDiskRecord, pools: dict[str, str], former: dict[str, str]
) -> Iterator[str]:
    """`former` has the `attach_blocker` of each volume that was detached beside the old disk."""
    attached = {disk.volume for disk in vm.spec.disks}
    if old_disk.owner != vm.owner:
        yield (
            f"old disk {old_disk.id} belongs to the VM's former tenant {old_disk.owner}: the "
            f"return gives its data to tenant {vm.owner}"
        )
    if vm.live_copy:
        yield "the live copy ends, and the guest's writes since its start are lost"
    if rollback := _intact_disks_note(vm, pools):
        yield rollback
    if old_disk.origin and old_disk.origin.image:
        yield f"after the return, the VM is based on {old_disk.origin.image.key or 'no image'}"
        yield (
            f"the VM keeps its current settings, including the firmware {vm.spec.firmware}: if "
            "they have changed since, change them back with 'blixard vm update' before the return"
        )
        if vm.has_copy:
            yield "the VM cannot fail over until its disks have been replicated again"
    if attached and keeps_volumes(vm, old_disk):
        yield "the return replaces only the root disk: the volumes keep their current data"
    for name, blocker in sorted(former.items()):
        result = f"{blocker}: the VM returns without it"
        if not blocker:
            result = "is attached again, with its current data"
        yield f"volume {name}, which the VM had with old disk {old_disk.id}, {result}"
    leaving = attached - pools.keys() - {name for name in former if not former[name]}
    for name in () if keeps_volumes(vm, old_disk) else sorted(leaving):
        yield f"volume {name} is not in the old disk: the volume is detached and stays on {vm.node}"
    for name in sorted(pools.keys() - attached - {ROOT}):
        yield f"volume {name} is no longer attached: its old file stays in old disk {old_disk.id}"
    if vm.kept_snapshots:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        yield f"a return does not include snapshots: the VM loses {names}"


def _intact_disks_note(vm: VmRecord, pools: dict[str, str]) -> str:
    """Name the intact disks that a return replaces along with the lost or damaged disks."""
    damaged = {damage.volume for damage in known_damage(vm)}
    intact = [
        f"the intact volume {name}" if name else "the intact root disk"
        for name in (ROOT, *(disk.volume for disk in vm.spec.disks))
        if damaged and name in pools and name not in damaged
    ]
    return f"the return also rolls back {' and '.join(intact)}" if intact else ""


def return_after_cancellation(state: ClusterState, vm: VmRecord, key: str = "") -> str:
    """Return a sentence on the way to an old disk, if only a live copy is in the way; else ''.

    :param key: the old disk's ID; '' for the best copy on the nodes.
    """
    # The cancellation of any other copy deletes the VM.
    if not (vm.live_copy and (vm.live_copy.is_takeover or vm.live_copy.replaced)):
        return ""
    best = best_point(recorded_points(state, vm, state.clock_ms))
    old_disk = state.old_disks.get(key or (best.id if best else ""))
    host_is_off = bool(unreachable_reason(state, vm.node))
    if old_disk is None or not return_blocker(state, vm, old_disk, host_is_off=host_is_off):
        return ""
    if return_blocker(state, replace(vm, live_copy=UNSET), old_disk, host_is_off=host_is_off):
        return ""
    return (
        f"To return to the old disk on {old_disk.node}, first end the copy with vm cancel-copy, "
        f"which discards the guest's new writes, and then use vm recover --old-disk {old_disk.id}"
    )


def return_advice(
    state: ClusterState, vm: VmRecord, disk_loss: str = "", *, as_last_resort: bool = False
) -> str:
    """Return the advice to use an old disk, if that is the best copy on the nodes; otherwise ''.

    :param disk_loss: the loss that the VM's node has reported, which the state may not show.
    :param as_last_resort: also advise a return that rolls back disks which a restore would keep.
    """
    host_is_off = bool(unreachable_reason(state, vm.node))
    has_failed_promotion = vm.recovering and vm.report.state is VmState.FAILED
    needs_copy = disk_loss or host_is_off or known_damage(vm) or has_failed_promotion
    if not needs_copy:
        return ""
    points = recorded_points(state, vm, state.clock_ms)
    best = best_point(point for point in points if point.kind is not PointKind.DISKS)
    if best is None or best.kind is not PointKind.OLD_DISK:
        return ""
    if (origin := state.old_disks[best.id].origin) and origin.storage_replaced:
        return ""  # The files have probably left with the former drive.
    if any(_data_risks(state, vm, state.old_disks[best.id], disk_loss)):
        return ""
    pools = disk_pools(state, state.old_disks[best.id])
    if not host_is_off and any(damage.volume not in pools for damage in known_damage(vm)):
        return ""
    rollback = "" if host_is_off else _intact_disks_note(vm, pools)
    # A failover would roll back all disks too. After the promotion of a corrupt replica, the old
    # disk has writes that even the intact disks lack.
    if rollback and not (as_last_resort or vm.has_copy or corrupt_disks(vm)):
        return ""
    if disk_loss and vm.spec.disks and not known_damage(vm):
        rollback = "the return also rolls back any disks that are intact"
    try:
        body, _ = plan_return(state, vm, best.id, host_is_off=host_is_off, force=True)
    except BlixardError:
        return ""
    command = advise(
        f"vm recover {vm.name} --old-disk {best.id}",
        Confirmation.HOST_IS_OFF if host_is_off else None,
        Confirmation.OVERRIDE if body.forced else None,
    )
    target = describe_point(best) + (f" ({rollback})" if rollback else "")
    return (
        f"run {command} to return to "
        f"{target}, unless 'blixard vm recovery-points {vm.name}' shows a better backup"
    )
