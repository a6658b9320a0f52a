"""Encodes chunks as deltas for a receiver that has an older version of the image. No I/O.

A patch is a Zstandard frame (RFC 8878) that holds one chunk. The frame's dictionary is called the
*reference*, and consists of similar chunks of the older version. Both the sender and the receiver
have that version. Similar chunks are found by comparing short samples of their content. Samples are
selected by their content and not by their position in the image, so files that were moved and
programs that were rebuilt still match.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import zstandard

REFERENCES_MAX = 8
"""The maximum number of chunks of the older version that one patch may refer to."""

WORKERS_MAX = 4
_ZSTD_LEVEL = 3
_SAMPLES_MAX = 300_000  # about 100 bytes of memory each
# The approximate number of samples kept for a 64 KiB chunk at the minimum sampling interval. An
# interval of N keeps one in N samples.
_SAMPLES_PER_CHUNK = 16
_SAMPLING_INTERVAL_MIN = 32

# A sample is 16 bytes long and starts with one of four byte values that are common in code and
# text. About one position in 64 holds such a value.
_SAMPLE = re.compile(rb"[%m\xb9\xe8].{15}", re.DOTALL)


class BadPatchError(Exception):
    """The bytes are not a valid patch for a chunk of the expected length."""


def make_patch(chunk: bytes | memoryview, reference: bytes = b"") -> bytes:
    """Return the patch from `reference` to `chunk`. Without a reference, this only compresses."""
    return zstandard.ZstdCompressor(level=_ZSTD_LEVEL, dict_data=_dictionary(reference)).compress(
        chunk
    )


def apply_patch(patch: bytes | memoryview, reference: bytes, length: int) -> bytes:
    """Reconstruct a chunk from its patch and reference. The caller must verify the result.

    :param length: the chunk's length, which also limits the decompressed size.
    :raises BadPatchError: if the patch is invalid.
    """
    try:
        if zstandard.frame_content_size(patch) != length:
            raise BadPatchError(f"the patch does not produce a chunk of {length} bytes")
        decompressor = zstandard.ZstdDecompressor(dict_data=_dictionary(reference))
        return decompressor.decompress(patch, max_output_size=length)
    except zstandard.ZstdError as error:
        raise BadPatchError(f"the patch cannot be decompressed: {error}") from error


def new_worker_pool() -> ThreadPoolExecutor:
    """Return a thread pool for making and applying patches, which mostly runs without the GIL."""
    return ThreadPoolExecutor(min(WORKERS_MAX, os.cpu_count() or 1), "patch")


def _dictionary(reference: bytes) -> zstandard.ZstdCompressionDict | None:
    if not reference:
        return None
    return zstandard.ZstdCompressionDict(reference, dict_type=zstandard.DICT_TYPE_RAWCONTENT)


class SimilarityIndex:
    """An index that finds the chunks of an image that are similar to a given chunk.

    The index uses at most 40 MB, because fewer samples per chunk are kept for a large image.

    :param chunks: the maximum number of chunks that will be added.
    """

    def __init__(self, chunks: int) -> None:
        self._sampling_interval = _SAMPLING_INTERVAL_MIN
        while (
            chunks * _SAMPLES_PER_CHUNK * _SAMPLING_INTERVAL_MIN
            > _SAMPLES_MAX * self._sampling_interval
        ):
            self._sampling_interval *= 2
        self._chunk_by_sample: dict[int, int] = {}

    def add(self, index: int, chunk: bytes) -> None:
        """Add a chunk of the image to the index."""
        for sample in self._samples(chunk):
            self._chunk_by_sample.setdefault(sample, index)

    def find_similar(self, chunk: bytes) -> tuple[int, ...]:
        """Return the indexes of the most similar chunks, with the best match last.

        The chunks form a Zstandard dictionary in this order, and Zstandard encodes matches near the
        end of its dictionary in fewer bits.
        """
        chunk_by_sample = self._chunk_by_sample
        votes = Counter(
            chunk_by_sample[sample] for sample in self._samples(chunk) if sample in chunk_by_sample
        )
        return tuple(index for index, _ in reversed(votes.most_common(REFERENCES_MAX)))

    def _samples(self, chunk: bytes) -> list[int]:
        # Selection depends only on a sample's content, so both images keep the same samples.
        interval = self._sampling_interval
        return [sample for sample in map(hash, _SAMPLE.findall(chunk)) if not sample % interval]
