"""Types for load balancing, which migrates VMs away from nodes with a sustained high load."""

from __future__ import annotations

from blixard.model.base import Value


class BalancingMigration(Value, frozen=True):
    """A migration that load balancing recommends or has started.

    `name` and `uuid` identify the VM. `operation` and `started_at_ms` are empty in a
    recommendation.
    """

    name: str = ""
    uuid: str = ""
    source: str = ""
    target: str = ""
    reason: str = ""
    operation: str = ""
    started_at_ms: int = 0


class SustainedLoad(Value, frozen=True):
    """The CPU and memory usage that a node has sustained during the last 15 minutes."""

    node: str = ""
    cpu_percent: float = 0.0
    memory_percent: float = 0.0


class LoadEvaluation(Value, frozen=True):
    """The result of comparing the load of the nodes at `at_ms`.

    `unknown_nodes` have missing or stale usage, and are neither sources nor targets. `message`
    summarizes the result, or says what load balancing is waiting for.
    """

    at_ms: int = 0
    message: str = ""
    loads: tuple[SustainedLoad, ...] = ()
    unknown_nodes: tuple[str, ...] = ()
    overloaded_nodes: tuple[str, ...] = ()
    recommendations: tuple[BalancingMigration, ...] = ()


class BalancingEntry(Value, frozen=True):
    """An automatic migration, and the age of the cluster state at its start."""

    migration: BalancingMigration
    age_ms: int


class BalancingRecord(Value, frozen=True):
    """The replicated state of load balancing, apart from its settings in the placement rules.

    `author` is the encoded principal that last changed the settings. Each automatic migration is
    authorized as that principal. `history` has the recent automatic migrations, oldest first.
    """

    author: bytes = b""
    history: tuple[BalancingEntry, ...] = ()
