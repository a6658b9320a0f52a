"""Decides how ``cluster recovery restore-vms`` brings one VM back. Pure.

The inputs are the API's views, so an interrupted run needs no record of its progress. Only a disk
that its node has reported as lost is replaced.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from blixard.model.pool import Pool
from blixard.model.recovery_point import PointKind, RecoveryPoint
from blixard.model.requests import ListRecoveryPointsReply
from blixard.model.vm import Power, Vm, VmSpec, VmState
from blixard.model.volume import Volume


class Site(NamedTuple):
    """What holds for all VMs of one run. `recorded` has the UUIDs of the VMs in the state.

    `is_limited` is true for a run that covers only some nodes, and so cannot give up a pool.
    """

    members: Collection[str] = ()
    awaited_nodes: Collection[str] = ()
    recorded: Collection[str] = ()
    hosts_are_off: bool = False
    deleted_vms: Collection[str] = ()
    is_limited: bool = False


class DiskSteps(NamedTuple):
    """How lost disks are restored from a backup: first single volumes, and then the VM."""

    volumes: tuple[str, ...]
    replaces_vm: bool
    keeps_volumes: bool


def is_on(vm: Vm) -> bool:
    """Return whether the VM needs no start."""
    return vm.status.state in {VmState.RUNNING, VmState.PAUSED, VmState.MIGRATING}


def needs_new_stop_request(vm: Vm) -> bool:
    """Return whether the node has given up on a VM that is meant to be off.

    A node gives up if, for example, the base image is lost. It tries again only at a new request.
    """
    return vm.status.state is VmState.FAILED and vm.power is Power.STOPPED


def needs_failover(site: Site, vm: Vm) -> bool:
    """Return whether the VM's host is gone. Raises unless the operator has confirmed that."""
    if vm.node not in site.members and not site.hosts_are_off:
        raise _error(f"node {vm.node} has not joined: join it, or use --hosts-are-off")
    return vm.node not in site.members


def require_all_copies_known(site: Site, name: str) -> None:
    """Refuse to restore or start a VM that may have moved to a host which is still awaited."""
    if site.awaited_nodes and not site.hosts_are_off:
        node = min(site.awaited_nodes)
        option = f"--lost-node {node}" if site.is_limited else "--hosts-are-off"
        raise _error(
            f"node {node} has not returned, and may run VM {name} or have its "
            f"newest disks: join that node, or use {option}"
        )


def deletion_commands(spec: VmSpec) -> str:
    """Return the quoted commands that delete a VM, but neither its volumes nor its backups."""
    unprotect = f"'blixard vm update {spec.name} --no-deletion-protection' and "
    return f"{unprotect if spec.deletion_protection else ''}'blixard vm delete {spec.name}'"


def deleted_vm_advice(spec: VmSpec) -> str:
    """Return the choices for a VM in `RecoveryPlan.deleted_vms`."""
    return (
        f"VM {spec.name} seems to have been deleted after the state backup. If so, run "
        f"{deletion_commands(spec)}. To restore the VM from a backup instead, run "
        f"'blixard cluster recovery restore-vms --add {spec.name}'"
    )


def require_not_deleted(site: Site, vm: Vm) -> None:
    """Refuse to revive a deleted VM, whose guest could compete with its replacement."""
    if vm.uuid in site.deleted_vms and vm.status.root_disk_lost:
        raise _error(deleted_vm_advice(vm.spec))


def obstacle(site: Site, vm: Vm, volumes: Iterable[Volume], pools: Iterable[Pool]) -> str:
    """Return why the VM's node has not looked for the disks yet, or ''."""
    used = {vm.spec.pool, *(volume.pool for volume in volumes)}
    for pool in pools:
        name = pool.spec.name
        problem = next((node.problem for node in pool.nodes if node.node == vm.node), "")
        if name in used and problem:
            remedy = "" if site.is_limited else f". If the pool is lost, use --lost-pool {name}"
            return f"pool {name} is not available on node {vm.node}: {problem}{remedy}"
    return vm.status.message if vm.status.unexamined else ""


def check_points(site: Site, name: str, found: ListRecoveryPointsReply, *, needs_all: bool) -> None:
    """Refuse a VM whose name has passed to a newer VM, and an incomplete list if `needs_all`."""
    if uuid := found.successor_uuid:
        option = "" if uuid in site.recorded else f" with --add {name}"
        raise _error(
            f"VM {name} was deleted or renamed after the state backup, and VM {uuid} took its "
            f"name. If it was renamed, run 'blixard vm rename {name} NEW_NAME'. Only if it was "
            f"deleted, run 'blixard vm delete {name}', which removes a surviving disk but no "
            f"backup. Then run the recovery again{option}"
        )
    if needs_all and found.slow_stores:
        raise _error(f"{found.slow_stores[0]} did not answer, and may have a newer backup")


def best_point(name: str, found: ListRecoveryPointsReply, *, backups_only: bool) -> RecoveryPoint:
    """Return the recovery point for a lost disk. Raises if there is none, or a better copy."""
    if found.survivor:
        raise _error(found.survivor)
    # The state may list old disks that were lost with their hosts, and nothing examines them.
    kinds = {PointKind.BACKUP, PointKind.OFFSITE_BACKUP}
    if not backups_only:
        kinds.add(PointKind.REPLICA)
    for point in found.points:
        if point.is_usable and point.kind in kinds:
            return point
    raise _error(f"no good backup was found: see 'blixard vm recovery-points {name}'")


def disk_steps(vm: Vm) -> DiskSteps | None:
    """Return the steps that replace the lost disks and spare the others; None without a loss."""
    status = vm.status
    if not (status.root_disk_lost or status.lost_volumes):
        return None
    return restore_steps(vm.spec, status.root_disk_lost, status.lost_volumes)


def restore_steps(spec: VmSpec, is_root_lost: bool, lost_volumes: tuple[str, ...]) -> DiskSteps:
    """Return the steps for the given losses. ``blixard status`` advises the same steps."""
    has_survivors = not is_root_lost or len(lost_volumes) < len(spec.disks)
    return DiskSteps(lost_volumes if has_survivors else (), is_root_lost, has_survivors)


def needs_base_image(vm: Vm, pools: Iterable[Pool]) -> bool:
    """Return whether the root disk is an overlay on an image that no live copy brings back."""
    is_overlay = all(p.spec.capabilities.files for p in pools if p.spec.name == vm.spec.pool)
    return bool(vm.image) and is_overlay and not vm.status.live_copy


def is_image_lost(site: Site, key: str, images: Iterable[Image]) -> bool:
    """Return whether no member has an intact replica of an image."""
    return not any(
        set(site.members).intersection(image.holders).difference(image.damaged_on)
        for image in images
        if f"{image.name}:{image.version}" == key
    )


def _error(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message)
