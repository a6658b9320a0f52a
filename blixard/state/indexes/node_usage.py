"""Index of each node's memory usage.

The index is a single byte string, so the least used of a thousand nodes can be found without
reading each node's record.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypeAlias

from rpds import HashTrieMap

from blixard.model.replicated.records import NodeRecord
from blixard.state.indexes.node_load import ZERO_LOAD, Load, LoadIndex

PERCENT_MAX = 255
"""The highest percentage that fits in a byte. Higher usage is capped at this value."""

Nodes: TypeAlias = "HashTrieMap[str, NodeRecord]"


class MemoryUsageIndex(NamedTuple):
    """The memory usage of all nodes.

    `percent` has one byte per node, in order of node name: the percentage of the node's memory that
    its VMs would use if all were running. `positions` maps a node's name to its byte offset.
    """

    positions: Mapping[str, int] = {}
    percent: bytes = b""


def build_index(nodes: Nodes, loads: LoadIndex) -> MemoryUsageIndex:
    """Build the index for the given nodes."""
    names = sorted(nodes)
    percent = bytes(_percent(nodes[name], loads.get(name, ZERO_LOAD)) for name in names)
    return MemoryUsageIndex({name: position for position, name in enumerate(names)}, percent)


def update_index(
    usage: MemoryUsageIndex, nodes: Nodes, loads: LoadIndex, changed_nodes: Iterable[str]
) -> MemoryUsageIndex:
    """Return the index after the loads of `changed_nodes` have changed."""
    changed = {}
    for name in changed_nodes:
        position = usage.positions.get(name)
        if position is not None:
            percent = _percent(nodes[name], loads.get(name, ZERO_LOAD))
            if percent != usage.percent[position]:
                changed[position] = percent
    if not changed:
        return usage
    updated = bytearray(usage.percent)
    for position, percent in changed.items():
        updated[position] = percent
    return usage._replace(percent=bytes(updated))


def _percent(node: NodeRecord, load: Load) -> int:
    return min(PERCENT_MAX, 100 * (load.memory_mib + load.stopped_mib) // (node.memory_mib or 1))
