"""Plans a clone: a new VM that starts with a copy of another VM's disks. Pure."""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.machine_layout import with_new_macs, with_new_volumes
from blixard.model.replicated import commands as c
from blixard.model.replicated.firmware_state import FirmwarePart
from blixard.model.replicated.records import Cloning, VmRecord
from blixard.model.syntax import validate
from blixard.model.vm import DiskSpec, VmSpec, VmState
from blixard.model.vm_fields import BY_NAME, FIELDS
from blixard.scheduler.vm import create as new_vm
from blixard.scheduler.vm import hardware, identity, labels, nics, static_addresses
from blixard.scheduler.vm.disk_options import requested_pool
from blixard.scheduler.vm.update import DeclaredVm, DesiredVm, VmPlan
from blixard.state.access import vm_limits
from blixard.state.activities import vm_activities
from blixard.state.activities.messages import describe_migration
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.capabilities import snapshot_clone_blocker
from blixard.state.vm.clones import OFF_STATES, cloning_blocker, plain_copy_blocker
from blixard.state.vm.firmware_state import lost_firmware, require_firmware
from blixard.state.vm.snapshots import find_snapshot


def plan_clone(state: ClusterState, desired: DesiredVm) -> VmPlan:
    """Plan the creation of a clone.

    Fields that the request does not set are inherited from the source VM, as their classes allow.

    :raises BlixardError: if the source cannot be cloned or the request cannot be met.
    """
    source = state.vm(desired.clone_of)
    if source is None:
        message = f"there is no VM {desired.clone_of} to clone"
        raise BlixardError(Code.NOT_FOUND, message, field="clone_of")
    desired = labels.with_edited_labels(desired, {})
    disks, copies = _clone_disks(state, source, desired)
    cloning = _plan_disk_copy(state, source, desired, copies)
    if reason := unreachable_reason(state, source.node):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="clone_of")
    if not desired.from_snapshot:
        # The node checks the files again, but its refusal leaves a failed VM behind.
        needed = [part for part in lost_firmware(source) if part is not FirmwarePart.TPM]
        require_firmware(source, needed, "cloned")
    hardware.check_clone(source, desired.given)
    # The user-data of a source that has never started has not run on its disks yet.
    inherits = "user_data" not in desired.given and not source.power_generation
    tenant = desired.tenant or source.owner
    spec = replace(_inherit_spec(source, desired), disks=disks)
    complete_request = replace(
        desired,
        spec=vm_limits.within_maximums(state, tenant, spec, desired.given),
        given=frozenset(field.name for field in FIELDS),
        user_data=source.user_data_fingerprint if inherits else desired.user_data,
        tenant=tenant,
        layout=source.layout or None,
    )
    draft = new_vm.draft_record(state, complete_request)
    # The clone is created on its source's node, because the disks are copied locally.
    # `place_clone` then chooses the node on which the clone starts.
    creation = new_vm.plan_create(state, complete_request, draft, source.node)
    assert isinstance(creation.body, c.CreateVm)
    vm = creation.body.vm
    _check_pools_of_copies(state, vm.spec, copies)
    if desired.from_snapshot and (reason := snapshot_clone_blocker(state, source, vm.spec.pool)):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="from_snapshot")
    if vm.layout:
        layout = with_new_volumes(vm.layout, {old: new for new, old in copies.items()})
        vm = replace(vm, layout=with_new_macs(layout, source.spec.nics, vm.spec.nics))
    text = vm.spec.network_config
    if "network_config" not in desired.given:
        text = nics.replace_macs(text, source.spec.nics, vm.spec.nics)
    vm = replace(
        vm,
        spec=replace(vm.spec, image=source.spec.image, network_config=text),
        image=source.image,
        disk_bytes=_disk_bytes(source, vm),
        clone_of=source.uuid,
        cloning=cloning,
        platform=source.platform or vm.platform,
        # The encrypted user-data is bound to the source VM's UUID. The node that proposes the
        # command encrypts it again for the clone.
        sealed_user_data=source.sealed_user_data if inherits else UNSET,
    )
    return VmPlan(
        body=replace(creation.body, vm=vm, source_tenant=source.owner),
        after=DeclaredVm(vm.spec, vm.power, complete_request.user_data),
        actions=(
            "clone",
            *(f"copy volume {old} to {new}" for new, old in copies.items()),
            *creation.actions[1:],
        ),
        warnings=(
            *creation.warnings,
            *vm_limits.lowering_warnings(tenant, spec, complete_request.spec),
            *_crash_consistency_warnings(source, desired),
            *identity.copy_warnings(source.spec, vm.spec),
            *static_addresses.copy_warnings(source.spec, vm.spec),
            *(
                f"volume {name} is not cloned, because it was attached after the snapshot"
                for name in source.snapshot_scope(desired.from_snapshot).later_volumes
            ),
        ),
    )


