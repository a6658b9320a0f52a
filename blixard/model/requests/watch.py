"""The request and the replies of WatchService."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.backup_coverage import BackupCoverage
from blixard.model.base import Value
from blixard.model.cluster import Node
from blixard.model.ha import HaState
from blixard.model.image import Image
from blixard.model.operation import Operation
from blixard.model.vm import Power, VmState
from blixard.model.volume import Volume


class WatchKind(StrEnum):
    """A kind of resource that Watch streams. Each value is also a field of `WatchReply`."""

    CLUSTER = "cluster"
    NODES = "nodes"
    VMS = "vms"
    OPERATIONS = "operations"
    IMAGES = "images"
    VOLUMES = "volumes"


class WatchRequest(Value, frozen=True):
    """Empty `kinds` select all kinds that the caller may list.

    To resume a stream, pass the `cursor` of the last received message. Any node accepts the cursor.
    """

    kinds: tuple[WatchKind, ...] = ()
    cursor: str = ""


class ClusterSummary(Value, frozen=True):
    """`ha_message` says why no VM can fail over automatically; '' if VMs can fail over."""

    cluster_id: str = ""
    leader: str = ""
    ha_armed: bool = False
    ha_message: str = ""
    old_disks: int = 0
    split_brains: int = 0


class ReplicationSummary(Value, frozen=True):
    """The numbers of `wanted` and `complete` replicas. `taken_at_ms` is for the newest replica."""

    wanted: int = 0
    complete: int = 0
    late: bool = False
    taken_at_ms: int = 0
    message: str = ""


class HaSummary(Value, frozen=True):
    """`message` says why the VM could not fail over, or what its failover is waiting for."""

    state: HaState = HaState.UNPROTECTED
    message: str = ""


class VmSummary(Value, frozen=True):
    """The short form of a VM. The fields mean the same as in `Vm`, `VmSpec` and `VmStatus`.

    `operation` is the ID of the VM's running migration. `on_shared_pool` refers to the root disk.
    `uses` has the VM's networks, security groups, device classes, and images other than `image`,
    such as ``network/nat``, ``security_group/web``, ``device_class/gpu`` and ``image/setup:1``.
    """

    uuid: str = ""
    name: str = ""
    tenant: str = ""
    description: str = ""
    labels: dict[str, str] = {}
    node: str = ""
    state: VmState = VmState.CREATING
    power: Power = Power.STOPPED
    message: str = ""
    since_ms: int = 0
    created_at_ms: int = 0
    revision: int = 0
    vcpus: int = 0
    memory_mib: int = 0
    disk_mib: int = 0
    image: str = ""
    addresses: tuple[str, ...] = ()
    reboot_required: bool = False
    disk_damage: str = ""
    operation: str = ""
    replication: ReplicationSummary | None = None
    ha: HaSummary | None = None
    on_shared_pool: bool = False
    backup: BackupCoverage | None = None
    uses: tuple[str, ...] = ()


class RemovedResources(Value, frozen=True):
    """Identifies the removed resources.

    The key is the UUID for a VM, the ID for an operation, ``NAME:VERSION`` for an image, and the
    name for any other resource.
    """

    nodes: tuple[str, ...] = ()
    vms: tuple[str, ...] = ()
    operations: tuple[str, ...] = ()
    images: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()


class WatchReply(Value, frozen=True):
    """Resources to add or replace, and resources to remove. A heartbeat contains neither.

    `reset` begins a new listing: discard all resources before applying the message. `synced` means
    that the caller has now received all resources as of the log index `index`. `cursor` is the
    position to resume from; '' if the stream cannot be resumed after this message. `vm_count`
    includes the VMs that later messages will list. Watch does not stream some kinds of resource,
    such as ``tokens``. `changed` names those of them that may have changed.
    """

    reset: bool = False
    synced: bool = False
    cursor: str = ""
    index: int = 0
    now_ms: int = 0
    kinds: tuple[WatchKind, ...] = ()
    vm_count: int = 0
    cluster: ClusterSummary | None = None
    nodes: tuple[Node, ...] = ()
    vms: tuple[VmSummary, ...] = ()
    operations: tuple[Operation, ...] = ()
    images: tuple[Image, ...] = ()
    volumes: tuple[Volume, ...] = ()
    removed: RemovedResources = RemovedResources()
    changed: tuple[str, ...] = ()
