"""Both kinds of manifest are served, and a confirmed manifest skips the hash of the whole file."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.images.blobs import manifests
from blixard.images.blobs.layout import Layout
from blixard.images.download.dedup import SAMPLES, reuse_local_chunks
from blixard.images.download.incoming import ChunkMismatchError, open_incoming
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import (
    CHUNK_BYTES,
    HashKind,
    Manifest,
    chunk_digest,
    decode,
    encode,
)
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Priority
from tests.images.swarm.conftest import Lab

OTHER = {HashKind.SHA256: HashKind.BLAKE3, HashKind.BLAKE3: HashKind.SHA256}


def manifest_of(content: bytes, kind: HashKind, sha256: str = "") -> Manifest:
    chunker = Chunker(kind=kind)
    chunker.feed(content)
    return chunker.finish(sha256 or chunk_digest(content).hex())


@pytest.fixture
def root(tmp_path: Path) -> Path:
    Layout(tmp_path / "store").create_directories()
    return tmp_path / "store"


def test_encoding_of_both_kinds_is_stable() -> None:
    old, new = (manifest_of(b"", kind) for kind in HashKind)
    assert encode(old).startswith(b"\x84") and b"kind" not in encode(old)
    # The first of BLAKE3's own test vectors.
    assert chunk_digest(b"", HashKind.BLAKE3).hex().startswith("af1349b9f5f9a1a6a0404dea36dcc949")
    assert (HashKind.from_digest(old.digest), HashKind.from_digest(new.digest)) == tuple(HashKind)
    assert decode(encode(new), new.digest) == new
    with pytest.raises(BlixardError, match="digest uses sha256, but its chunk digests use blake3"):
        decode(encode(new), chunk_digest(encode(new)).hex())


@pytest.mark.parametrize("lab", HashKind, indirect=True)
def test_source_serves_the_requested_kind(lab: Lab) -> None:
    lab.add_seed("a")
    other = manifest_of(lab.content, OTHER[lab.manifest.kind])
    order = replace(lab.order("a"), manifest_digest=other.digest)
    assert lab.add("b").fetch(order, lambda _: None).manifest_digest == other.digest
    assert lab.has_image("b")
    layout = Layout(lab.path / "a")
    manifests.remove_orphans(layout)
    assert {manifests.load(layout, other.sha256, [kind]) for kind in HashKind} == {
        lab.manifest,
        other,
    }
    layout.image(other.sha256).unlink()
    manifests.remove_orphans(layout)
    assert not list(layout.manifests.iterdir())


@pytest.mark.parametrize("kind", HashKind)
def test_a_wrong_bit_is_found_in_any_chunk(root: Path, kind: HashKind) -> None:
    content = os.urandom(16 * CHUNK_BYTES - 1000)
    incoming = open_incoming(root, manifest_of(content, kind), is_confirmed=True)
    for index in range(16):
        wrong = bytearray(content)
        wrong[index * CHUNK_BYTES + index] ^= 1
        with pytest.raises(ChunkMismatchError, match=f"chunk {index} of"):
            incoming.put(0, wrong)
    assert incoming.missing().count() == 16
    incoming.discard()


def test_only_a_confirmed_manifest_is_trusted(lab: Lab) -> None:
    """The bytes of one image, with a manifest that names the SHA-256 of another."""
    forged = manifest_of(lab.content, HashKind.BLAKE3, sha256="ab" * 32)
    lab.add("liar")
    layout = Layout(lab.path / "liar")
    layout.image(forged.sha256).parent.mkdir()
    layout.image(forged.sha256).write_bytes(lab.content)
    manifests.save(layout, forged)
    order = replace(lab.order("liar"), sha256=forged.sha256, manifest_digest=forged.digest)
    for node, unconfirmed in (
        ("a", order), ("b", replace(order, manifest_digest="", is_confirmed=True)),
    ):  # fmt: skip
        with pytest.raises(BlixardError, match="does not describe image abab"):
            lab.add(node).fetch(unconfirmed, lambda _: None)
        assert not Layout(lab.path / node).find_images()
    assert lab.add("c").fetch(replace(order, is_confirmed=True), lambda _: None)


@pytest.mark.parametrize("damage", ["a byte", "all of it"])
def test_resumed_transfer_is_fully_hashed_even_if_confirmed(root: Path, damage: str) -> None:
    content = os.urandom(2 * CHUNK_BYTES)
    manifest = manifest_of(content, HashKind.BLAKE3)
    incoming = open_incoming(root, manifest, is_confirmed=True)
    incoming.put(0, content[:CHUNK_BYTES])
    incoming.close()
    with (root / "arriving" / manifest.sha256).open("r+b") as file:
        file.write(bytes([content[0] ^ 1])) if damage == "a byte" else file.truncate(0)
    incoming = open_incoming(root, manifest, is_confirmed=True)
    incoming.put(1, content[CHUNK_BYTES:])
    with pytest.raises(BlixardError, match="returned different data than was written"):
        incoming.finish()
    assert list(incoming.missing()) == [0]
    incoming.discard()


@pytest.mark.parametrize("kind", HashKind)
def test_chunks_come_from_an_image_of_the_other_kind(root: Path, kind: HashKind) -> None:
    old, unrelated = (os.urandom(4 * SAMPLES * CHUNK_BYTES) for _ in range(2))
    for content in (old, unrelated):
        incoming = open_incoming(root, manifest_of(content, OTHER[kind]))
        incoming.put(0, content)
        incoming.finish()
        incoming.close()
    new = os.urandom(CHUNK_BYTES) + old[len(old) // 2 :]
    incoming, steps = open_incoming(root, manifest_of(new, kind)), []
    assert reuse_local_chunks(root, incoming, lambda: steps.append(1)) == (chunk_digest(old).hex(),)
    assert list(incoming.missing()) == [0]
    # Two samples, the complete old image, and the copy. The unrelated image is only sampled.
    assert len(steps) < (2 * 2 + 4 + 2) * SAMPLES
    incoming.discard()


@pytest.mark.parametrize("tail", [b"", b"\0" * 10, b"\1"])
def test_the_chunks_of_zeros_are_found(tail: bytes) -> None:
    zeros, ones = bytes(CHUNK_BYTES), b"\1" * CHUNK_BYTES
    manifest = manifest_of(zeros + ones + zeros * 2 + tail, HashKind.BLAKE3)
    assert list(manifest.zero_chunks()) == list(filter(manifest.is_zero, range(manifest.count)))


def test_page_cache_is_dropped_only_if_no_reader_is_expected(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.add_seed("a")
    advise, dropped = os.posix_fadvise, []

    def noted(fd: int, offset: int, length: int, advice: int) -> None:
        if advice == os.POSIX_FADV_DONTNEED:
            dropped.append(length)
        advise(fd, offset, length, advice)

    monkeypatch.setattr(os, "posix_fadvise", noted)
    order = replace(lab.order("a"), is_confirmed=True)
    lab.add("boots").fetch(replace(order, priority=Priority.BOOT), lambda _: None)
    lab.add("relays").fetch(replace(order, others=("other",)), lambda _: None)
    assert not dropped
    lab.add("alone").fetch(order, lambda _: None)
    assert set(dropped) == {lab.manifest.size_bytes}


@pytest.mark.parametrize("chunk", [300, 310], ids=["next to data", "inside a large hole"])
def test_resumed_transfer_repairs_stray_data_in_a_hole(lab: Lab, chunk: int) -> None:
    lab.add_seed("seed")
    swarm = lab.add("a")
    open_incoming(lab.path / "a", lab.manifest).close()
    with (lab.path / "a" / "arriving" / lab.manifest.sha256).open("r+b") as file:
        os.pwrite(file.fileno(), b"stray", chunk * CHUNK_BYTES)
    try:
        swarm.fetch(lab.order("seed"), lambda _: None)
    except BlixardError as error:  # unless the seed had already offered the damaged piece
        if error.code is not Code.UNAVAILABLE or "returned different data" not in error.message:
            raise
        swarm.fetch(lab.order("seed"), lambda _: None)
    assert lab.has_image("a")
