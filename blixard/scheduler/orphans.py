"""Plans the adoption of an orphaned disk in a shared pool. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.replicated import commands as c
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.volume import MIB, VolumeRecord
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import new_location
from blixard.state.pools.orphans import recorded_disks
from blixard.state.vm.lost_disks import is_volume_lost


class FoundDisk(Value, frozen=True):
    """An orphaned disk. `open_on` are the hosts that have the disk open."""

    pool: str
    uuid: str
    is_volume: bool
    size_bytes: int
    image_sha256: str
    open_on: tuple[str, ...]

    @property
    def size_mib(self) -> int:
        """The size, rounded up."""
        return -(-self.size_bytes // MIB)


def plan_adoption(state: ClusterState, disk: FoundDisk, desired: DesiredVm) -> c.Body:
    """Return the command that records the disk under the name in `desired`.

    :raises BlixardError: if the disk is in use, the name is taken, or the base image is missing.
    """
    name, recorded = desired.spec.name, recorded_disks(state).get(disk.uuid)
    if disk.open_on:
        message = f"the disk is open on {' and '.join(disk.open_on)}: shut that guest down first"
        raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOCKED)
    if recorded is not None and (recorded.name != name or recorded.of_deleted_vm):
        message = f"the disk is a copy of {recorded.description}, and can only take its place"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="spec.name")
    if not disk.is_volume:
        if recorded is not None:
            return ReplaceLostDisk(uuid=disk.uuid, pool=disk.pool)
        return _plan_new_vm(state, disk, desired)
    if (old := state.volumes.get(name)) and is_volume_lost(old, state.vm_by_volume(name)):
        return ReplaceLostDisk(uuid=old.uuid, volume=name, new_uuid=disk.uuid, pool=disk.pool)
    return c.CreateVolume(
        volume=VolumeRecord(
            name=name,
            uuid=disk.uuid,
            node=desired.preferred_node,
            size_mib=disk.size_mib,
            pool=disk.pool,
            file_location=new_location(state, disk.pool),
        )
    )


def _plan_new_vm(state: ClusterState, disk: FoundDisk, desired: DesiredVm) -> c.CreateVm:
    if state.vm(desired.spec.name) is not None:
        message = f"VM {desired.spec.name} already exists: choose another name"
        raise BlixardError(
            Code.ALREADY_EXISTS, message, field="spec.name", reason=Reason.NAME_IN_USE
        )
    image = "" if disk.image_sha256 == EMPTY_BASE_SHA256 else f"sha256:{disk.image_sha256}"
    if image and state.image_by_content(disk.image_sha256) is None:
        message = f"the disk is based on the image {image}: import that image first"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    spec = replace(desired.spec, image=image, pool=disk.pool, disk_mib=disk.size_mib)
    given = desired.given | {"image", "pool", "disk_mib"}
    body = plan_vm(state, replace(desired, spec=spec, given=given, has_saved_spec=True)).body
    assert isinstance(body, c.CreateVm)
    # The counters of the former VM are unknown, and must not repeat: the pool prefers the UEFI
    # variables with the highest epoch, and a host may still have a domain of some revision.
    minutes = state.clock_ms // 60_000
    vm = replace(
        body.vm, uuid=disk.uuid, root_disk_created=True, epoch=minutes, config_revision=minutes
    )
    return replace(body, vm=vm)
