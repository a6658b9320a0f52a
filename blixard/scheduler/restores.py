"""What a VM that comes back from a backup is in this cluster. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, count

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import validate
from blixard.model.record import VmRecord
from blixard.model.vm import DiskSpec, NicSpec, VmSpec
from blixard.scheduler import nics
from blixard.scheduler.clones import copy_name
from blixard.state.cluster import ClusterState


@dataclass(frozen=True)
class Fitted:
    """The spec, whose disks are the backup's in their order, and what differs, in words."""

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
) -> Fitted:
    """A backup's spec under a name.

    :param old: the VM whose place it takes.
    :param same: it has the UUID that it had.
    :param discs: the content that it had in its drives.
    :param taken: the names of all volumes, whoever sees them.
    """
    warnings = []
    hostname = "" if had.hostname == had.name and not same else had.hostname
    spec = replace(had, name=name, hostname=hostname, nics=_nics(had.nics, old, same=same))
    for drive in ("cdrom", "drivers"):
        if disc := getattr(had, drive):
            there = state.images.get(disc)
            if there is None or there.sha256 != discs.get(drive):
                there = state.image_by_content(discs.get(drive, ""))
            spec = replace(spec, **{drive: "" if there is None else there.key})
            if there is None:
                warnings.append(f"its drive is empty: the cluster has no image {disc}")
    own = set() if old is None else {disk.volume for disk in old.spec.disks}
    disks: list[DiskSpec] = []
    for disk in had.disks:
        others = {one.volume for one in (*had.disks, *disks) if one is not disk}
        volume = _free_name(disk.volume, had.name, name, (taken - own) | others, others)
        disks.append(replace(disk, volume=volume))
        if volume != disk.volume:
            warnings.append(
                f"there is a volume {disk.volume} already, so the restored one is called {volume}: "
                "a guest that finds it by its serial has to be told"
            )
    warnings += [
        f"volume {volume} is not in the backup: it is detached, and stays as it is"
        for volume in sorted(own - {disk.volume for disk in disks})
    ]
    return Fitted(replace(spec, disks=tuple(disks)), tuple(warnings))


def _nics(had: Sequence[NicSpec], old: VmRecord | None, *, same: bool) -> tuple[NicSpec, ...]:
    if old is None:
        return (
            tuple(replace(nic, address=nic.address or UNSET) for nic in had)
            if same
            else nics.anew(had)
        )
    if not same:  # whoever had the backup's may still have them
        return tuple(replace(nic, address=nic.address or UNSET) for nic in old.spec.nics)
    # An address of then may be another's by now, or of another node.
    has = {(nic.mac, nic.network): nic.address or UNSET for nic in old.spec.nics}
    return tuple(replace(nic, address=has.get((nic.mac, nic.network), UNSET)) for nic in had)


def _free_name(
    volume: str, was: str, name: str, taken: set[str] | frozenset[str], beside: set[str]
) -> str:
    """Its own where that is free; else one whose serial is not that of a disk `beside` it."""
    if volume not in taken:
        return volume
    serials = {validate.disk_serial(one) for one in beside}
    first = copy_name(volume, was, name)[:63].rstrip("-")
    stem = volume[: validate.DISK_SERIAL_BYTES - 4].rstrip("-")
    names = chain([first], (f"{stem}-{number}" for number in count(2)))
    return next(n for n in names if n not in taken and validate.disk_serial(n) not in serials)
