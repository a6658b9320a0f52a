"""Validates the cluster's placement rules."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.placement import PlacementRules
from blixard.model.syntax.rule import Rule, check_fields
from blixard.services.validation.images import count_rule, mask_rule

LIMITS = {
    "memory_per_mille": count_rule(1_000_000),
    "cpus_per_mille": count_rule(10_000_000),
    "host_memory_mib": count_rule(2**24),
    "free_disk_per_mille": count_rule(900),
}
_BALANCING_RANGES = {"balance_threshold_percent": (20, 100), "balance_moves_per_hour": (1, 60)}
PLACEMENT_MASK = mask_rule(PlacementRules.__struct_fields__)
PLACEMENT_RULES = Rule(lambda value, field: check_fields(value, LIMITS, f"{field}."))


def check_placement_rules(request: r.SetPlacementRulesRequest) -> None:
    """Check the ranges that apply only to the rules that the update mask names.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    for name in ("memory_per_mille", "cpus_per_mille"):
        if name in request.update_mask and getattr(request.rules, name) < 1:
            raise invalid(
                f"rules.{name}", "0 would prevent every VM from starting: the minimum is 1"
            )
    for name, (minimum, maximum) in _BALANCING_RANGES.items():
        value = getattr(request.rules, name)
        if name in request.update_mask and not minimum <= value <= maximum:
            raise invalid(f"rules.{name}", f"{value} is out of range: {minimum} to {maximum}")
