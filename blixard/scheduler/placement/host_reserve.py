"""Chooses the memory that a new cluster reserves for each host. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from blixard.model.placement import PlacementRules
from blixard.model.replicated.records import NodeRecord
from blixard.state.cluster import ClusterState

RESERVE_MIN_MIB = PlacementRules().host_memory_mib
RESERVE_MAX_MIB = 2048
_STEP_MIB = 256


def default_reserve_mib(nodes: Iterable[NodeRecord]) -> int:
    """Return about a sixteenth of the smallest host's memory, within the limits."""
    smallest_mib = min((node.memory_mib for node in nodes), default=0)
    share_mib = round(smallest_mib / 16 / _STEP_MIB) * _STEP_MIB
    return min(max(share_mib, RESERVE_MIN_MIB), RESERVE_MAX_MIB)


def rules_for_new_node(state: ClusterState, name: str) -> PlacementRules | None:
    """Return the rules after a node has first registered, or None if they stay as they are.

    The first node sets the reserve, and a smaller host lowers it. The reserve never rises later,
    so every VM that fits keeps fitting. A reserve other than the default is left alone.
    """
    rules = state.placement_rules
    others = [node for node in state.nodes.values() if node.name != name]
    is_default = rules.host_memory_mib == default_reserve_mib(others)
    reserve_mib = default_reserve_mib(state.nodes.values())
    if state.vms or not is_default:
        return None
    if reserve_mib == rules.host_memory_mib:
        return None
    return replace(rules, host_memory_mib=reserve_mib)
