"""Requests and replies for placement rules, cordon, drain and rebalance.

A VM's home node is the node on which it was explicitly placed. ReturnVms migrates VMs back to a
node after a drain.
"""

from __future__ import annotations

from enum import StrEnum

from blixard.model.balancing import BalancingMigration, LoadEvaluation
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
    expect_revision: int = 0


class PlacementRulesReply(Value, frozen=True):
    rules: PlacementRules = PlacementRules()
    changed: bool = False
    warnings: tuple[str, ...] = ()
    revision: int = 0


class CordonNodeRequest(Value, frozen=True):
    """`reason` is free text for operators.

    `admitted_vms` names the VMs that the cordon does not apply to. If empty, the names are kept.
    """

    name: str = ""
    reason: str = ""
    admitted_vms: tuple[str, ...] = ()


class UncordonNodeRequest(Value, frozen=True):
    name: str = ""


class NodeReply(Value, frozen=True):
    node: Node | None = None
    changed: bool = False
    warnings: tuple[str, ...] = ()


class DrainNodeRequest(Value, frozen=True):
    """Drains the node `name`.

    `unmovable` is what to do with a VM that cannot migrate. With None, such a VM causes the drain
    to be rejected. `at_once` is the number of concurrent migrations; 0 uses the concurrency that
    the nodes' settings allow. `deadline_seconds` 0 means no deadline. `force` overrides advisory
    checks. `all_vms` also migrates stopped VMs.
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
    """Which VMs migrate back to a node."""

    PINNED = "pinned"  # the VMs whose home is this node
    ALL = "all"  # also the VMs that the drains of the last maintenance migrated away


class ReturnVmsRequest(Value, frozen=True):
    """Migrates VMs back to the node `name`.

    If `which` is None, the VMs whose home is that node return. `uncordon` also uncordons the node.
    """

    name: str = ""
    which: Returning | None = None
    at_once: int = 0
    deadline_seconds: float = 0.0
    dry_run: bool = False
    uncordon: bool = False


class BalanceClusterRequest(Value, frozen=True):
    """`moves` is the maximum number of migrations; 0 allows as many as improve the balance.

    `by_load` relieves the nodes with a sustained high load, whatever their allocation.
    """

    moves: int = 0
    at_once: int = 0
    deadline_seconds: float = 0.0
    dry_run: bool = False
    by_load: bool = False


class GetBalancingStatusRequest(Value, frozen=True):
    pass


class BalancingStatusReply(Value, frozen=True):
    """`migrations` are the latest automatic migrations of the last day, newest first."""

    rules: PlacementRules = PlacementRules()
    evaluation: LoadEvaluation = LoadEvaluation()
    moves_last_hour: int = 0
    migrations: tuple[BalancingMigration, ...] = ()
    revision: int = 0


class PlanReply(Value, frozen=True):
    """The operation that was started or, if `changed` is false, was already in progress.

    In a dry run the operation has no ID. `operation` is None if there is nothing to do.
    `notes` are the effects of a drain that, unlike `warnings`, also occur in a healthy cluster.
    """

    operation: Operation | None = None
    changed: bool = False
    warnings: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
