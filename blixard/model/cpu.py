"""Defines the bounds of a VM's CPU weight and CPU limit."""

from __future__ import annotations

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
