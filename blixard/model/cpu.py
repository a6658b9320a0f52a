"""Defines the bounds of a VM's CPU weight and limit, and the cores that a host can dedicate."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.errors import invalid

DEFAULT_WEIGHT = 100
WEIGHT_MIN = 10
WEIGHT_MAX = 10_000
"""The weights use the scale of cgroup v2."""
LIMIT_MIN = 0.05
"""A guest with less CPU time does not boot in a useful time."""


def check_limit(maximum: int, value: float, field: str) -> None:
    """Raise INVALID_ARGUMENT unless the value is a CPU limit, or 0 for no limit."""
    if value and not LIMIT_MIN <= value <= maximum:  # NaN fails the comparison too
        raise invalid(field, f"{value} is out of range: 0, or {LIMIT_MIN} to {maximum} CPUs")


Core = tuple[int, ...]
"""The numbers of the host CPUs that are the threads (SMT siblings) of one physical core."""


class NumaNode(Value, frozen=True):
    """A NUMA node of a host, or the part of one that is free or assigned. `cores` are sorted."""

    number: int
    cores: tuple[Core, ...]
    memory_mib: int


Topology = tuple[NumaNode, ...]


class CoreAssignment(Value, frozen=True):
    """The cores that a VM holds on one node, with one entry of `cells` for each guest NUMA node."""

    node: str
    cells: Topology

    @property
    def cores(self) -> tuple[Core, ...]:
        """One core for each vCPU, in the order of the vCPUs."""
        return tuple(core for cell in self.cells for core in cell.cores)


def split_evenly(total: int, parts: int) -> list[int]:
    """Return `parts` numbers that add up to `total`, with the larger numbers first."""
    return [total // parts + (index < total % parts) for index in range(parts)]
