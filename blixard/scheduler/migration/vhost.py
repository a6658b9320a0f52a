"""Finds the nodes whose kernels lack a feature that a guest's network driver uses. Pure.

The target's QEMU would refuse such a guest only after the disks and the memory have been copied.
"""

from __future__ import annotations

from blixard.model.replicated.records import NodeRecord
from blixard.model.vhost import KERNEL_FEATURES, feature_names
from blixard.state.cluster import ClusterState


def _supported(node: NodeRecord) -> int:
    """Return a node's features. Without vhost-net, QEMU implements all features itself."""
    return (node.offer and node.offer.vhost_features) or sum(KERNEL_FEATURES.values())


def incompatible_nodes(state: ClusterState, features: int) -> dict[str, str]:
    """Return the nodes that lack one of the features in a bit mask, with the reasons."""
    return {
        node.name: f"the guest's network driver uses {', '.join(names)}, which vhost-net on node "
        f"{node.name} lacks (upgrade that node's kernel, or migrate the VM with --offline)"
        for node in state.nodes.values()
        if (names := feature_names(features & ~_supported(node)))
    }


def has_uncommon_features(state: ClusterState, node: str) -> bool:
    """Return whether a guest on `node` can use a feature that another node lacks."""
    return node in state.nodes and bool(incompatible_nodes(state, _supported(state.nodes[node])))
