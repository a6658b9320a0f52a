"""Adapts the spec of a VM that is restored from a backup to this cluster. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, count

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.firmware_state import (
    FirmwarePart,
    describe_parts,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax import validate
from blixard.model.vm import DiskSpec, NicSpec, VmSpec
from blixard.scheduler.backup.excluded_volumes import with_current_options
from blixard.scheduler.placement.platform import start_blocker
from blixard.scheduler.vm import identity, static_addresses
from blixard.scheduler.vm.clones import cloned_volume_name
from blixard.state.backup.restores import takeover_blocker
from blixard.state.cluster import ClusterState
from blixard.state.failover import is_image_available, newest_replicas
from blixard.state.liveness import unreachable_reason
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.firmware_state import (
    used_parts,
)
from blixard.state.vm.lost_disks import lost_disks


@dataclass(frozen=True)
class AdaptedSpec:
    """The adapted spec, and warnings about how it differs from the spec in the backup.

    The disks are in the same order as in the backup.
    """

    spec: VmSpec
    warnings: tuple[str, ...]


def adapt_spec(
    state: ClusterState,
    backup_spec: VmSpec,
    name: str,
    *,
    replaced_vm: VmRecord | None,
    keep_identity: bool,
    discs: Mapping[str, str],
    used_volume_names: frozenset[str],
    lost_node: str = "",
) -> AdaptedSpec:
    """Adapt a backup's spec for a restore under `name`.

    :param replaced_vm: the VM that the restore replaces.
    :param keep_identity: whether the restored VM keeps the UUID in the backup.
    :param discs: for each CD-ROM drive, the hash of the image that was inserted at backup time.
    :param used_volume_names: the names of all volumes of all tenants.
    :param lost_node: the node of `replaced_vm`, if its host is off.
    """
    warnings: list[str] = []
    replaced_spec = None if replaced_vm is None else replaced_vm.spec
    spec = identity.for_restore(backup_spec, replaced_spec, keep_identity=keep_identity)
    # A stored '' means that the VM's node has yet to assign an address.
    new_nics = tuple(replace(nic, address=nic.address or UNSET) for nic in spec.nics)
    spec = replace(spec, name=name, nics=new_nics)
    warnings += identity.copy_warnings(backup_spec, spec)
    if replaced_vm is None:
        warnings += static_addresses.copy_warnings(backup_spec, spec)
    has_lost_disks = replaced_vm is not None and bool(lost_disks(replaced_vm))
    for drive in ("cdrom", "drivers"):
        if disc := getattr(backup_spec, drive):
            image = state.images.get(disc)
            if image is None or image.sha256 != discs.get(drive):
                image = state.image_by_content(discs.get(drive, ""))
            if image is None:
                warnings.append(f"the CD-ROM drive is left empty: the cluster has no image {disc}")
            elif (lost_node or has_lost_disks) and not is_image_available(
                state, image.sha256, lost_node
            ):
                warnings.append(
                    f"the CD-ROM drive is left empty: no reachable node has image {disc}"
                )
                image = None
            spec = replace(spec, **{drive: "" if image is None else image.key})
    current = {disk.volume: disk for disk in (replaced_spec.disks if replaced_spec else ())}
    own_volumes = set(current)
    disks: list[DiskSpec] = []
    for disk in backup_spec.disks:
        others = {other.volume for other in (*backup_spec.disks, *disks) if other is not disk}
        volume = _free_volume_name(
            disk.volume, backup_spec.name, name, (used_volume_names - own_volumes) | others, others
        )
        restored = with_current_options(disk, current[volume]) if volume in current else disk
        disks.append(replace(restored, volume=volume))
        if volume != disk.volume and volume not in own_volumes:
            warnings.append(
                f"volume {disk.volume} already exists, so the restored volume is named {volume}: "
                "reconfigure the guest if it finds the volume by serial number"
            )
    warnings += [
        f"volume {volume} is not in the backup: the volume is detached and left unchanged"
        for volume in sorted(own_volumes - {disk.volume for disk in disks})
    ]
    return AdaptedSpec(replace(spec, disks=tuple(disks)), tuple(warnings))


def check_takeover(
    state: ClusterState, vm: VmRecord, node: str, *, backup_at_ms: int, by_id: bool
) -> None:
    """Check that a VM whose host is off can be restored on `node`.

    :param by_id: whether the caller chose the backup by its ID. Such a caller accepts the loss of
        any replica that is newer than the backup.
    :raises BlixardError: FAILED_PRECONDITION with the reason.
    """
    if reason := takeover_blocker(state, vm, node):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="replace")
    # The restored VM keeps the platform of `vm`, but gets its CPU model from the backup.
    restored = replace(vm, spec=replace(vm.spec, cpu_model=""))
    if reason := start_blocker(restored, state.nodes[node], state.platforms):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="on_node")
    for replica in () if by_id or vm.deleting else newest_replicas(state, vm):
        if replica.taken_at_ms > backup_at_ms:
            condition = (
                " once that node is reachable" if unreachable_reason(state, replica.node) else ""
            )
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"node {replica.node} has a replica of VM {vm.name} that is newer than the "
                "backup, and a restore would discard it: use 'blixard vm recover "
                f"{vm.name}'{condition}, or give the backup's ID to restore anyway",
                field="backup",
            )


def takeover_warnings(state: ClusterState, vm: VmRecord) -> Iterator[str]:
    """Yield warnings about the data that is lost if a VM is restored on another node.

    Used when the VM's own host is off.
    """
    yield f"data that VM {vm.name} wrote after the backup remains on node {vm.node} as an old disk"
    if vm.kept_snapshots:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        yield f"backups do not include snapshots: the VM loses {names}"
    if replicas := newest_replicas(state, vm):
        yield (
            f"the VM's replicas on {', '.join(replica.node for replica in replicas)} are discarded"
        )


def survivor_warnings(vm: VmRecord, restored_volumes: Collection[str]) -> tuple[str, ...]:
    """Warn if the restore of a VM with a lost disk also overwrites disks that are not lost."""
    lost = lost_disks(vm)
    replaced = ["", *(disk.volume for disk in vm.spec.disks if disk.volume in restored_volumes)]
    remedy = "restore-disk restores a single volume"
    if lost == ("",):
        remedy = "--keep-volumes restores only the root disk"
    return tuple(
        f"{f'volume {name}' if name else 'the root disk'} is not lost, but is replaced too: "
        f"{remedy}"
        for name in replaced
        if lost and name not in lost
    )


def address_warnings(saved: Sequence[NicSpec], restored: Sequence[NicSpec]) -> tuple[str, ...]:
    """Warn about each interface whose address after a restore in place is not the backup's."""
    addresses = {nic.mac: nic.address for nic in saved}
    return tuple(
        f"interface {nic.mac} has the address {nic.address}, not the backup's {earlier}: "
        "reconfigure the guest if it has stored its address"
        for nic in restored
        if (earlier := addresses.get(nic.mac)) and nic.address and nic.address != earlier
    )


