"""A new version of an image is transferred as patches when that is worthwhile."""

from __future__ import annotations

import hashlib
import random
import zlib
from typing import TYPE_CHECKING

import pytest
from msgspec import structs

from blixard.dataplane.channel.ports import Link, SendStats
from blixard.images.blobs.layout import Layout, set_marker
from blixard.images.blobs.serving import open_stored
from blixard.images.download.incoming import open_incoming
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import CHUNK_BYTES, Manifest
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m
from blixard.images.swarm.bandwidth import BandwidthEstimator
from blixard.images.swarm.patch_encoder import PatchEncoder
from blixard.images.swarm.shared import SharedImage
from blixard.model.errors import BlixardError
from blixard.model.transfer import Transfer
from tests.images.conftest import QemuImg

if TYPE_CHECKING:
    from tests.images.swarm.conftest import Lab


def put(lab: Lab, node: str, content: bytes) -> Manifest:
    """Store an image on a node."""
    chunker = Chunker()
    chunker.feed(content)
    manifest = chunker.finish(hashlib.sha256(content).hexdigest())
    incoming = open_incoming(lab.path / node, manifest)
    for index in incoming.missing():
        incoming.put(index, content[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES])
    incoming.finish()
    incoming.close()
    return manifest


def shifted(old: bytes, start: int) -> bytes:
    """Return a new version in which the data after `start` is shifted and slightly changed."""
    new = bytearray(old[:start] + random.Random(3).randbytes(1000) + old[start:])
    for at in range(start + CHUNK_BYTES, len(new), 2000):
        new[at] ^= 1
    return bytes(new)


class Versions:
    """Two nodes that have the old version. Node a also has the new version."""

    def __init__(self, lab: Lab, old: bytes, new: bytes) -> None:
        self.lab = lab
        self.node = lab.add("b")
        lab.add("a")
        self.old = put(lab, "a", old)
        put(lab, "b", old)
        self.new = put(lab, "a", new)

    def fetch(
        self, max_bytes_per_second: int | None = 1 << 30, *, is_distant: bool = False
    ) -> Transfer:
        """Fetch the new version to node b, and return the final state of the transfer."""
        updates: list[Transfer] = []
        order = FetchOrder(
            sha256=self.new.sha256,
            size_bytes=self.new.size_bytes,
            holders=("a",),
            near=("absent",),
            distant=("a",) if is_distant else (),
            max_bytes_per_second=max_bytes_per_second,
        )
        self.node.fetch(order, updates.append)
        new = Layout(self.lab.path / "b").image(self.new.sha256).read_bytes()
        assert hashlib.sha256(new).hexdigest() == self.new.sha256
        return updates[-1]


@pytest.fixture
def versions(lab: Lab) -> Versions:
    old = random.Random(3).randbytes(64 * CHUNK_BYTES)
    return Versions(lab, old, shifted(old, 4 * CHUNK_BYTES))


@pytest.fixture
def compressed_versions(lab: Lab, qemu_img: QemuImg) -> Versions:
    old = b"".join(b"m%x " % draw for draw in random.Random(3).choices(range(10**12), k=600_000))
    compressed = []
    for content in (old, shifted(old, 10 * CHUNK_BYTES)):
        path = lab.path / "version"
        path.write_bytes(content + bytes(-len(content) % 512))
        qemu_img("convert", "-c", "-O", "qcow2", path, lab.path / "version.qcow2")
        compressed.append((lab.path / "version.qcow2").read_bytes())
    return Versions(lab, compressed[0], compressed[1])


def test_new_version_is_sent_as_patches_under_a_rate_limit(versions: Versions) -> None:
    assert versions.fetch().wire_bytes < versions.new.size_bytes / 20


