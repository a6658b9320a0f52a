"""Finds the nodes that have an image. The answer depends on the content, never on one name.

A node stores each content once. A name that is added later lists only the node that imported it, so
the record of a single name can miss nodes that have the bytes.
"""

from __future__ import annotations

from collections.abc import Iterable

from blixard.model.record import ImageRecord
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import names_of


def sources(records: Iterable[ImageRecord]) -> frozenset[str]:
    """Return the nodes with an undamaged replica of the content that the records name."""
    return frozenset(node for image in records for node in image.sources)


def sources_of(state: ClusterState, sha256: str) -> frozenset[str]:
    """Return the nodes with an undamaged replica of the content."""
    return sources(names_of(state, sha256))


def holders_of(state: ClusterState, sha256: str) -> frozenset[str]:
    """Return the nodes with a replica of the content, including damaged replicas."""
    return frozenset(node for image in names_of(state, sha256) for node in image.holders)


def sources_of_image(state: ClusterState, image: ImageRecord) -> frozenset[str]:
    """As `sources_of`, for a record that need not be in the state yet."""
    return sources([image, *names_of(state, image.sha256)])
