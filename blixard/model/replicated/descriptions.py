"""Descriptions, which are stored with guest data and hold the records that the data belongs to.

See docs/design/recovery.md#descriptions.
"""

from __future__ import annotations

from enum import StrEnum

import msgspec
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.data_version import DataVersion
from blixard.model.governing import PolicyRecord, QuotaRecord
from blixard.model.network import NetworkRecord
from blixard.model.operation import OperationRecord
from blixard.model.platform import Platform
from blixard.model.pool import PoolRecord
from blixard.model.replicated.backup_transfers import BackupTransfer
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.devices import DeviceClassRecord
from blixard.model.replicated.members import MemberRecord
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.replicated.stored_spec import stored
from blixard.model.security_group import SecurityGroupRecord
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import VolumeRecord


class DataKind(StrEnum):
    """What a description is about."""

    VM = "vm"  # a root disk with its snapshots, or the VM's files in the data directory
    VOLUME = "volume"
    REPLICA = "replica"
    OLD_DISK = "old"
    NODE = "node"  # the data directory as a whole, including its images


class DataRef(Value, frozen=True, order=True):
    """Identifies data on a node.

    :param key: the UUID of the VM or the volume, or the ID of the old disk.
    :param pool: the pool's name; '' for the data directory. Replicas and old disks always have '',
        because each has a directory there.
    """

    kind: DataKind
    key: str
    pool: str = ""

    @property
    def name(self) -> str:
        """The name of the description in its storage."""
        return f"{self.kind}-{self.key}"


NODE_DATA = DataRef(DataKind.NODE, "data")


def local_name(ref: DataRef, cluster_id: str) -> str:
    """Return the name of a description in a data directory.

    A host that has lost its log can start as a new cluster, which must not replace the records of
    the former cluster. Each cluster therefore has its own description of the node.
    """
    return f"{ref.kind}-{cluster_id}" if ref == NODE_DATA else ref.name


class SharedRecords(Value, frozen=True):
    """The records that VMs refer to or are restricted by, without the reports of nodes.

    Only a rebuild reads the last three fields, to know which hosts to await and which to refuse.
    """

    pools: tuple[PoolRecord, ...] = ()
    networks: tuple[NetworkRecord, ...] = ()
    last_network_number: int = 0
    security_groups: tuple[SecurityGroupRecord, ...] = ()
    platforms: tuple[Platform, ...] = ()
    device_classes: tuple[DeviceClassRecord, ...] = ()
    images: tuple[ImageRecord, ...] = ()
    policies: tuple[PolicyRecord, ...] = ()
    quotas: tuple[QuotaRecord, ...] = ()
    vm_retention_seconds: int = 0
    nodes: tuple[str, ...] = ()
    members: tuple[MemberRecord, ...] = ()
    removed_members: tuple[int, ...] = ()


class Description(Value, frozen=True, omit_defaults=True):
    """The records of some data, as `node` knew them at `version`.

    Reports, deletion requests, and the progress of migrations and replication cause no new
    description, so those parts of a record can be out of date.

    :param vm: the VM of disks or of a replica. An old disk has its VM while that VM exists.
    :param volumes: the volumes of `vm`, or the described volume.
    :param migration: the operation that `vm.moving` names.
    :param deleted: set instead of `vm` for the retained disks of a deleted VM.
    :param shared: set only for `NODE_DATA`.
    """

    cluster_id: str
    node: str
    version: DataVersion
    vm: VmRecord | None = None
    volumes: tuple[VolumeRecord, ...] = ()
    migration: OperationRecord | None = None
    backup_transfers: tuple[BackupTransfer, ...] = ()
    deleted: DeletedVmRecord | None = None
    old_disk: OldDiskRecord | None = None
    shared: SharedRecords | None = None


class FoundData(Value, frozen=True):
    """Data on a node. Without a readable description, the data is unknown, and not garbage.

    :param path: the disk. For a replica, an old disk, and a VM whose root disk is not in the data
        directory, this is the directory, and `is_disk` is false. '' if the data directory has only
        the description, because the data is in a pool, is not created yet, or is gone.
    """

    ref: DataRef
    path: str
    is_disk: bool = True
    description: Description | None = None


def stored_description(description: Description) -> Description:
    """Return the description with its VM's spec in stored form. Use it only for encoding."""
    vm, deleted = description.vm, description.deleted
    deleted = deleted and replace(deleted, vm=stored(deleted.vm))
    return replace(description, vm=vm and stored(vm), deleted=deleted)


def encode(description: Description) -> bytes:
    """Return the stored form, which is JSON so that an operator can read it."""
    return msgspec.json.encode(stored_description(description))


def decode(content: bytes) -> Description | None:
    """Return None if the content is empty, is damaged, or has fields of a later version."""
    try:
        return msgspec.json.decode(content, type=Description)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
