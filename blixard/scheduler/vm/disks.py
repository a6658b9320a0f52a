"""Resolves a VM's volumes, CD-ROMs and images, and plans changes to volumes. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.image import ImageFormat
from blixard.model.pool import describe_pool, stored_pool_name
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.syntax import validate
from blixard.model.syntax.sizes import format_mib
from blixard.model.tenant import DEFAULT, SHARED
from blixard.model.vm import DiskSpec, VmSpec
from blixard.model.volume import DeletionProtection, VolumeRecord
from blixard.scheduler.vm import disk_options
from blixard.scheduler.vm.ha_checks import check_volume_move
from blixard.scheduler.vm.volume_moves import move_blocker, node_for_new_volume
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import source_nodes_of_record
from blixard.state.pools.disks import access_blocker, new_location
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.excluded_volumes import is_outside_replicas
from blixard.state.vm.volume_moves import pending_move
from blixard.state.vm.volumes import is_attachable_at_once


@dataclass(frozen=True)
class ResolvedMedia:
    """A spec with its disks and CD-ROMs resolved, the volumes to create, and the ISO hashes."""

    spec: VmSpec
    new_volumes: tuple[VolumeRecord, ...]
    cdrom_sha256: str
    drivers_sha256: str | UnsetType = UNSET


@dataclass(frozen=True)
class VolumePlan:
    """The command (None: nothing to do), the volume before and after, and the actions as text."""

    body: c.Body | None
    before: VolumeRecord | None = None
    after: VolumeRecord | None = None
    actions: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def resolve_media(
    state: ClusterState,
    spec: VmSpec,
    record: VmRecord | None,
    *,
    node: str,
    tenant: str,
    may_move_volumes: bool = False,
) -> ResolvedMedia:
    """Resolve the disks and CD-ROMs of a spec for a VM on `node`.

    :param record: the existing VM, or None for a new VM.
    :param tenant: the VM's tenant.
    :param may_move_volumes: accept a volume that must first be copied to `node`.
    :raises BlixardError: naming the disk or CD-ROM that the VM cannot have.
    """
    if record is not None:
        _check_replica_kept(state, record, spec)
    disks, created = [], []
    for position, disk in enumerate(spec.disks):
        field = f"spec.disks[{position}]"
        volume = state.volumes.get(disk.volume)
        pool = disk_options.requested_pool(state, spec, disk)
        has_pool = pool == (spec.pool if volume is None else volume.pool or "")
        if volume is None:
            if not disk.size_mib:
                raise BlixardError(
                    Code.NOT_FOUND,
                    f"there is no volume {disk.volume}: set size_mib to create it",
                    field=f"{field}.volume",
                )
            volume = _new_volume(state, disk.volume, disk.size_mib, node, pool)
            created.append(volume)
        else:
            attached_vm = state.vm_by_volume(disk.volume)
            if attached_vm is None:
                _check_not_lost(volume, f"{field}.volume")
            _check_free(volume, None if attached_vm is record else attached_vm, f"{field}.volume")
            _check_node(state, volume, node, f"{field}.volume", may_move=may_move_volumes)
        sized = _with_volume_size(disk, volume, f"{field}.size_mib")
        disks.append(_without_defaults(sized, has_pool=has_pool))
    if disks:
        spec = replace(spec, disks=tuple(disks))
        disk_options.check_pools(state, spec, node=node, tenant=tenant)
    spec, cdrom = _resolve_disc(state, spec, record, node, tenant, "cdrom")
    spec, drivers = _resolve_disc(state, spec, record, node, tenant, "drivers")
    return ResolvedMedia(spec, tuple(created), cdrom_sha256=cdrom, drivers_sha256=drivers or UNSET)


def _without_defaults(disk: DiskSpec, *, has_pool: bool) -> DiskSpec:
    """Return the disk without the options that change nothing, so that equal disks compare equal.

    :param has_pool: the volume is in the disk's pool even without that option.
    """
    return replace(
        disk,
        pool=UNSET if has_pool else disk.pool,
        backup=UNSET if disk.is_backed_up else False,
        replicate=UNSET if disk.is_replicated else False,
        limit_mib_per_second=disk.limit_mib_per_second or UNSET,
        limit_iops=disk.limit_iops or UNSET,
    )


def volume_actions(state: ClusterState, media: ResolvedMedia) -> Iterator[str]:
    """Yield the action for each volume that a VM's plan creates, grows or moves."""
    for disk in media.spec.disks:
        if (volume := state.volumes.get(disk.volume)) is None:
            yield f"create volume {disk.volume}, empty, with {format_mib(disk.size_mib)}"
        elif disk.size_mib > volume.size_mib:
            yield growth_action(f"volume {volume.name}", volume.size_mib, disk.size_mib)
        if disk.pool:
            verb = "put" if volume is None else "move"
            yield f"{verb} volume {disk.volume} into {describe_pool(stored_pool_name(disk.pool))}"


