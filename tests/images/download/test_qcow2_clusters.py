"""Clusters of compressed qcow2 images are located, and recompressed to identical bytes."""

from __future__ import annotations

import os
import random
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.images.download.delta_sources import split_at_clusters
from blixard.images.download.qcow2_clusters import compress_cluster, find_clusters
from tests.images.conftest import QemuImg

CLUSTER = 65536
PLAIN = range(9, 12)  # clusters that cannot be compressed


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    """4 MiB of words, with a hole and a part that cannot be compressed."""
    rng = random.Random(5)
    words = [rng.randbytes(rng.randrange(2, 12)) for _ in range(2000)]
    path = tmp_path / "disk.raw"
    with path.open("wb") as file:
        for number in range(64):
            text = b"".join(rng.choices(words, k=15000))[:CLUSTER]
            file.write(rng.randbytes(CLUSTER) if number in PLAIN else text)
        file.truncate(40 << 20)
    return path


@pytest.fixture
def compressed(disk: Path, qemu_img: QemuImg) -> Iterator[int]:
    """A descriptor of the compressed disk, open for reading and writing."""
    path = disk.with_suffix(".qcow2")
    qemu_img("convert", "-c", "-O", "qcow2", disk, path)
    fd = os.open(path, os.O_RDWR)
    yield fd
    os.close(fd)


def test_clusters_decompress_to_the_original_contents(compressed: int, disk: Path) -> None:
    clusters = find_clusters(compressed, os.fstat(compressed).st_size)
    assert clusters is not None
    assert clusters.can_recompress()
    complete = disk.read_bytes()
    contents = {clusters.read(number)[0] for number in range(len(clusters.offsets))}
    expected = {complete[at : at + CLUSTER] for at in range(0, 64 * CLUSTER, CLUSTER)}
    assert contents == expected - {complete[at * CLUSTER : (at + 1) * CLUSTER] for at in PLAIN}


@pytest.mark.parametrize("start", [0, 5 * CLUSTER, 6 * CLUSTER + 12345])
def test_slices_reassemble_to_the_original_bytes(compressed: int, start: int) -> None:
    size = os.fstat(compressed).st_size
    clusters = find_clusters(compressed, size)
    assert clusters is not None
    data = os.pread(compressed, 10 * CLUSTER, start)
    cut = list(split_at_clusters(clusters, start, memoryview(data)))
    assert b"".join(part.data for part in cut) == data
    assert max(len(part.data) for part in cut) <= CLUSTER
    packed = [part for part in cut if part.content is not None]
    assert len(packed) > 5
    for part in packed:
        assert part.content is not None
        assert compress_cluster(part.content)[part.start : part.start + len(part.data)] == part.data


@pytest.mark.parametrize("options", [[], ["-c", "-o", "compression_type=zstd"]])
def test_raw_uncompressed_and_zstd_images_have_no_clusters(
    disk: Path, qemu_img: QemuImg, options: list[str]
) -> None:
    path = disk.with_suffix(".other")
    qemu_img("convert", *options, "-O", "qcow2", disk, path)
    for image in (disk, path):
        with image.open("rb") as file:
            assert find_clusters(file.fileno(), image.stat().st_size) is None


def test_corrupt_tables_are_handled_safely(compressed: int) -> None:
    size = os.fstat(compressed).st_size
    (l1_offset,) = struct.unpack(">Q", os.pread(compressed, 8, 40))
    (l2_offset,) = struct.unpack(">Q", os.pread(compressed, 8, l1_offset))
    l2_offset &= 0x00FFFFFFFFFFFE00
    wild = [1 << 62 | number * 1021 for number in range(CLUSTER // 8)]
    os.pwrite(compressed, struct.pack(f">{len(wild)}Q", *wild), l2_offset)
    clusters = find_clusters(compressed, size)
    assert clusters is not None
    assert not clusters.can_recompress()
    data = os.pread(compressed, 4 * CLUSTER, 0)
    assert b"".join(part.data for part in split_at_clusters(clusters, 0, memoryview(data))) == data
    os.pwrite(compressed, struct.pack(">Q", 1 << 55), l1_offset)
    assert find_clusters(compressed, size) is None
    os.pwrite(compressed, struct.pack(">Q", 2**64 - CLUSTER), 40)
    assert find_clusters(compressed, size) is None
