"""Rules for adding and deleting image records, and for reports of damaged image replicas.

The proposer is the node that submitted a command to the log.

A record binds a name and version to an image file, the "content", which is identified by its
SHA-256. Several records can name the same content.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import purge_command
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.tenant import SHARED, stored
from blixard.state.cluster import ClusterState
from blixard.state.images import boot_traces
from blixard.state.images.former_images import kept_images
from blixard.state.images.witnesses import with_witness
from blixard.state.outcome import Refused
from blixard.state.replay_levels import (
    CLOCKS_LEVEL,
    IMAGE_NAMES_LEVEL,
    MENDING_LEVEL,
    QUIET_LEVEL,
    SOURCE_LEVEL,
)


def check_importing_proposer(
    state: ClusterState, command: c.Command, body: c.PutImage | c.ImportVm
) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED if the record claims a replica on another node.
    """
    if set(body.image.holders) - {command.proposer}:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own image replicas")


def check_replica_proposer(
    state: ClusterState, command: c.Command, body: c.ReportImage | c.HoldImage | c.DropReplica
) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED if the replica is on another node.
    """
    if body.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own image replicas")


def put(state: ClusterState, command: c.Command, body: c.PutImage) -> tuple[ClusterState, str]:
    """Create or update an image record.

    An update cannot change the content. The replica nodes in the command are added to those in the
    existing record.
    """
    image = body.image
    old = state.images.get(image.key)
    if old is None:
        if command.level >= IMAGE_NAMES_LEVEL:
            _check_name_unused(state, image)
        created_at_ms = _creation_time_ms(state, command, image.name)
        image = replace(image, created_at_ms=created_at_ms, tenant=stored(image.owner))
        # `witnesses` lists the nodes that have verified the image's chunk hashes. Discard the list
        # in the command, because the proposer cannot vouch for other nodes.
        image = replace(image, witnesses=UNSET)
    elif body.owner is not UNSET and body.owner != old.owner:
        raise Refused(
            Code.ALREADY_EXISTS,
            f"image {image.key} belongs to another tenant: choose another name",
            field="name",
        )
    elif old.sha256 != image.sha256:
        raise Refused(
            Code.ALREADY_EXISTS,
            f"image {image.key} exists with sha256 {old.sha256}; its content never changes: "
            "choose another version",
            field="version",
        )
    else:
        holders = tuple(sorted({*old.holders, *image.holders}))
        tenant = old.tenant if image.tenant is UNSET else stored(image.owner)
        manifest = image.manifest if old.manifest is UNSET else old.manifest
        image = replace(
            old, metadata=image.metadata, holders=holders, tenant=tenant, manifest=manifest
        )
        if command.level >= SOURCE_LEVEL and body.image.source is not UNSET:
            image = replace(image, source=body.image.source)
        if body.image.is_iso:
            image = replace(image, is_iso=True)
    image = with_witness(image, command, body.image.manifest)
    return replace(state, images=state.images.insert(image.key, image)), image.key


def _creation_time_ms(state: ClusterState, command: c.Command, name: str) -> int:
    """Return the creation time for a new image.

    A new version must sort after all existing versions of the same name, even if a wrong clock gave
    one of those versions a creation time in the future.
    """
    times_ms = (image.created_at_ms for image in state.images.values() if image.name == name)
    last_ms = max(times_ms, default=0) if command.level >= CLOCKS_LEVEL else 0
    return state.clock_ms if last_ms <= state.clock_ms else last_ms + 1


def drop(state: ClusterState, command: c.Command, body: c.DropImage) -> tuple[ClusterState, str]:
    """Remove an image record.

    The removal is refused if a VM refers to the image's name, or if a VM needs the content and no
    other record has the same content.
    """
    key = f"{body.name}:{body.version}"
    image = state.images.get(key)
    if image is None:
        raise Refused(Code.NOT_FOUND, f"there is no image {key}", field="name")
    same_content = [other for other in state.images.values() if other.sha256 == image.sha256]
    users = state.vms_using_image(image.sha256)
    if len(same_content) > 1:  # The content stays, so only VMs that use this name matter.
        named = command.level >= IMAGE_NAMES_LEVEL
        users = [vm for vm in users if named and (key, image.sha256) in vm.images]
    if users:
        # Other tenants' VMs can use the same content. Do not name those VMs, because permission to
        # delete the image does not include seeing them.
        known = [vm for vm in users if image.owner in {vm.owner, SHARED}]
        vm_names = [vm.name for vm in known]
        listed = (
            ", ".join(vm_names[:5]) + (" ..." if len(vm_names) > 5 else "") or "another tenant's"
        )
        count = len(known if command.level >= QUIET_LEVEL else users)
        if not count:
            raise Refused(
                Code.FAILED_PRECONDITION, f"the content of image {key} is in use", field="name"
            )
        snapshot_names = [
            f"{vm.name}/{snapshot.name}"
            for vm in known
            for snapshot in vm.kept_snapshots
            if snapshot.disc_sha256 == image.sha256 or image.sha256 in (snapshot.drivers or ())
        ]
        snapshots = (
            f" and delete the snapshots with it ({', '.join(snapshot_names[:5])})"
            if snapshot_names
            else ""
        )
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"image {key} is in use by {count} VM(s): {listed}; "
            f"delete them, or eject it{snapshots}, first",
            field="name",
        )
    _check_no_deleted_user(state, image, is_last_record=len(same_content) == 1)
    _check_no_old_disk(state, image)
    return boot_traces.without_orphans(replace(state, images=state.images.remove(key))), key


def _check_no_old_disk(state: ClusterState, image: ImageRecord) -> None:
    users = [disk for disk, key, _ in kept_images(state) if key == image.key]
    if disk := min(users, key=lambda disk: disk.id, default=None):
        message = f"the content of image {image.key} is in use"
        if image.owner in {disk.owner, SHARED}:
            message = f"old disk {disk.id} of VM {disk.name} needs image {image.key}"
        raise Refused(Code.FAILED_PRECONDITION, message, field="name")


def _check_no_deleted_user(
    state: ClusterState, image: ImageRecord, *, is_last_record: bool
) -> None:
    for vm in state.retained_vms():
        if any(
            sha256 == image.sha256 and (is_last_record or name == image.key)
            for name, sha256 in vm.images
        ):
            message = f"the content of image {image.key} is in use"
            if image.owner in {vm.owner, SHARED}:
                message = (
                    f"the deleted VM {vm.name} needs image {image.key}: wait until its retention "
                    f"ends, or run {purge_command(vm)}"
                )
            raise Refused(Code.FAILED_PRECONDITION, message, field="name")


def _check_name_unused(state: ClusterState, image: ImageRecord) -> None:
    """Check that no VM uses the image's name for different content.

    A VM can still refer to an image name whose record is gone. That has two causes. Older feature
    levels allowed deleting a record that was in use, if another record had the same content. Also,
    removing a node deletes the records of the images that no other node stores.
    """
    for vm in (*state.vms.values(), *state.retained_vms()):
        for name, sha256 in vm.images:
            if name == image.key and sha256 != image.sha256:
                why = f"image {name} is taken"
                if image.owner in {vm.owner, SHARED}:
                    why = (
                        f"VM {vm.name} uses an image {name} with sha256 {sha256}, and a name "
                        "cannot refer to two contents"
                    )
                raise Refused(
                    Code.ALREADY_EXISTS, f"{why}: choose another version", field="version"
                )


def check_image_references(state: ClusterState, old: VmRecord | None, new: VmRecord) -> None:
    """Check that the images that a new or changed VM refers to still have the expected content.

    :raises Refused: CONFLICT if an image was deleted or replaced meanwhile.
    """
    if old is None and new.clone_of is not UNSET:
        old = state.vms.get(new.clone_of)
    known = () if old is None else old.images
    for name, sha256 in new.images:
        image = state.images.get(name)
        if (name, sha256) not in known and (image is None or image.sha256 != sha256):
            raise Refused(
                Code.CONFLICT, f"image {name} was deleted concurrently", field="spec.image"
            )


def report(
    state: ClusterState, command: c.Command, body: c.ReportImage
) -> tuple[ClusterState, str]:
    """Mark a node's replica as damaged or intact, in every record that has this content."""
    records = [image for image in state.images.values() if image.sha256 == body.sha256]
    if not records:
        raise Refused(
            Code.NOT_FOUND, f"there is no image with sha256 {body.sha256}", field="sha256"
        )
    images = state.images
    for image in records:
        if command.level >= MENDING_LEVEL and body.node not in image.holders:
            continue  # The replica was dropped concurrently.
        others = {*image.damaged_on} - {body.node}
        damaged = tuple(sorted(others | {body.node} if body.damaged else others)) or UNSET
        images = images.insert(image.key, replace(image, damaged=damaged))
    return replace(state, images=images), body.sha256
