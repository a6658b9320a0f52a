"""Rules for the volumes that are left out of replicas. No such volume exists before level 24."""

from __future__ import annotations

import hashlib
from uuid import UUID

from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.volume import VolumeRecord, VolumeReport
from blixard.state.cluster import ClusterState


def excluded_volumes(state: ClusterState, vm: VmRecord) -> list[VolumeRecord]:
    """Return the VM's volumes that new checkpoints of its replicas omit."""
    names = (disk.volume for disk in vm.spec.disks if not disk.is_replicated)
    return list(filter(None, map(state.volumes.get, names)))


def is_outside_replicas(state: ClusterState, vm: VmRecord, name: str) -> bool:
    """Return whether a volume is left out of the replicas, and no replica still has it."""
    return any(
        volume.name == name and all(volume.uuid not in kept.volumes for kept in vm.kept_standbys)
        for volume in excluded_volumes(state, vm)
    )


def after_failover(volume: VolumeRecord, replica: StandbyRecord, epoch: int) -> VolumeRecord:
    """Return an excluded volume as its new node gets it. That node creates a missing file.

    A replica whose record still lists the volume has data of the same checkpoint as the other
    disks, unless the node has received a newer checkpoint. Otherwise the volume gets a new UUID,
    so that no earlier file on that node can pass for the volume.
    """
    uuid = volume.uuid
    if uuid not in replica.volumes:
        uuid = str(UUID(bytes=hashlib.sha256(f"{uuid} {epoch}".encode()).digest()[:16], version=4))
    return replace(volume, uuid=uuid, report=VolumeReport())