def growth_action(disk: str, old_mib: int, new_mib: int) -> str:
    """Return the action for a disk that grows."""
    return f"grow {disk} from {format_mib(old_mib)} to {format_mib(new_mib)} (it cannot shrink)"


def _new_volume(
    state: ClusterState, name: str, size_mib: int, node: str, pool: str
) -> VolumeRecord:
    """Return the record of a volume to create. The proposing node generates its UUID."""
    return VolumeRecord(
        name=name,
        uuid="",
        node=node,
        size_mib=size_mib,
        pool=pool or UNSET,
        file_location=new_location(state, pool),
    )


def is_same_disc(record: VmRecord, reference: str, drive: str = "cdrom") -> bool:
    """Return whether `reference` names the image that is in a CD-ROM drive of the VM.

    `drive` is the name of the drive's field in the spec.
    """
    disc, content = _image_in_drive(record, drive)
    if not content or not reference:
        return not reference and not disc
    name, version, sha256 = validate.image_reference(reference, f"spec.{drive}")
    current_name, _, current_version = disc.partition(":")
    if sha256:
        return sha256 == content
    return name == current_name and version in {"", current_version}


def _image_in_drive(record: VmRecord, drive: str) -> tuple[str, str]:
    """Return the drive's image as ("name:version", hash), or ('', '') if the drive is empty."""
    return getattr(record.spec, drive), getattr(record, f"{drive}_sha256") or ""


def plan_volume(
    state: ClusterState,
    name: str,
    *,
    size_mib: int = 0,
    absent: bool = False,
    pool: str = "",
    protection: DeletionProtection | None = None,
    on_node: str = "",
) -> VolumePlan:
    """Plan the change that brings a volume to its desired state.

    :param on_node: the requested node; '' for no change, or for a new volume that follows its VM.
    :param pool: the requested storage pool; '' for no change.
    :raises BlixardError: if that is impossible; the error names the field.
    """
    volume = state.volumes.get(name)
    if absent:
        return _plan_volume_deletion(volume)
    protects = protection is DeletionProtection.ENABLED
    if on_node and on_node not in state.nodes:
        known = ", ".join(sorted(state.nodes))
        message = f"there is no node {on_node} (nodes: {known})"
        raise BlixardError(Code.NOT_FOUND, message, field="node")
    if volume is None:
        if not size_mib:
            raise invalid("size_mib", f"missing: required because volume {name} does not exist yet")
        pool = stored_pool_name(pool)
        if on_node and (reason := access_blocker(state, [pool], on_node)):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field="node")
        created = replace(
            _new_volume(state, name, size_mib, on_node or node_for_new_volume(state, pool), pool),
            deletion_protection=protects or UNSET,
            blank_in=UNSET if on_node else state.incarnation,
        )
        return VolumePlan(c.CreateVolume(volume=created), None, created, ("create",))
    _check_not_deleting(volume, "name")
    after = replace(volume, size_mib=size_mib or volume.size_mib)
    _check_growth(volume, after.size_mib, "size_mib")
    actions = [] if after == volume else ["grow"]
    body = c.ChangeVolume(name=name, expect_revision=volume.revision, size_mib=after.size_mib)
    if pool and stored_pool_name(pool) != (volume.pool or ""):
        pool = stored_pool_name(pool)
        check_volume_move(state, name, pool)
        after, body = replace(after, pool=pool or UNSET), replace(body, pool=pool)
        actions.append(f"move to {describe_pool(pool)}")
    if protection is not None and protects != bool(volume.deletion_protection):
        after = replace(after, deletion_protection=protects or UNSET)
        body = replace(body, deletion_protection=protects)
        actions.append("protect" if protects else "unprotect")
    plan = VolumePlan(body if actions else None, volume, after, tuple(actions))
    return _plan_node_change(state, plan, body, on_node) if on_node else plan


def _plan_node_change(
    state: ClusterState, plan: VolumePlan, body: c.ChangeVolume, node: str
) -> VolumePlan:
    """Add the move to `node` to the plan of an existing volume."""
    volume, after = plan.before, plan.after
    assert volume is not None
    assert after is not None
    move = pending_move(state, volume)
    if node == (move.target if move else volume.node) and not (move and move.error):
        return plan
    if (vm := state.vm_by_volume(volume.name)) is not None:
        warning = (
            f"volume {volume.name} stays on node {vm.node}, because it is attached to VM "
            f"{vm.name}: migrate the VM, or detach the volume"
        )
        return VolumePlan(plan.body, volume, after, plan.actions, (warning,))
    if body.pool is not UNSET:
        raise invalid("node", "cannot change together with the pool: change one after the other")
    if node != volume.node and (reason := move_blocker(state, volume, node)):
        message = f"volume {volume.name} cannot move to node {node}: {reason}"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="node")
    actions = (*plan.actions, f"move to node {node}")
    return VolumePlan(replace(body, node=node), volume, replace(after, node=node), actions)


