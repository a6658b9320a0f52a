"""Explains lost disks and unavailable images, and finds lost volumes. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.recovery_point import PointKind, best_point
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.backup.restore_advice import lost_disks_advice
from blixard.scheduler.replication.old_disk_return import return_advice
from blixard.services.problems import vm_remedies
from blixard.services.problems.facts import Facts
from blixard.services.problems.strays import survivor_advice
from blixard.services.problems.text import join_names
from blixard.state.catch_up_status import seems_deleted
from blixard.state.liveness import unreachable_since
from blixard.state.replication.old_disk_contents import disk_pools
from blixard.state.replication.recovery_points import recorded_points
from blixard.state.vm.excluded_volumes import is_outside_replicas
from blixard.state.vm.lost_disks import lost_disks


def lost_volumes(facts: Facts) -> Iterator[Problem]:
    """Report the lost volumes that no VM's problem covers."""
    for name, volume in facts.state.volumes.items():
        if not volume.report.lost or volume.deleting:
            continue
        vm = facts.state.vm_by_volume(name)
        if vm is not None and name in lost_disks(vm):
            continue
        remedy = (
            "put the file back, or restore a disk of a backup under the volume's name. If the "
            f"data is not needed, run 'blixard volume delete {name}'"
        )
        if vm is not None:
            remedy = (
                f"if VM {vm.name} is running, copy the data out of the guest before it stops. "
                "After a state restore, an undescribed file may exist under another UUID: see "
                "docs/operations/disaster-recovery.md"
            )
        yield Problem(
            kind=ProblemKind.VOLUME_LOST,
            subject=f"volume/{name}",
            severity=Severity.CRITICAL,
            summary=f"volume {name} is lost",
            detail=volume.report.message,
            remedy=remedy,
            node=volume.node,
            tenant=volume.owner,
        )


def loss_remedy(facts: Facts, vm: VmRecord) -> str:
    """Return how to replace a VM's lost disks. A restore spares the disks that have survived."""
    if unreachable_since(facts.state, vm.node):
        return vm_remedies.for_lost_host(facts, vm)
    if advice := survivor_advice(facts, vm):
        return facts.privileged(advice)
    if "" in lost_disks(vm) and seems_deleted(facts.state, vm):
        return facts.privileged(
            "the VM seems to have been deleted after the state backup: see "
            "'blixard cluster recovery status'"
        )
    lost = lost_disks(vm)
    if lost and vm.has_copy and all(is_outside_replicas(facts.state, vm, name) for name in lost):
        remedy = f"replicas leave the lost data out: {lost_disks_advice(facts.state, vm)}"
        return _with_blank_disk(vm, remedy)
    best = best_point(recorded_points(facts.state, vm, facts.now_ms))
    if best is not None and best.kind is PointKind.REPLICA:
        return vm_remedies.for_damaged_disk(facts, vm)
    if advice := return_advice(facts.state, vm):
        if not vm.has_copy:
            advice += f". Alternatively, {lost_disks_advice(facts.state, vm)}"
        return facts.privileged(advice)
    if vm.has_copy:
        return vm_remedies.for_damaged_disk(facts, vm)
    remedy = lost_disks_advice(facts.state, vm)
    if last_resort := vm_remedies.last_resort(facts, vm):
        return remedy + last_resort
    if best is not None and _has_lost_disks(facts, vm, best.id):
        return (
            f"old disk {best.id} may be the newest copy: see "
            f"'blixard vm recovery-points {vm.name}'. Otherwise, {remedy}"
        )
    return _with_blank_disk(vm, remedy)


def _with_blank_disk(vm: VmRecord, remedy: str) -> str:
    """Add the last resort, unless it is the only remedy because backups leave the volumes out."""
    if {disk.volume for disk in vm.spec.disks if not disk.is_backed_up} >= {*lost_disks(vm)}:
        return remedy
    option = "" if "" in lost_disks(vm) else " --volume"
    return f"{remedy}. Without any copy, vm recreate-disk{option} gives the VM a blank disk"


def _has_lost_disks(facts: Facts, vm: VmRecord, old_disk: str) -> bool:
    """Return whether an old disk has a copy of any disk that the VM has lost."""
    kept = disk_pools(facts.state, facts.state.old_disks[old_disk])
    return any(name in kept for name in lost_disks(vm))


def unavailable_images(facts: Facts, vm: VmRecord) -> list[str]:
    """Return the VM's base image and inserted discs that no reachable node has."""
    used = (
        (vm.image, vm.image_sha256),
        (vm.spec.cdrom, vm.cdrom_sha256),
        (vm.spec.drivers, vm.drivers_sha256),
    )
    return [
        key
        for key, sha256 in used
        if key and sha256 not in facts.available_images
        if facts.tenants is None or key in facts.state.images  # not another tenant's image
    ]


def image_remedy(facts: Facts, vm: VmRecord) -> str:
    """Return how to get the unavailable images of a VM back."""
    state, keys = facts.state, unavailable_images(facts, vm)
    nodes = {node for key in keys if key in state.images for node in state.images[key].sources}
    remedy = f"bring back {join_names(nodes)}, or " if nodes else ""
    remedy += "import the same file again"
    if vm.image not in keys:
        return f"{remedy}. If the guest does not need the disc, eject the disc"
    return (
        f"{remedy}. A backup contains its VM's image, so restoring a backup under another name "
        "also brings the image back"
    )
