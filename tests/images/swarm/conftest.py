"""Nodes with their own stores that fetch images from each other."""

from __future__ import annotations

import hashlib
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.images.blobs.layout import Layout
from blixard.images.download.incoming import open_incoming
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import CHUNK_BYTES, HashKind, Manifest
from blixard.images.ports import FetchOrder
from blixard.images.swarm.engine import Swarm
from tests.support.images.swarm_network import SwarmNetwork


class Lab:
    """A test image, and a simulated network of nodes that exchange it."""

    def __init__(self, path: Path, kind: HashKind = HashKind.BLAKE3) -> None:
        self.path = path
        self.network = SwarmNetwork()
        random_bytes = random.Random(7).randbytes
        self.content = b"".join(
            [
                random_bytes(300 * CHUNK_BYTES),
                bytes(40 * CHUNK_BYTES),
                random_bytes(100 * CHUNK_BYTES + 1000),
            ]
        )
        chunker = Chunker(kind=kind)
        chunker.feed(self.content)
        self.manifest: Manifest = chunker.finish(hashlib.sha256(self.content).hexdigest())

    def add(self, node: str) -> Swarm:
        """Add a node with an empty store."""
        root = self.path / node
        Layout(root).create_directories()
        swarm = self.network.swarms[node] = Swarm(root, node, self.network.dial_from(node))
        return swarm

    def add_seed(self, node: str) -> Swarm:
        """Add a node that has the complete image."""
        swarm = self.add(node)
        incoming = open_incoming(self.path / node, self.manifest)
        for index in incoming.missing():
            incoming.put(index, self.content[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES])
        incoming.finish()
        incoming.close()
        return swarm

    def order(self, *holders: str, others: tuple[str, ...] = ()) -> FetchOrder:
        """Return a fetch order for the image."""
        return FetchOrder(
            sha256=self.manifest.sha256,
            size_bytes=self.manifest.size_bytes,
            manifest_digest=self.manifest.digest,
            holders=holders,
            others=others,
        )

    def has_image(self, node: str) -> bool:
        """Whether a node's store has the image, bit for bit."""
        return Layout(self.path / node).image(self.manifest.sha256).read_bytes() == self.content


@pytest.fixture
def lab(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Lab]:
    """The optional parameter is the hash kind of the manifest."""
    lab = Lab(tmp_path, getattr(request, "param", HashKind.BLAKE3))
    yield lab
    lab.network.close()
