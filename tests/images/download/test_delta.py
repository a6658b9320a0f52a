"""Patches are small if an older version is similar, and are either correct or rejected."""

from __future__ import annotations

import random
import zlib

import pytest
import zstandard
from hypothesis import given
from hypothesis import strategies as st

from blixard.images.download.delta import BadPatchError, SimilarityIndex, apply_patch, make_patch
from blixard.images.formats.manifest import CHUNK_BYTES

RANDOM = random.Random(7)
OLD = [RANDOM.randbytes(CHUNK_BYTES) for _ in range(40)]


@given(st.binary(max_size=5000), st.binary(max_size=5000))
def test_patch_round_trip_restores_the_chunk(chunk: bytes, reference: bytes) -> None:
    assert apply_patch(make_patch(chunk, reference), reference, len(chunk)) == chunk


def test_shifted_and_slightly_changed_chunk_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    # `hash` selects different samples in each process, and a few selections change the ranking.
    monkeypatch.setattr("blixard.images.download.delta.hash", zlib.crc32, raising=False)
    similarity = SimilarityIndex(len(OLD))
    for index, chunk in enumerate(OLD):
        similarity.add(index, chunk)
    shifted = bytearray((OLD[7] + OLD[30])[20001 : 20001 + CHUNK_BYTES])
    for at in range(0, CHUNK_BYTES, 500):
        shifted[at] ^= 1
    found = similarity.find_similar(bytes(shifted))
    assert found[-1] == 7 and 30 in found
    reference = b"".join(OLD[index] for index in found)
    patch = make_patch(bytes(shifted), reference)
    assert len(patch) < CHUNK_BYTES / 20
    assert apply_patch(patch, reference, CHUNK_BYTES) == shifted
    assert similarity.find_similar(RANDOM.randbytes(CHUNK_BYTES)) == ()


def test_samples_of_a_large_image_are_bounded() -> None:
    few, many = SimilarityIndex(100), SimilarityIndex(10_000_000)
    for index, chunk in enumerate(OLD):
        few.add(index, chunk)
        many.add(index, chunk)
    assert len(many._chunk_by_sample) < len(few._chunk_by_sample) / 50


@pytest.mark.parametrize(
    "patch",
    [
        b"",
        b"no frame at all",
        make_patch(b"x" * 101),
        make_patch(b"x" * 100)[:-1],
        zstandard.ZstdCompressor(write_content_size=False).compress(b"x" * 100),
    ],
)
def test_invalid_patch_is_rejected(patch: bytes) -> None:
    with pytest.raises(BadPatchError):
        apply_patch(patch, b"", 100)
