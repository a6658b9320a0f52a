"""Finds the nodes that have an image. The lookup is by the SHA-256 of its content, not by name.

Several image records can name the same content, which a node stores only once. A new record lists
only the node that imported it, so a single record can omit nodes that have the content.
"""

from __future__ import annotations

from collections.abc import Iterable

from blixard.model.replicated.records import ImageRecord
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256


def source_nodes(records: Iterable[ImageRecord]) -> frozenset[str]:
    """Return the nodes with an undamaged replica of the content that the records name."""
    return frozenset(node for image in records for node in image.sources)


def source_nodes_of(state: ClusterState, sha256: str) -> frozenset[str]:
    """Return the nodes with an undamaged replica of the content."""
    return source_nodes(records_with_sha256(state, sha256))


def replica_nodes_of(state: ClusterState, sha256: str) -> frozenset[str]:
    """Return the nodes with a replica of the content, including damaged replicas."""
    return frozenset(node for image in records_with_sha256(state, sha256) for node in image.holders)


def source_nodes_of_record(state: ClusterState, image: ImageRecord) -> frozenset[str]:
    """Return the nodes with an undamaged replica of `image`, which need not be in the state yet."""
    return source_nodes([image, *records_with_sha256(state, image.sha256)])
