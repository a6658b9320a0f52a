"""Index of each node's memory usage.

The index is a single byte string, so the least used of a thousand nodes can be found without
reading each node's record.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, TypeAlias

from rpds import HashTrieMap

from blixard.model.record import NodeRecord
from blixard.state.indexes.node_load import NOTHING, Load, Loads

MOST = 255
"""The highest percentage that fits in a byte. Higher usage is capped at this value."""

Nodes: TypeAlias = "HashTrieMap[str, NodeRecord]"


class Fullness(NamedTuple):
    """The memory usage of all nodes.

    `percent` has one byte per node, in order of node name: the percentage of the node's memory that
    its VMs would use if all were running. `places` maps a node's name to its byte offset.
    """

    places: Mapping[str, int] = {}
    percent: bytes = b""


def index(nodes: Nodes, loads: Loads) -> Fullness:
    """Build the index for the given nodes."""
    names = sorted(nodes)
    percent = bytes(_percent(nodes[name], loads.get(name, NOTHING)) for name in names)
    return Fullness({name: place for place, name in enumerate(names)}, percent)


def moved(fullness: Fullness, nodes: Nodes, loads: Loads, touched: Iterable[str]) -> Fullness:
    """Return the index after the loads of the `touched` nodes have changed."""
    changed = {}
    for name in touched:
        place = fullness.places.get(name)
        if place is not None:
            percent = _percent(nodes[name], loads.get(name, NOTHING))
            if percent != fullness.percent[place]:
                changed[place] = percent
    if not changed:
        return fullness
    now = bytearray(fullness.percent)
    for place, percent in changed.items():
        now[place] = percent
    return fullness._replace(percent=bytes(now))


def _percent(node: NodeRecord, load: Load) -> int:
    return min(MOST, 100 * (load.memory_mib + load.off_mib) // (node.memory_mib or 1))