def _plan_disk_copy(
    state: ClusterState, source: VmRecord, desired: DesiredVm, copies: dict[str, str]
) -> Cloning | UnsetType:
    """Return the instructions for copying the source's disks.

    Returns UNSET if a plain copy of one disk file is enough.
    """
    if source.moving is not UNSET:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            describe_migration(state, source),
            field="clone_of",
            reason=vm_activities.error_reason(source),
        )
    if not plain_copy_blocker(state, source) and not desired.from_snapshot:
        return UNSET
    if desired.from_snapshot and find_snapshot(source, desired.from_snapshot) is None:
        names = ", ".join(snapshot.name for snapshot in source.kept_snapshots) or "none"
        message = f"VM {source.name} has no snapshot {desired.from_snapshot} (snapshots: {names})"
        raise BlixardError(Code.NOT_FOUND, message, field="from_snapshot")
    cloning = Cloning(snapshot=desired.from_snapshot, volumes=copies)
    if reason := cloning_blocker(state, source, cloning):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="clone_of")
    return cloning


def cloned_volume_name(volume: str, source: str, clone: str) -> str:
    """Return the name of a volume's copy.

    For example, when `web1` is cloned as `web2`, `data` becomes `data-web2` and `web1-data` becomes
    `web2-data`.

    `data` does not become `web2-data`, because a guest sees only the start of a volume's name (as
    the disk's serial number). A long added prefix would make the volumes look alike.
    """
    if f"{volume}-".startswith(f"{source}-"):
        return clone + volume.removeprefix(source)
    return f"{volume.removesuffix(f'-{source}')}-{clone}"


def _clone_disks(
    state: ClusterState, source: VmRecord, desired: DesiredVm
) -> tuple[tuple[DiskSpec, ...], dict[str, str]]:
    """Return the clone's disks, and a map from each copied volume to its source volume.

    The request may list the clone's disks. A listed volume is a copy if it does not exist yet, and
    if its name equals the `cloned_volume_name` of one of the source's volumes.
    """
    later_volumes = source.snapshot_scope(desired.from_snapshot).later_volumes
    copyable = tuple(disk for disk in source.spec.disks if disk.volume not in later_volumes)
    source = replace(source, spec=replace(source.spec, disks=copyable))
    originals = {
        cloned_volume_name(disk.volume, source.name, desired.spec.name): disk
        for disk in source.spec.disks
    }
    if "disks" in desired.given:
        disks = desired.spec.disks
    else:
        disks = tuple(replace(disk, volume=name) for name, disk in originals.items())
        _check_volume_names(state, source, disks)
    clone_disks, copies = [], {}
    for position, disk in enumerate(disks):
        original = originals.get(disk.volume)
        if original is None or disk.volume in state.volumes:
            clone_disks.append(disk)
            continue
        if 0 < disk.size_mib < original.size_mib:
            raise invalid(
                f"spec.disks[{position}].size_mib",
                f"{disk.size_mib} MiB is smaller than volume {original.volume} "
                f"({original.size_mib} MiB): a cloned volume cannot be smaller than its source",
            )
        clone_disks.append(replace(disk, size_mib=disk.size_mib or original.size_mib))
        copies[disk.volume] = original.volume
    return tuple(clone_disks), copies


