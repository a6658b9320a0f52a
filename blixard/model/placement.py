"""Where VMs go: what an operator and a VM's owner say of it."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.base import Value


class Strategy(StrEnum):
    """Which of the nodes that can take a VM gets it."""

    MOST_FREE = "most_free"  # the one with the most memory free, for its size
    LEAST_FREE = "least_free"  # the fullest, so that others stay empty
    SPREAD = "spread"  # the one with the fewest VMs


class PlacementRules(Value, frozen=True):
    """How full the nodes of the cluster may be, and which of them gets a VM.

    `memory_per_mille` is how much memory guests may be given on a node, of what it has without
    `host_memory_mib`, which is its own; `cpus_per_mille` how many virtual CPUs for its real ones.
    `free_disk_per_mille` of its disk stays free. What does not fit is refused where `enforced`;
    else there is a warning.
    """

    strategy: Strategy = Strategy.MOST_FREE
    memory_per_mille: int = 1000
    cpus_per_mille: int = 16_000
    host_memory_mib: int = 512
    free_disk_per_mille: int = 50
    enforced: bool = True


ANY_NODE = "*"
"""Said for the node of a VM: it returns to none."""

GROUPS = ("apart", "together", "prefer_apart", "prefer_together")
"""The fields of a PlacementSpec that name groups."""


class PlacementSpec(Value, frozen=True):
    """Where a VM may go, for its owner. Sorted.

    VMs of one tenant that name the same group in `apart` are on different nodes, those that name
    it in `together` on one. `prefer_apart` and `prefer_together` are wishes, which hold where they
    can. `node_labels` are those that its node has.
    """

    apart: tuple[str, ...] = ()
    together: tuple[str, ...] = ()
    prefer_apart: tuple[str, ...] = ()
    prefer_together: tuple[str, ...] = ()
    node_labels: dict[str, str] = {}

    def in_order(self) -> PlacementSpec:
        """The same with its groups sorted."""
        groups = {name: tuple(sorted(getattr(self, name))) for name in GROUPS}
        return replace(self, **groups)


class RoomRecord(Value, frozen=True):
    """The disk that a node has for VMs and images, as it last said.

    `replica_disk` is the size and the free space in MiB of the file system that holds its replicas.
    It is UNSET if that is the file system of the data directory, and before INTEGRITY_LEVEL.
    """

    node: str
    disk_mib: int
    free_mib: int
    replica_disk: tuple[int, int] | UnsetType = UNSET


class CordonRecord(Value, frozen=True):
    """That a node takes no new VMs, and starts none.

    `stopped` are the UUIDs of VMs that were shut down there because they could not move: they start
    again when the node is back. `operation` is the drain that cordoned it; UNSET where a person
    did.
    """

    node: str
    reason: str = ""
    principal: str = ""
    since_ms: int = 0
    stopped: tuple[str, ...] | UnsetType = UNSET
    operation: str | UnsetType = UNSET


class NodeState(StrEnum):
    """Whether a node takes VMs."""

    ACTIVE = "active"
    CORDONED = "cordoned"  # takes no new VMs, and starts none
    DRAINING = "draining"  # its VMs are on their way elsewhere
    DRAINED = "drained"  # cordoned, and no guest is on there


class NodeLoad(Value, frozen=True):
    """What guests that are on, coming or due home take of a node, and the most that they may take.

    `disk_mib` and `free_disk_mib` are as the node last said; 0 where it has not.
    """

    memory_mib: int = 0
    most_memory_mib: int = 0
    vcpus: int = 0
    most_vcpus: int = 0
    disk_mib: int = 0
    free_disk_mib: int = 0


class Verdict(StrEnum):
    """What a placement comes to for a node."""

    CHOSEN = "chosen"  # it gets the VM
    POSSIBLE = "possible"  # it could take it, and another one is better
    REFUSED = "refused"


class NodeVerdict(Value, frozen=True):
    """What a node is for a new VM, and why."""

    node: str = ""
    verdict: Verdict = Verdict.POSSIBLE
    reason: str = ""