def test_another_region_always_gets_patches(
    versions: Versions, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(BandwidthEstimator, "update", lambda estimator, stats: None)
    assert versions.fetch(None, is_distant=True).wire_bytes < versions.new.size_bytes / 20


def test_fast_link_gets_complete_chunks(
    versions: Versions, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Disable the estimator, because a busy host would make the link look slow.
    monkeypatch.setattr(BandwidthEstimator, "update", lambda estimator, stats: None)
    transfer = versions.fetch(None)
    assert transfer.reused_bytes == 4 * CHUNK_BYTES
    assert transfer.wire_bytes == versions.new.size_bytes - transfer.reused_bytes


@pytest.mark.slow
def test_compressed_image_is_sent_as_patches(compressed_versions: Versions) -> None:
    assert compressed_versions.fetch().wire_bytes < compressed_versions.new.size_bytes / 5


def test_node_with_a_different_compressor_gets_compressed_chunks(
    compressed_versions: Versions, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.images.swarm.patch_decoder.compress_cluster", zlib.compress)
    transfer = compressed_versions.fetch()
    assert transfer.wire_bytes > compressed_versions.new.size_bytes / 2
    assert transfer.sources[0].problem == ""


def test_corrupt_local_base_is_not_blamed_on_the_peer(versions: Versions) -> None:
    path = Layout(versions.lab.path / "b").image(versions.old.sha256)
    path.chmod(0o600)
    with path.open("r+b") as file:
        file.seek(20 * CHUNK_BYTES)
        file.write(bytes(20 * CHUNK_BYTES))
    assert versions.fetch().sources[0].problem == ""


class TamperingLink:
    """A link that changes fields of the patch messages."""

    def __init__(self, link: Link, change: dict[str, object]) -> None:
        self._link = link
        self._change = change
        self.peer = link.peer
        self.carrier = link.carrier
        self.send = link.send
        self.send_stats = link.send_stats
        self.close = link.close

    def receive(self) -> tuple[bytes, memoryview] | None:
        """Return the next frame, modified."""
        frame = self._link.receive()
        if frame is not None and isinstance(output := m.decode_from_server(frame[0]), m.Patches):
            return m.encode(structs.replace(output, **self._change)), frame[1]
        return frame


@pytest.mark.parametrize(
    "change",
    [
        {"base": "../../etc/passwd"},
        {"base": "f" * 64},
        {"parts": ()},
        {"parts": (m.PatchPart(1 << 40, (1 << 40,), CHUNK_BYTES),)},
        {"parts": (m.PatchPart(100, (-1,), CHUNK_BYTES),)},
        {"parts": (m.PatchPart(100, (1, 2, 3), CHUNK_BYTES),)},
        {"parts": (m.PatchPart(100, (), 1 << 40, 0, CHUNK_BYTES),)},
        {"parts": (m.PatchPart(100, (), CHUNK_BYTES, 0, CHUNK_BYTES),)},
        {"parts": (m.PatchPart(0, (), 0),) * 1000 + (m.PatchPart(100, (1,), CHUNK_BYTES),)},
    ],
)
def test_peer_that_sends_invalid_patches_is_dropped(
    versions: Versions, change: dict[str, object]
) -> None:
    versions.lab.network.wrap = lambda _, link: TamperingLink(link, change)
    with pytest.raises(BlixardError, match="a: the peer sent an invalid patch"):
        versions.fetch()


def test_repair_reuses_the_undamaged_chunks(versions: Versions) -> None:
    layout = Layout(versions.lab.path / "b")
    path = layout.image(versions.old.sha256)
    path.chmod(0o600)
    with path.open("r+b") as file:
        file.seek(20 * CHUNK_BYTES)
        file.write(b"rot")
    set_marker(layout.damage_marker(versions.old.sha256), True)
    updates: list[Transfer] = []
    order = FetchOrder(
        sha256=versions.old.sha256, size_bytes=versions.old.size_bytes, holders=("a",)
    )
    versions.node.fetch(order, updates.append)
    assert updates[-1].wire_bytes == CHUNK_BYTES
    assert hashlib.sha256(path.read_bytes()).hexdigest() == versions.old.sha256
    assert not layout.damage_marker(versions.old.sha256).exists()


MIB = 1 << 20


@pytest.mark.parametrize(
    ("stats", "patched"),
    [
        (SendStats(MIB, 0.01), False),
        (SendStats(MIB, 0.08), True),
        (SendStats(100_000, 0.08), False),
        (SendStats(MIB, 0.08, round_trip_seconds=0.02), False),
        (SendStats(10 * MIB, 0.8, round_trip_seconds=0.02), True),
    ],
    ids=["fast", "slow", "too little to tell", "far", "far and slow"],
)
def test_slow_link_gets_patches(versions: Versions, stats: SendStats, patched: bool) -> None:
    stored = open_stored(versions.lab.path / "a", versions.new.sha256)
    shared = SharedImage(stored.manifest, stored.fileno(), is_complete=True)
    patcher = PatchEncoder(shared, lambda _: None)
    patcher.update_bandwidth(SendStats(0, 0.0))
    patcher.update_bandwidth(stats)
    zeros = memoryview(bytes(versions.new.length(0)))
    assert (patcher.encode(0, 1, zeros, ()) is not None) == patched
    patcher.close()
    shared.release()
    stored.close()
