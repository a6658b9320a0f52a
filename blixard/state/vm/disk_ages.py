"""Decides when a disk's age advances, and compares that age with the ages of the disk's copies.

See docs/design/recovery.md#rolled-back-disks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from msgspec import UNSET

from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.rollbacks import Captures, CopyAges, MarkedDisk, Marker, Rollback
from blixard.model.standby import StandbyRecord
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import StoredDisk
from blixard.state.vm.rollbacks import markable_disks, marked_disks


def stop_of(vm: VmRecord) -> str:
    """Return the `Marker.stop` of a VM whose guest is off. Each start or revert changes it."""
    return f"{vm.uuid}.{vm.power_generation}"


def after_stop(marker: Marker, stop: str) -> Marker:
    """Return the marker that covers a guest's last writes. `stop` is '' while the guest runs.

    The smallest step is enough. The current time would lift a disk whose rollback has gone
    unnoticed above its newer copies.
    """
    return marker if stop in {"", marker.stop} else Marker(marker.age_ms + 1, stop)


def after_capture(
    marker: Marker,
    at_ms: int,
    *,
    stop: str,
    has_stopped: bool,
    has_changed: bool | None,
    previous_ms: int,
) -> Marker:
    """Return a disk's marker after a capture.

    :param stop: '' unless the guest is off, or has been told to stop.
    :param has_changed: whether the disk differs from the previous copy; None if that is unknown.
    :param previous_ms: the disk's age in the previous copy, or 0.
    """
    is_final = bool(stop) and marker.stop == stop
    # A change after a copy with the final age was made without the guest, such as by guestfish.
    if has_changed is False or (is_final and not (has_changed and previous_ms == marker.age_ms)):
        return marker
    return Marker(max(at_ms, marker.age_ms + 1), stop if is_final or has_stopped else "")


def age_of_copies(vm: VmRecord, uuid: str) -> int:
    """Return the highest age that the state records for a disk in a replica or a backup, or 0."""
    return max(_age_in_replicas(vm, uuid), _age_in_backups(vm, uuid))


def _age_in_replicas(vm: VmRecord, uuid: str) -> int:
    copies = (
        CopyAges(replica.taken_at_ms, UNSET if replica.ages is UNSET else dict(replica.ages))
        for replica in vm.kept_standbys
        # The time of another run permit's checkpoint is from the clock of another node.
        if replica.is_whole and (replica.ages is not UNSET or replica.epoch == vm.permit_epoch)
    )
    return max((copy.age_of(uuid) for copy in copies), default=0)


def _age_in_backups(vm: VmRecord, uuid: str) -> int:
    return CopyAges(vm.captures.at_ms, vm.captures.ages).age_of(uuid) if vm.captures else 0


def possibly_newer_replicas(vm: VmRecord, unknown: Collection[str]) -> list[StandbyRecord]:
    """Return the replicas that a disk of unknown age would overwrite, and that are not kept yet.

    A replica without an age for such a disk was itself taken without a marker. Keeping it would
    add an old disk at each transfer for as long as the marker cannot be written.
    """

    def has_age(replica: StandbyRecord, uuid: str) -> bool:
        if replica.ages is UNSET:
            return uuid == vm.uuid or uuid in replica.volumes
        return uuid in dict(replica.ages)

    return [
        replica
        for replica in vm.kept_standbys
        if replica.is_whole and not vm.diverged_replica_on(replica.node)
        if any(has_age(replica, uuid) for uuid in unknown)
    ]


def next_captures(
    state: ClusterState, vm: VmRecord, places: Collection[MarkedDisk], backup: CopyAges | None
) -> Captures:
    """Return the VM's record of markers after `places` were marked, or after a backup.

    A listed disk stays listed while it is missing, so that it is compared when it appears again.
    """
    marked, disks = marked_disks(state, vm), markable_disks(state, vm)
    listed = tuple(place for place, disk in disks.items() if place in places or disk in marked)
    ages = {
        place.uuid: max(_age_in_backups(vm, place.uuid), backup.age_of(place.uuid) if backup else 0)
        for place in listed
    }
    at_ms = max(vm.captures.at_ms if vm.captures else 0, backup.at_ms if backup else 0)
    return Captures(vm.permit_epoch, at_ms, listed, ages)


def find_rollback(
    vm: VmRecord,
    ages: Iterable[tuple[StoredDisk, int]],
    *,
    replica: CopyAges | None = None,
    backups: Sequence[CopyAges] = (),
    with_ages: bool = True,
) -> Rollback | None:
    """Return the disks that are older than one of their copies.

    :param ages: the known ages of the marked disks, read after `vm` was read.
    :param replica: a copy of these disks that a replica node has, and the state may lack.
    :param backups: copies of these disks that a backup store has, and the state lacks.
    :param with_ages: False while a node may not know `Rollback.ages`.
    """
    recorded_ms = max((backup.at_ms for backup in vm.recent_backups or ()), default=0)
    unrecorded = [*backups, replica] if replica else backups
    own: dict[str, int] = {}
    newer: dict[str, int] = {}
    for disk, age_ms in ages:
        uuid = disk.ref.uuid
        copy_ms = max(
            _age_in_replicas(vm, uuid),
            min(_age_in_backups(vm, uuid), recorded_ms),  # The newest backup may have been deleted.
            *(copy.age_of(uuid) for copy in unrecorded),
        )
        if age_ms < copy_ms:
            own[disk.ref.volume], newer[disk.ref.volume] = age_ms, copy_ms
    if not own:
        return None
    return Rollback(
        volumes=tuple(sorted(own)),
        data_at_ms=min(own.values()),
        expected_ms=max(newer.values()),
        backup_at_ms=max((recorded_ms, *(backup.at_ms for backup in backups))),
        ages=newer if with_ages else UNSET,
    )