def _check_pools_of_copies(state: ClusterState, spec: VmSpec, copies: dict[str, str]) -> None:
    for position, disk in enumerate(spec.disks):
        if disk.volume in copies and requested_pool(state, spec, disk) != spec.pool:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "a clone's volumes are copied into the pool of its root disk: omit the pool of "
                f"volume {disk.volume}, and set it once the clone exists",
                field=f"spec.disks[{position}].pool",
            )


def _check_volume_names(state: ClusterState, source: VmRecord, disks: tuple[DiskSpec, ...]) -> None:
    if len(disks) < len(source.spec.disks):
        message = (
            f"the copies of two volumes of VM {source.name} would have the same name: list the "
            "clone's disks explicitly"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="spec.disks")
    try:
        validate.disks(disks, "spec.disks")
    except BlixardError as error:
        problem = f"copied volumes are named after the clone, and {error.message}"
        raise invalid("spec.name", f"{problem}; choose a shorter name") from error
    for disk in disks:
        if disk.volume in state.volumes:
            raise BlixardError(
                Code.ALREADY_EXISTS,
                f"volume {disk.volume} already exists, and a copied volume would have the same "
                "name: delete the volume, or list it among the clone's disks to attach it "
                "unchanged",
                field="spec.disks",
            )


def _crash_consistency_warnings(source: VmRecord, desired: DesiredVm) -> tuple[str, ...]:
    """Return a warning if the clone's disks will only be crash-consistent."""
    if snapshot := find_snapshot(source, desired.from_snapshot):
        why = f"snapshot {snapshot.name} was taken of a running guest" if snapshot.memory else ""
    elif source.state in OFF_STATES:
        why = ""
    elif source.state is VmState.PAUSED:
        why = f"VM {source.name} is paused"
    else:
        why = "" if source.report.agent_connected else f"VM {source.name} has no guest agent"
    return (f"{why}: the clone's disks are only crash-consistent",) if why else ()


def _inherit_spec(source: VmRecord, desired: DesiredVm) -> VmSpec:
    """Return the clone's complete spec, with unset fields taken from the source."""
    _check_image(source, desired)
    spec = identity.for_copy(source.spec)
    for name in desired.given:
        value = getattr(desired.spec, name)
        default = BY_NAME[name].default
        spec = replace(spec, **{name: default if default is not None and not value else value})
    return replace(
        spec,
        name=desired.spec.name,
        # Refer to the image by hash: its former name may now belong to another image.
        image=f"sha256:{source.image_sha256}" if source.image else "",
        cdrom=spec.cdrom if "cdrom" in desired.given else _cdrom_reference(source),
        disk_mib=spec.disk_mib or source.spec.disk_mib,
    )


def _cdrom_reference(source: VmRecord) -> str:
    return "" if source.cdrom_sha256 is UNSET else f"sha256:{source.cdrom_sha256}"


def _check_image(source: VmRecord, desired: DesiredVm) -> None:
    wanted = desired.spec.image.rpartition("/")[2]
    known_names = {source.spec.image, source.image, source.image.partition(":")[0]}
    if "image" in desired.given and wanted not in {*known_names, f"sha256:{source.image_sha256}"}:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"a clone cannot have a different image: it copies the disk of {source.name}, which "
            f"was created from {source.image or 'an empty disk'}",
            field="spec.image",
        )


def _disk_bytes(source: VmRecord, clone: VmRecord) -> int:
    if clone.spec.disk_mib == source.spec.disk_mib:
        return source.disk_bytes
    if clone.disk_bytes < source.disk_bytes:
        raise invalid(
            "spec.disk_mib",
            f"{clone.spec.disk_mib} MiB is smaller than the disk of {source.name} "
            f"({source.spec.disk_mib} MiB): a cloned disk cannot be smaller than its source",
        )
    return clone.disk_bytes
