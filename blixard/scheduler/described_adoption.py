"""Plans how unrecorded disks get the records from their descriptions. Pure.

A description from another cluster has no valid signature. The plan therefore treats its spec like
the spec in a request, and takes few other fields.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.machine_layout import MachineLayout
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.firmware_state import FirmwareStateRecord
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.syntax import validate
from blixard.model.tenant import stored
from blixard.model.vm import DiskSpec, SnapshotState, VmSpec
from blixard.model.volume import MIB, VolumeRecord
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.inheritance import with_policy_of_copy
from blixard.scheduler.vm.machine_layout import restored_layout
from blixard.scheduler.vm.undelete import missing_networks, plan_undelete
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import source_nodes_of
from blixard.state.pools.disks import is_shared, new_location
from blixard.state.recovery.volume_records import substitute_name
from blixard.state.vm.lost_disks import is_volume_lost, lost_disks


class FoundDisk(NamedTuple):
    """A disk without a record."""

    pool: str
    uuid: str
    size_bytes: int
    image_sha256: str

    @property
    def size_mib(self) -> int:
        """The size, rounded up."""
        return -(-self.size_bytes // MIB)


class Adoption(NamedTuple):
    """The facts about a root disk. The `uuid` of each disk is the UUID that the disk will have.

    :param vm: the described record, or None.
    :param volumes: the volumes that were found, by their former name, with any described record.
    :param images: the images in the node's store or in the pool, by SHA-256. The records have no
        name, and list the node only if its store has the image.
    :param user_data: None if this cluster cannot decrypt the VM's user-data.
    :param settings: the spec's `given` fields, the tenant and the rest of what the caller wants.
    """

    node: str
    disk: FoundDisk
    vm: VmRecord | None
    volumes: Mapping[str, tuple[FoundDisk, VolumeRecord | None]]
    images: Mapping[str, ImageRecord]
    user_data: str | None
    new_name: str
    without_nics: bool
    settings: DesiredVm


class AdoptionPlan(NamedTuple):
    """The images to record first, the command, and what does not come back."""

    images: tuple[c.PutImage, ...]
    body: c.CreateVm | c.CreateVolume
    warnings: tuple[str, ...] = ()


def plan_replacement(
    state: ClusterState, node: str, pool: str, uuid: str, name: str, *, is_volume: bool
) -> ReplaceLostDisk | None:
    """Plan that a disk which `node` has found replaces the lost disk of `name`, if there is one."""
    holder = UNSET if is_shared(state, pool) else node
    if not is_volume:
        vm = state.vm(name)
        is_lost = vm is not None and vm.uuid == uuid and "" in lost_disks(vm)
        return ReplaceLostDisk(uuid=uuid, pool=pool, node=holder) if is_lost else None
    if (old := state.volumes.get(name)) and is_volume_lost(old, state.vm_by_volume(name)):
        return ReplaceLostDisk(uuid=old.uuid, volume=name, new_uuid=uuid, pool=pool, node=holder)
    return None


def plan_volume(
    state: ClusterState,
    node: str,
    disk: FoundDisk,
    former: VolumeRecord | None,
    *,
    new_name: str,
    tenant: str,
) -> AdoptionPlan:
    """Plan a detached volume. An empty `tenant` keeps the former tenant."""
    volume = _volume(state, node, disk, former, new_name=new_name, tenant=tenant)
    return AdoptionPlan((), c.CreateVolume(volume=volume))


def plan_vm_adoption(state: ClusterState, adoption: Adoption) -> AdoptionPlan:
    """Plan a stopped VM with its volumes and snapshots.

    :raises BlixardError: if the cluster cannot take the VM.
    """
    settings = adoption.settings
    if adoption.vm is not None and settings.tenant:
        adoption = adoption._replace(vm=replace(adoption.vm, tenant=stored(settings.tenant)))
    disk, former = adoption.disk, adoption.vm
    name = adoption.new_name or free_name(former.name if former else "", disk.uuid, state.vm_names)
    validate.vm_name(name, "new_name")
    if state.vm(name) is not None:
        message = f"VM {name} already exists: choose another name"
        raise BlixardError(Code.ALREADY_EXISTS, message, field="new_name")
    tenant = former.owner if former else settings.tenant
    state, new_images, keys = _with_images(state, adoption, name)
    if disk.image_sha256 not in {EMPTY_BASE_SHA256, *keys}:
        message = f"the disk needs the image sha256:{disk.image_sha256}: import or adopt that first"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    volumes = {
        old_name: _volume(state, adoption.node, found, record, tenant=settings.tenant)
        for old_name, (found, record) in adoption.volumes.items()
    }
    spec, given = VmSpec(name=name), frozenset({"image", "pool", "disk_mib"})
    layout: MachineLayout | None = None
    warnings = ["the disk has no description: check the VM's memory, firmware and networks"]
    if former is not None:
        spec, warnings = _described_spec(state, adoption, former, name, keys)
        given = frozenset(validate.SPEC) - {"name"}
    disks = tuple(each for each in former.spec.disks if each.volume in volumes) if former else ()
    others = (DiskSpec(volume=key) for key in sorted(volumes.keys() - {d.volume for d in disks}))
    attached = tuple(_attached(each, volumes[each.volume]) for each in (*disks, *others))
    spec = replace(spec, **{field: getattr(settings.spec, field) for field in settings.given})
    spec, given = replace(spec, disks=attached), given | settings.given | {"disks"}
    if former is not None and former.layout and len(attached) == len(disks):
        saved = replace(former.spec, disks=disks, nics=former.spec.nics[: len(spec.nics)])
        layout = restored_layout(former.layout, saved, spec, None)
    image = keys.get(disk.image_sha256, "")
    spec = replace(spec, image=image, pool=disk.pool, disk_mib=disk.size_mib)
    validate.stored_vm_spec(spec, given - {"image"})
    desired = replace(
        settings,
        spec=spec,
        given=given,
        on_node=adoption.node,
        tenant=tenant,
        has_saved_spec=True,
        layout=layout,
    )
    planned = plan_vm(state, desired)
    assert isinstance(planned.body, c.CreateVm)
    vm = _with_history(state, replace(planned.body.vm, uuid=disk.uuid), former)
    vm = replace(vm, tenant=stored(tenant)) if tenant else vm
    if former is not None and (lost := _names(former.kept_snapshots) - _names(vm.kept_snapshots)):
        warnings.append(f"the snapshots {', '.join(sorted(lost))} do not come back")
    body = replace(planned.body, vm=vm, volumes=tuple(volumes.values()))
    return AdoptionPlan(new_images, body, (*warnings, *planned.warnings))


def _attached(disk: DiskSpec, volume: VolumeRecord) -> DiskSpec:
    return replace(disk, volume=volume.name, size_mib=volume.size_mib)


def free_name(name: str, uuid: str, taken: Mapping[str, object]) -> str:
    """Return the former name, with a suffix if that name is taken."""
    return name if name and name not in taken else substitute_name(name or "adopted", uuid, taken)


def _volume(
    state: ClusterState,
    node: str,
    disk: FoundDisk,
    former: VolumeRecord | None,
    *,
    new_name: str = "",
    tenant: str,
) -> VolumeRecord:
    name = new_name or free_name(former.name if former else "", disk.uuid, state.volumes)
    validate.volume_name(name, "new_name")
    if tenant := tenant or (former.owner if former else ""):
        validate.tenant(tenant)
    return VolumeRecord(
        name=name,
        uuid=disk.uuid,
        node=node,
        size_mib=disk.size_mib,
        tenant=stored(tenant) if tenant else UNSET,
        pool=disk.pool or UNSET,
        file_location=new_location(state, disk.pool),
        deletion_protection=(former and former.deletion_protection) or UNSET,
    )


def _with_images(
    state: ClusterState, adoption: Adoption, vm_name: str
) -> tuple[ClusterState, tuple[c.PutImage, ...], dict[str, str]]:
    """Return a state in which the node has the images, their new records, and their keys."""
    former, commands, keys = adoption.vm, [], {}
    wanted = {adoption.disk.image_sha256: ""} | {
        sha256: key for key, sha256 in (former.images if former else ())
    }
    for sha256, key in wanted.items():
        image, found = state.images.get(key), adoption.images.get(sha256)
        if image is None or image.sha256 != sha256:
            image = state.image_by_content(sha256)
        if image is None and found is not None:
            is_free = key and key not in state.images
            name, _, version = (key if is_free else f"{vm_name}:vm-{sha256[:12]}").partition(":")
            validate.image_name(name, "image")
            validate.image_version(version, "image")
            tenant = former.tenant if former else UNSET
            image = replace(found, name=name, version=version, tenant=tenant)
            commands.append(c.PutImage(image=image))
        if image is not None and found is not None:  # The VM's worker loads the pool's copy.
            available = replace(image, holders=(adoption.node,), damaged=UNSET)
            state = replace(state, images=state.images.insert(image.key, available))
        if image is not None and source_nodes_of(state, sha256):
            keys[sha256] = image.key
    return state, tuple(commands), keys


def _described_spec(
    state: ClusterState, adoption: Adoption, former: VmRecord, name: str, keys: Mapping[str, str]
) -> tuple[VmSpec, list[str]]:
    """Return the spec without its volumes, adapted to what the cluster has now."""
    validate.tenant(former.owner)
    spec = replace(former.spec, name=name, disks=(), user_data=adoption.user_data or "")
    validate.stored_vm_spec(spec, frozenset({"nics", "security_groups", "labels"}))
    if name != former.name:
        spec = with_policy_of_copy(spec)
    vm = replace(former, name=name, uuid=adoption.disk.uuid, node=adoption.node, spec=spec)
    missing = missing_networks(state, vm) + [
        f"security group {group} does not exist"
        for group in spec.security_groups
        if group not in state.security_groups or state.security_groups[group].tenant != vm.owner
    ]
    if missing and not adoption.without_nics:
        message = f"{missing[0]}: create it first, or adopt the VM without network interfaces"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="without_nics")
    deleted = DeletedVmRecord(vm=replace(vm, deleting=False))
    settings, nic_warnings = plan_undelete(
        state, deleted, new_name=name, without_nics=adoption.without_nics
    )
    spec = replace(
        spec,
        nics=settings.nics,
        network_config=settings.network_config,
        security_groups=settings.security_groups,
        cdrom=keys.get(former.cdrom_sha256 or "", ""),
        drivers=keys.get(former.drivers_sha256 or "", ""),
    )
    warnings = [
        *nic_warnings,
        *(
            f"volume {disk.volume} is not attached, because it is not among the unused data"
            for disk in former.spec.disks
            if disk.volume not in adoption.volumes
        ),
        *(
            f"the missing image {getattr(former.spec, drive)} is ejected"
            for drive in ("cdrom", "drivers")
            if getattr(former.spec, drive) and not getattr(spec, drive)
        ),
    ]
    if adoption.user_data is None:
        warnings.append("the user-data is dropped, because it is encrypted with another key")
    return spec, warnings


def _with_history(state: ClusterState, vm: VmRecord, former: VmRecord | None) -> VmRecord:
    """Return the record of a VM whose disks exist and have been used."""
    # The VM's last counters are unknown, and must not repeat: the pool prefers the firmware state
    # with the highest epoch, and a domain or a snapshot can hold a revision or a power generation.
    minutes = state.clock_ms // 60_000
    vm = replace(
        vm, root_disk_created=True, epoch=minutes, config_revision=minutes, power_generation=minutes
    )
    if former is None:
        return vm
    snapshots = _usable_snapshots(state, vm, former)
    scopes = {each.name: former.snapshot_scope(each.name) for each in snapshots}
    created = former.firmware_state.created if former.firmware_state else ()
    return replace(
        vm,
        epoch=max(minutes, former.permit_epoch + 1),
        config_revision=max(minutes, former.config_revision + 1),
        snapshots=snapshots or UNSET,
        snapshot_scopes=scopes if snapshots and former.snapshot_scopes else UNSET,
        firmware_state=FirmwareStateRecord(created=created) if created else UNSET,
    )


def _usable_snapshots(
    state: ClusterState, vm: VmRecord, former: VmRecord
) -> tuple[SnapshotRecord, ...]:
    """A snapshot's metadata names the VM's UUID, its volumes and the images in its drives."""
    volumes = [[disk.volume for disk in each.spec.disks] for each in (vm, former)]
    if vm.uuid != former.uuid or volumes[0] != volumes[1]:
        return ()

    def has_discs(snapshot: SnapshotRecord) -> bool:
        discs = set(replace(vm, snapshots=(snapshot,)).images)
        return all(key in state.images and state.images[key].sha256 == sha for key, sha in discs)

    ready = tuple(each for each in former.kept_snapshots if each.state is SnapshotState.READY)
    return tuple(filter(has_discs, ready))


def _names(snapshots: tuple[SnapshotRecord, ...]) -> set[str]:
    return {snapshot.name for snapshot in snapshots}
