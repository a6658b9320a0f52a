from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from blixard.fileio.sparse import BLOCK_BYTES, data_runs
from blixard.images.importing.writer import BUFFER_BYTES, ImageWriter

# Each piece is a length and a byte value. Zero is as likely as all other values together.
PIECES = st.lists(
    st.tuples(
        st.integers(1, 4 * BLOCK_BYTES) | st.sampled_from([BLOCK_BYTES, BUFFER_BYTES]),
        st.just(0) | st.integers(1, 255),
    ),
    max_size=12,
)


@contextmanager
def importing(path: Path) -> Iterator[ImageWriter]:
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
    importer = ImageWriter(fd)
    try:
        yield importer
    finally:
        importer.close()
        os.close(fd)


def data_blocks(path: Path) -> set[int]:
    """The numbers of the blocks that the file system says hold data."""
    blocks: set[int] = set()
    with path.open("rb") as file:
        size, position = os.fstat(file.fileno()).st_size, 0
        while position < size:
            try:
                start = os.lseek(file.fileno(), position, os.SEEK_DATA)
            except OSError:
                break
            position = os.lseek(file.fileno(), start, os.SEEK_HOLE)
            blocks.update(range(start // BLOCK_BYTES, -(-position // BLOCK_BYTES)))
    return blocks


def nonzero_blocks(content: bytes) -> set[int]:
    return {
        start // BLOCK_BYTES
        for start in range(0, len(content), BLOCK_BYTES)
        if any(content[start : start + BLOCK_BYTES])
    }


@given(pieces=PIECES, through_holes=st.booleans())
@settings(deadline=None, max_examples=60)
def test_any_stream_keeps_its_content_its_hash_and_its_holes(
    tmp_path_factory: pytest.TempPathFactory, pieces: list[tuple[int, int]], through_holes: bool
) -> None:
    path = tmp_path_factory.getbasetemp() / "importing.raw"
    content = b"".join(bytes([value]) * length for length, value in pieces)
    with importing(path) as importer:
        for length, value in pieces:
            if through_holes and not value:
                importer.feed_zeros(length)
            else:
                importer.feed(bytes([value]) * length)
        assert importer.size == len(content)
        assert importer.finish() == hashlib.sha256(content).hexdigest()
    assert path.read_bytes() == content
    assert data_blocks(path) == nonzero_blocks(content)


@given(st.lists(st.booleans(), max_size=40), st.integers(0, BLOCK_BYTES - 1), st.booleans())
def test_runs_are_the_longest_stretches_that_hold_data(
    blocks: list[bool], tail: int, tail_has_data: bool
) -> None:
    content = b"".join((b"\0" * (BLOCK_BYTES - 1)) + bytes([block]) for block in blocks)
    content += b"\0" * (tail - 1) + bytes([tail_has_data]) if tail else b""
    buffer = bytearray(content) + b"left over from the buffer's last use"
    runs = list(data_runs(memoryview(buffer)[: len(content)]))
    covered = {
        block for start, stop in runs for block in range(start // 4096, -(-stop // BLOCK_BYTES))
    }
    assert covered == nonzero_blocks(content)
    assert all(stop <= len(content) for _, stop in runs)
    assert all(before[1] < after[0] for before, after in pairwise(runs))


def test_a_large_hole_takes_no_space(tmp_path: Path) -> None:
    path = tmp_path / "hole.raw"
    expected = hashlib.sha256(b"boot" + bytes(64 * 2**20))
    with importing(path) as importer:
        importer.feed(b"boot")
        importer.feed_zeros(64 * 2**20)
        assert importer.finish() == expected.hexdigest()
    facts = path.stat()
    assert facts.st_size == 64 * 2**20 + 4
    assert facts.st_blocks * 512 <= BLOCK_BYTES


def test_zeros_fed_in_the_middle_of_a_block_keep_later_blocks_aligned(tmp_path: Path) -> None:
    path = tmp_path / "image.raw"
    content = b"x" * 100 + bytes(2 * BLOCK_BYTES) + b"y" + bytes(3 * BLOCK_BYTES)
    with importing(path) as importer:
        importer.feed(content[:100])
        importer.feed_zeros(2 * BLOCK_BYTES)
        importer.feed(content[100 + 2 * BLOCK_BYTES :])
        assert importer.finish() == hashlib.sha256(content).hexdigest()
    assert path.read_bytes() == content
    assert data_blocks(path) == {0, 2}


def test_a_buffer_is_not_reused_before_it_is_hashed(tmp_path: Path) -> None:
    """Feeds more distinct buffers than the pool has, so an early reuse changes the hash."""
    content = [bytes([number]) * BUFFER_BYTES for number in range(1, 24)]
    with importing(tmp_path / "image.raw") as importer:
        for buffer in content:
            importer.feed(buffer)
        assert importer.finish() == hashlib.sha256(b"".join(content)).hexdigest()


def test_full_disk_is_reported_by_the_failing_write(small_disk: Path) -> None:
    with importing(small_disk / "image.raw") as importer, pytest.raises(OSError, match="No space"):
        importer.feed(b"x" * 5 * 2**20)