def user_data_warnings(vm: VmRecord, backup_uuid: str) -> tuple[str, ...]:
    """Warn if a VM loses its user-data, because it is replaced with another VM's backup."""
    if vm.uuid == backup_uuid or not (vm.sealed_user_data or vm.spec.user_data):
        return ()
    return (
        f"VM {vm.name} loses its user-data, because the backup is of another VM and cloud-init "
        "would run the user-data again on the restored disks. The guest accepts the SSH keys that "
        "are on those disks. If you set the user-data again, do so after the guest has booted",
    )


def _free_volume_name(
    volume: str,
    old_vm_name: str,
    name: str,
    used_names: set[str] | frozenset[str],
    sibling_volumes: set[str],
) -> str:
    """Return the volume's name if it is free, or else a new name.

    A guest identifies a disk by a serial number that is derived from the name, so the new name must
    give a serial that none of `sibling_volumes` has.
    """
    if volume not in used_names:
        return volume
    serials = {validate.disk_serial(other) for other in sibling_volumes}
    first = cloned_volume_name(volume, old_vm_name, name)[:63].rstrip("-")
    stem = volume[: validate.DISK_SERIAL_BYTES - 4].rstrip("-")
    names = chain([first], (f"{stem}-{number}" for number in count(2)))
    return next(n for n in names if n not in used_names and validate.disk_serial(n) not in serials)


def blank_firmware_warnings(spec: VmSpec, tpm_bytes: int, variables_bytes: int) -> tuple[str, ...]:
    """Warn if a backup lacks firmware state. Earlier versions backed up VMs that had lost it."""
    return tuple(
        f"the backup lacks {describe_parts([part])}, which the guest therefore gets blank: if the "
        "guest had run before this backup, an earlier backup may have the data"
        for part in used_parts(spec)
        if not (tpm_bytes if part is FirmwarePart.TPM else variables_bytes)
    )


def check_no_newer_replica(vm: VmRecord, backup_at_ms: int) -> None:
    """Refuse to replace a damaged VM if that would discard a replica newer than the backup."""
    newer = (kept.is_whole and kept.taken_at_ms > backup_at_ms for kept in vm.kept_standbys)
    if known_damage(vm) and any(newer):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} has a replica that is newer than the backup, and a restore would "
            f"discard it: run blixard vm recover {vm.name}, or give the backup's ID",
            field="backup",
        )
