"""Requests and replies about how full nodes may be, and about nodes that are emptied."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.cluster import Node
from blixard.model.operation import Operation, Unmovable
from blixard.model.placement import PlacementRules


class GetPlacementRulesRequest(Value, frozen=True):
    pass


class SetPlacementRulesRequest(Value, frozen=True):
    """`update_mask` names the rules to change."""

    rules: PlacementRules = PlacementRules()
    update_mask: tuple[str, ...] = ()


class PlacementRulesReply(Value, frozen=True):
    rules: PlacementRules = PlacementRules()
    changed: bool = False
    warnings: tuple[str, ...] = ()


class CordonNodeRequest(Value, frozen=True):
    """`reason` is for people."""

    name: str = ""
    reason: str = ""


class UncordonNodeRequest(Value, frozen=True):
    name: str = ""


class NodeReply(Value, frozen=True):
    node: Node | None = None
    changed: bool = False
    warnings: tuple[str, ...] = ()


class DrainNodeRequest(Value, frozen=True):
    """`unmovable` says what to do where a VM cannot move; None: nothing begins.

    `at_once` 0: as many as the nodes' settings allow. `deadline_seconds` 0: there is none. `force`
    overrides what is only inadvisable. `all_vms`: those that are off go too.
    """

    name: str = ""
    reason: str = ""
    unmovable: Unmovable | None = None
    at_once: int = 0
    deadline_seconds: float = 0.0
    force: bool = False
    dry_run: bool = False
    all_vms: bool = False


class Returning(StrEnum):
    """Which VMs come back to a node."""

    PINNED = "pinned"  # those that were put on it by name
    ALL = "all"  # and those that its last drain moved away


class ReturnVmsRequest(Value, frozen=True):
    """`which` None: those that were put on the node by name. `uncordon` has it take VMs again with
    that.
    """

    name: str = ""
    which: Returning | None = None
    at_once: int = 0
    deadline_seconds: float = 0.0
    dry_run: bool = False
    uncordon: bool = False


class BalanceClusterRequest(Value, frozen=True):
    """`moves` at most; 0: as many as help."""

    moves: int = 0
    at_once: int = 0
    deadline_seconds: float = 0.0
    dry_run: bool = False


class PlanReply(Value, frozen=True):
    """The operation that began, or was under way already: then `changed` is False.

    Of a dry run it has no id; None where there is nothing to do.
    """

    operation: Operation | None = None
    changed: bool = False
    warnings: tuple[str, ...] = ()
