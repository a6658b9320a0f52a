"""Adapts the spec of a VM that is restored from a backup to this cluster. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, count

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import validate
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.model.vm import DiskSpec, NicSpec, VmSpec
from blixard.scheduler.placement.platform import why_not_started
from blixard.scheduler.vm import nics
from blixard.scheduler.vm.clones import copy_name
from blixard.state.backup.restores import why_not_taken_over
from blixard.state.cluster import ClusterState
from blixard.state.failover import is_at_hand, newest
from blixard.state.liveness import why_unknown
from blixard.state.vm.disk_damage import known_damage


@dataclass(frozen=True)
class Fitted:
    """The adapted spec, with the backup's disks in order, and warnings about the differences."""

    spec: VmSpec
    warnings: tuple[str, ...]


def fitted(
    state: ClusterState,
    had: VmSpec,
    name: str,
    *,
    old: VmRecord | None,
    same: bool,
    discs: Mapping[str, str],
    taken: frozenset[str],
    lost_node: str = "",
) -> Fitted:
    """Adapt a backup's spec for a restore under `name`.

    :param old: the VM that the restore replaces.
    :param same: whether the restored VM keeps the UUID in the backup.
    :param discs: by drive, the hash of the image that was inserted.
    :param taken: the names of all volumes of all tenants.
    :param lost_node: the node of `old`, if its host is off.
    """
    warnings = []
    hostname = "" if had.hostname == had.name and not same else had.hostname
    spec = replace(had, name=name, hostname=hostname, nics=_nics(had.nics, old, same=same))
    for drive in ("cdrom", "drivers"):
        if disc := getattr(had, drive):
            image = state.images.get(disc)
            if image is None or image.sha256 != discs.get(drive):
                image = state.image_by_content(discs.get(drive, ""))
            if image is None:
                warnings.append(f"the CD-ROM drive is left empty: the cluster has no image {disc}")
            elif lost_node and not is_at_hand(state, image.sha256, lost_node):
                warnings.append(
                    f"the CD-ROM drive is left empty: no reachable node has image {disc}"
                )
                image = None
            spec = replace(spec, **{drive: "" if image is None else image.key})
    own = set() if old is None else {disk.volume for disk in old.spec.disks}
    disks: list[DiskSpec] = []
    for disk in had.disks:
        others = {other.volume for other in (*had.disks, *disks) if other is not disk}
        volume = _free_name(disk.volume, had.name, name, (taken - own) | others, others)
        disks.append(replace(disk, volume=volume))
        if volume != disk.volume:
            warnings.append(
                f"volume {disk.volume} already exists, so the restored volume is named {volume}: "
                "reconfigure the guest if it finds the volume by serial number"
            )
    warnings += [
        f"volume {volume} is not in the backup: the volume is detached and left unchanged"
        for volume in sorted(own - {disk.volume for disk in disks})
    ]
    return Fitted(replace(spec, disks=tuple(disks)), tuple(warnings))


def check_takeover(
    state: ClusterState, vm: VmRecord, node: str, *, backup_at_ms: int, by_id: bool
) -> None:
    """Check that a VM whose host is off can be restored on `node`.

    :param by_id: the caller has named the backup, and so accepts the loss of newer replicas.
    :raises BlixardError: FAILED_PRECONDITION with the reason.
    """
    if reason := why_not_taken_over(state, vm, node):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="replace")
    if reason := why_not_started(vm, state.nodes[node], state.platforms):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="on_node")
    for replica in () if by_id or vm.deleting else newest(state, vm):
        if replica.taken_at_ms > backup_at_ms:
            silent = " once that node is reachable" if why_unknown(state, replica.node) else ""
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"node {replica.node} has a replica of VM {vm.name} that is newer than the "
                "backup, and a restore would discard it: use 'blixard vm recover "
                f"{vm.name}'{silent}, or give the backup's ID to restore anyway",
                field="backup",
            )


def takeover_warnings(state: ClusterState, vm: VmRecord) -> Iterator[str]:
    """Yield warnings about the data that a VM loses when restored away from its dead host."""
    yield f"data that VM {vm.name} wrote after the backup remains on node {vm.node} as an old disk"
    if vm.kept_snapshots:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        yield f"backups do not include snapshots: the VM loses {names}"
    if replicas := newest(state, vm):
        yield (
            f"the VM's replicas on {', '.join(replica.node for replica in replicas)} are discarded"
        )


def _nics(had: Sequence[NicSpec], old: VmRecord | None, *, same: bool) -> tuple[NicSpec, ...]:
    if old is None:
        return (
            tuple(replace(nic, address=nic.address or UNSET) for nic in had)
            if same
            else nics.anew(had)
        )
    if not same:  # the VM that was backed up may still use the backup's MACs
        return tuple(replace(nic, address=nic.address or UNSET) for nic in old.spec.nics)
    # An address in the backup may now belong to another VM or to another node's subnet.
    addresses = {(nic.mac, nic.network): nic.address or UNSET for nic in old.spec.nics}
    return tuple(replace(nic, address=addresses.get((nic.mac, nic.network), UNSET)) for nic in had)


def _free_name(
    volume: str, was: str, name: str, taken: set[str] | frozenset[str], beside: set[str]
) -> str:
    """Return the volume's name if free, else a name whose serial differs from those `beside`."""
    if volume not in taken:
        return volume
    serials = {validate.disk_serial(other) for other in beside}
    first = copy_name(volume, was, name)[:63].rstrip("-")
    stem = volume[: validate.DISK_SERIAL_BYTES - 4].rstrip("-")
    names = chain([first], (f"{stem}-{number}" for number in count(2)))
    return next(n for n in names if n not in taken and validate.disk_serial(n) not in serials)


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