def _plan_volume_deletion(volume: VolumeRecord | None) -> VolumePlan:
    if volume is None or volume.deleting:
        return VolumePlan(None)
    body = c.DeleteVolume(name=volume.name, expect_revision=volume.revision)
    return VolumePlan(body, before=volume, actions=("delete",))


def _check_replica_kept(state: ClusterState, record: VmRecord, spec: VmSpec) -> None:
    """Refuse to detach a damaged volume from a replicated VM, or to stop replicating it.

    The next replication would remove the volume from the replica, and the replica holds the only
    intact copy of that volume.
    """
    if not (spec.protect.copies and record.has_copy):
        return
    attached = {"", *(disk.volume for disk in spec.disks)}
    excluded = {disk.volume for disk in spec.disks if not disk.is_replicated}
    excluded -= {disk.volume for disk in record.spec.disks if not disk.is_replicated}
    for damage in known_damage(record):
        if is_outside_replicas(state, record, damage.volume):
            continue
        if damage.volume not in attached - excluded:
            change = "leaving it out" if damage.volume in excluded else "detaching it"
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"volume {damage.volume} is damaged, and {change} would delete its intact "
                f"replica: run blixard vm recover {record.name}, or discard the replica with "
                "--copies 0",
                field="spec.disks",
            )


def _check_node(
    state: ClusterState, volume: VolumeRecord, node: str, field: str, *, may_move: bool
) -> None:
    if is_attachable_at_once(state, volume, node):
        return
    if (reason := move_blocker(state, volume, node)) or not may_move:
        remedy = reason or f"run 'blixard volume move {volume.name} --node {node} --wait' first"
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"volume {volume.name} is on node {volume.node}, but the VM is on node {node}: "
            f"{remedy}",
            field=field,
        )


def _check_free(volume: VolumeRecord, attached_vm: VmRecord | None, field: str) -> None:
    _check_not_deleting(volume, field)
    if attached_vm is not None:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"volume {volume.name} is attached to VM {attached_vm.name}, or that guest has not "
            "released it yet: detach the volume first",
            field=field,
        )


def _check_not_lost(volume: VolumeRecord, field: str) -> None:
    if volume.report.lost:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"volume {volume.name} is lost, and would keep the VM from starting: 'blixard status' "
            "shows the remedy",
            field=field,
            reason=Reason.DISK_LOST,
        )


def _check_not_deleting(volume: VolumeRecord, field: str) -> None:
    if volume.deleting:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"volume {volume.name} is being deleted: wait until the deletion has finished",
            field=field,
            retry_after=1.0,
        )


def _check_growth(volume: VolumeRecord, size_mib: int, field: str) -> None:
    if size_mib < volume.size_mib:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{size_mib} MiB is smaller than volume {volume.name} ({volume.size_mib} MiB): a "
            "volume cannot shrink",
            field=field,
        )


def _with_volume_size(disk: DiskSpec, volume: VolumeRecord, field: str) -> DiskSpec:
    """Return the disk with the size that its volume will have."""
    if disk.size_mib:
        _check_growth(volume, disk.size_mib, field)
    return replace(disk, size_mib=disk.size_mib or volume.size_mib)


def _resolve_disc(
    state: ClusterState, spec: VmSpec, record: VmRecord | None, node: str, tenant: str, drive: str
) -> tuple[VmSpec, str]:
    """Resolve the image in a CD-ROM drive.

    Returns the spec with the image's name and version filled in, and the image's hash.
    """
    reference, field = getattr(spec, drive), f"spec.{drive}"
    if not reference:
        return spec, ""
    if record is not None and is_same_disc(record, reference, drive):
        disc, content = _image_in_drive(record, drive)
        return replace(spec, **{drive: disc}), content
    image = find_image(state, reference, field, tenant)
    if image.format is not ImageFormat.RAW:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {image.key} has format {image.format.value}: a CD-ROM requires a raw image "
            "(an ISO file)",
            field=field,
        )
    check_image_available(state, image, node, field)
    return replace(spec, **{drive: image.key}), image.sha256


