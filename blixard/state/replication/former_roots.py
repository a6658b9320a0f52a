"""What a rebuild and the return to a former root disk have in common.

A *former root disk* is an old disk without volumes, which stay with the VM. See
docs/design/vms.md#rebuilding-a-vm.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import BaseImage, OldDiskRecord
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from blixard.state.vm.disk_damage import known_damage


def with_new_root(
    state: ClusterState, old: VmRecord, image: BaseImage, sha256: str
) -> ClusterState:
    """Give a VM another base image. `old` is its record before the run permit's epoch increased.

    The VM's old disks remember the former image, and its replicas become invalid.
    """
    vm = state.vms[old.uuid]
    vm = replace(
        vm,
        spec=replace(vm.spec, image=image.key),
        image=image.key,
        image_sha256=sha256,
        image_format=image.format,
        standbys=UNSET,
        root_epoch=vm.permit_epoch,
    )
    return vm_table.put(with_image_remembered(state, old), vm)


def with_image_remembered(state: ClusterState, old: VmRecord) -> ClusterState:
    """Name the image of `old` in the old disks that are based on that image."""
    table, former = state.old_disks, BaseImage(old.image, old.image_format)
    for disk in state.old_disks.values():
        origin = disk.origin if disk.vm == old.uuid else UNSET
        if origin and not origin.image and origin.image_sha256 == old.image_sha256:
            table = table.insert(disk.id, replace(disk, origin=replace(origin, image=former)))
    return replace(state, old_disks=table)


def with_root_only(before: ClusterState, after: ClusterState) -> ClusterState:
    """Mark the old disks that `after` has gained as former root disks."""
    table = after.old_disks
    for disk in after.old_disks.values():
        if disk.id not in before.old_disks and disk.origin:
            pools = {name: pool for name, pool in disk.origin.pools.items() if not name}
            origin = replace(disk.origin, pools=pools, is_root_only=True)
            table = table.insert(disk.id, replace(disk, origin=origin))
    return replace(after, old_disks=table)


def volumes_blocker(vm: VmRecord, old_disk: OldDiskRecord) -> str:
    """Return why a former root disk and the VM's volumes do not make a whole VM, or ''."""
    if not (old_disk.is_root_only and vm.spec.disks):
        return ""
    fact = f"old disk {old_disk.id} has only the root disk"
    if old_disk.node != vm.node:
        return f"{fact}, so VM {vm.name} and its volumes must be on node {old_disk.node}"
    if damaged := [damage.volume for damage in known_damage(vm) if damage.volume]:
        return f"{fact}, and volume {damaged[0]} is lost or damaged"
    return ""
