"""Types for VM placement: capacity limits, affinity, cordons and scheduling results."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.base import Value


class Strategy(StrEnum):
    """How the scheduler chooses among the nodes that can run a VM."""

    MOST_FREE = "most_free"  # the node with the most free memory relative to its size
    LEAST_FREE = "least_free"  # the fullest node, so that other nodes stay empty
    SPREAD = "spread"  # the node with the fewest VMs


class BalanceMode(StrEnum):
    """What the leader does about a node with a sustained high load."""

    DISABLED = "disabled"
    RECOMMEND = "recommend"  # reports the migrations that would relieve the node
    AUTOMATIC = "automatic"  # also starts those migrations


class PlacementRules(Value, frozen=True):
    """The cluster's overcommit limits, placement strategy and load balancing.

    `host_memory_mib` is reserved for the host on each node. `memory_per_mille` limits the total
    guest memory, in thousandths of the memory that is not reserved. `cpus_per_mille` limits virtual
    CPUs relative to physical CPUs. `free_disk_per_mille` is the share of the disk that must stay
    free. If `enforced` is true, a request that exceeds a limit is rejected; otherwise it causes a
    warning.

    For load balancing, a node is overloaded if its CPU or memory usage stays at
    `balance_threshold_percent` or above. `balance_moves_per_hour` limits the automatic migrations
    in the whole cluster.
    """

    strategy: Strategy = Strategy.MOST_FREE
    memory_per_mille: int = 1000
    cpus_per_mille: int = 16_000
    host_memory_mib: int = 512
    free_disk_per_mille: int = 50
    enforced: bool = True
    balance_mode: BalanceMode = BalanceMode.DISABLED
    balance_threshold_percent: int = 80
    balance_moves_per_hour: int = 4

    @property
    def balancing(self) -> dict[str, object]:
        """The settings of load balancing, by field name."""
        return {name: getattr(self, name) for name in BALANCING_FIELDS}


BALANCING_FIELDS = ("balance_mode", "balance_threshold_percent", "balance_moves_per_hour")


ANY_NODE = "*"
"""In a request, clears a VM's home node (the node to which the VM returns after a drain)."""

GROUPS = ("apart", "together", "prefer_apart", "prefer_together")
"""The fields of a PlacementSpec that name groups."""


class PlacementSpec(Value, frozen=True):
    """A VM's placement constraints. The groups are sorted.

    VMs of one tenant that share a group in `apart` run on different nodes (anti-affinity). VMs that
    share a group in `together` run on the same node (affinity). `prefer_apart` and
    `prefer_together` are the best-effort variants. `node_labels` are labels that the VM's node must
    have.
    """

    apart: tuple[str, ...] = ()
    together: tuple[str, ...] = ()
    prefer_apart: tuple[str, ...] = ()
    prefer_together: tuple[str, ...] = ()
    node_labels: dict[str, str] = {}

    def in_order(self) -> PlacementSpec:
        """Return a copy with the groups sorted."""
        groups = {name: tuple(sorted(getattr(self, name))) for name in GROUPS}
        return replace(self, **groups)


class RoomRecord(Value, frozen=True):
    """A node's disk capacity: the last reported size and free space for VMs and images.

    `replica_disk` is the size and the free space in MiB of the file system that holds the node's VM
    replicas. The field is UNSET if the replicas are on the same file system as the data directory.
    It is always UNSET before feature level 13.
    """

    node: str
    disk_mib: int
    free_mib: int
    replica_disk: tuple[int, int] | UnsetType = UNSET


class CordonRecord(Value, frozen=True):
    """A cordon: the node accepts no new VMs and starts none.

    `stopped` are the UUIDs of the VMs that were shut down because they could not migrate; they
    restart when the node is uncordoned. `operation` is the drain that cordoned the node; UNSET if
    an operator cordoned the node directly. `admitted_vms` names the VMs that are exempt.
    """

    node: str
    reason: str = ""
    principal: str = ""
    since_ms: int = 0
    stopped: tuple[str, ...] | UnsetType = UNSET
    operation: str | UnsetType = UNSET
    admitted_vms: tuple[str, ...] | UnsetType = UNSET


class NodeState(StrEnum):
    """Whether a node accepts VMs."""

    ACTIVE = "active"
    CORDONED = "cordoned"  # accepts no new VMs, and starts none
    DRAINING = "draining"  # its VMs are being migrated away
    DRAINED = "drained"  # cordoned, with no running guests


class NodeLoad(Value, frozen=True):
    """A node's allocated resources and its limits (`most_memory_mib`, `most_vcpus`).

    The allocation counts running guests, incoming VMs, and VMs that are due to migrate back to the
    node after a drain, whose part is `reserved_memory_mib`. `disk_mib` and `free_disk_mib` are the
    node's last reported values; 0 if it has not reported.
    """

    memory_mib: int = 0
    most_memory_mib: int = 0
    vcpus: int = 0
    most_vcpus: int = 0
    disk_mib: int = 0
    free_disk_mib: int = 0
    reserved_memory_mib: int = 0


class Verdict(StrEnum):
    """The scheduler's result for one node."""

    CHOSEN = "chosen"  # the VM is placed on this node
    POSSIBLE = "possible"  # eligible, but another node ranks higher
    REFUSED = "refused"


class NodeVerdict(Value, frozen=True):
    """The scheduler's result for one node when placing a new VM, with the reason."""

    node: str = ""
    verdict: Verdict = Verdict.POSSIBLE
    reason: str = ""