def fetch_blocker(state: ClusterState, image: ImageRecord, node: str) -> str:
    """Return why a node cannot fetch an image, as part of a sentence; '' if the node can."""
    sources = {
        source
        for source in source_nodes_of_record(state, image)
        if source != node and source in state.nodes
    }
    if not sources:
        return "no other node can provide the image"
    if node in state.nodes and not state.nodes[node].shares_images:
        return "p2p.enable_image_sharing is false on that node"
    if not any(state.nodes[source].shares_images for source in sources):
        return f"p2p.enable_image_sharing is false on {', '.join(sorted(sources))}"
    return ""


def check_image_available(state: ClusterState, image: ImageRecord, node: str, field: str) -> None:
    """Check that a node has or can fetch an image.

    :raises BlixardError: FAILED_PRECONDITION.
    """
    # The first test is a fast path for the second.
    if node in image.sources or node in source_nodes_of_record(state, image):
        return
    if not (reason := fetch_blocker(state, image, node)):
        return
    if node in image.damaged_on:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {image.key} is damaged on node {node}: to replace it, import the same file "
            f"again as {image.key} (sha256 {image.sha256})",
            field=field,
        )
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"image {image.key} is not on node {node} and cannot be fetched, because {reason}: import "
        "the image on that node too",
        field=field,
    )


def check_image_unchanged(state: ClusterState, record: VmRecord, reference: str) -> None:
    """Check that the VM's image name still refers to the content that the VM was created from.

    In an old state, an image name may have been reassigned to other content while VMs still used
    the name.

    :raises BlixardError: FAILED_PRECONDITION if `reference` names the VM's image, and that name now
        refers to other content.
    """
    image = state.images.get(reference)
    if reference == record.image and image is not None and image.sha256 != record.image_sha256:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {reference} had different content when VM {record.name} was created (sha256 "
            f"{record.image_sha256}): delete the VM and create it again, or omit the image",
            field="spec.image",
        )


def find_image(state: ClusterState, reference: str, field: str, tenant: str) -> ImageRecord:
    """Resolve an image reference for a VM of `tenant` ('' if the tenant is not known yet).

    A reference without a version means the newest version among the tenant's own images and the
    shared images, or among those of the tenant that the reference names. An exact version is found
    in any tenant, because authorization and restores need that. See `check_image_tenant`.

    :raises BlixardError: NOT_FOUND.
    """
    name, version, sha256 = validate.image_reference(reference, field)
    named_tenant = validate.image_tenant(reference)
    owners = (named_tenant,) if named_tenant else (tenant, SHARED) if tenant else ()
    if sha256:
        records = state.images_by_content(sha256)
        resolved = min(records, key=lambda image: image.owner not in owners, default=None)
    elif version:
        resolved = state.images.get(f"{name}:{version}")
    else:
        resolved = state.newest_image(name, owners)
        if resolved is None and not named_tenant and (other := state.newest_image(name)):
            raise BlixardError(
                Code.NOT_FOUND,
                f"tenant {tenant} has no image {name}, and no shared image has that name: to use "
                f"the image of tenant {other.owner}, specify {other.owner}/{other.key}",
                field=field,
            )
    if resolved is None or named_tenant not in {"", resolved.owner}:
        known = ", ".join(image.key for image in state.images_sorted()[:5]) or "none yet"
        raise BlixardError(
            Code.NOT_FOUND, f"there is no image {reference} (images: {known})", field=field
        )
    return resolved


def check_image_tenant(image: ImageRecord, reference: str, field: str, tenant: str) -> None:
    """Refuse another tenant's image, unless the reference names that tenant or the content.

    Image names are unique in the cluster, and any tenant can take a free name. A name alone
    therefore does not say whose system gets the VM's user-data and network. The tenant `default`
    is the operator's own, and has every image that an administrator imports without a tenant.

    :raises BlixardError: FAILED_PRECONDITION.
    """
    is_explicit = reference.startswith("sha256:") or validate.image_tenant(reference)
    if tenant and not is_explicit and image.owner not in {tenant, SHARED, DEFAULT}:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"image {image.key} belongs to tenant {image.owner}, and the VM to tenant {tenant}: "
            f"if you trust that image, specify {image.owner}/{image.key}, or give it to the tenant "
            f"{SHARED}",
            field=field,
        )


def check_disc_tenants(
    state: ClusterState, spec: VmSpec, record: VmRecord | None, tenant: str
) -> None:
    """Apply `check_image_tenant` to each disc that is not in the drive of `record` already."""
    for drive in ("cdrom", "drivers"):
        reference, field = getattr(spec, drive), f"spec.{drive}"
        if reference and not (record and is_same_disc(record, reference, drive)):
            image = find_image(state, reference, field, tenant)
            check_image_tenant(image, reference, field, tenant)
