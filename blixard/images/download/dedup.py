"""Deduplicates an incoming image by copying the chunks that other local images contain."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from blixard.fileio.descriptors import closing_fd
from blixard.images.blobs import manifests
from blixard.images.blobs.errors import storage_errors
from blixard.images.blobs.layout import Layout
from blixard.images.download.incoming import IncomingImage
from blixard.images.formats.manifest import HashKind, Manifest, chunk_digest

SAMPLES = 32
"""The sample size for testing whether a stored image shares chunks with the incoming image.

A sample is needed if the two images' manifests (lists of chunk digests) use different hash
algorithms, because the digests then cannot be compared. The sample consists of this many chunks
from the start of the image, plus the same number spread across the image.
"""


def reuse_local_chunks(
    root: Path, incoming: IncomingImage, progress: Callable[[], None] = lambda: None
) -> tuple[str, ...]:
    """Copy missing chunks from stored images; return the images that share chunks with `incoming`.

    Each chunk is verified. An unreadable or corrupt chunk simply stays missing. Intact chunks of
    damaged images are used too, so fetching a damaged image again transfers only its damaged
    chunks. Blocking; call this before fetching any chunks.

    :param root: the directory of the image store.
    :param progress: called for each chunk that is read or copied; may raise to stop the copying.
    :return: the SHA-256 hashes of the images that share chunks, sorted by the number of shared
        chunks in descending order. These images are probably similar, so the remaining chunks may
        be sent as deltas against them.
    :raises BlixardError: RESOURCE_EXHAUSTED if the disk is full.
    """
    layout, shared_counts = Layout(root), Counter[str]()
    with storage_errors(root, "search other images for reusable chunks"):
        paths, kind = layout.find_images(), incoming.manifest.kind
        if not paths:
            return ()
        chunks = ChunkIndex(incoming.manifest)
        for path in paths:
            source = manifests.load(layout, path.name, (kind, *HashKind))
            if source is None:
                continue
            with (
                suppress(FileNotFoundError),  # deleted meanwhile
                closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)) as fd,
            ):
                if source.kind is kind:
                    matches = chunks.find_in_image(source)
                else:
                    matches = _match_by_rehashing(chunks, source, fd, progress)
                for index, source_index in matches:
                    shared_counts[path.name] += 1
                    if incoming.copy(index, fd, source_index * source.chunk_bytes):
                        progress()
    return tuple(sha256 for sha256, _ in shared_counts.most_common())


def _match_by_rehashing(
    chunks: ChunkIndex, source: Manifest, fd: int, progress: Callable[[], None]
) -> Iterator[tuple[int, int]]:
    """Yield ``(index, source_index)`` for each chunk that the image `source` also contains.

    The manifest of `source` uses another hash algorithm, so its chunks must be read and hashed
    again. A sample of the chunks is hashed first. The entire image is read only if the sample
    contains a match.
    """

    def digests(indexes: Iterable[int]) -> Iterator[tuple[int, bytes]]:
        for source_index in indexes:
            progress()
            try:
                data = os.pread(fd, source.length(source_index), source_index * source.chunk_bytes)
            except OSError:  # skip an unreadable chunk
                continue
            yield source_index, chunk_digest(data, chunks.kind)

    nonzero = [
        source_index for source_index in range(source.count) if not source.is_zero(source_index)
    ]
    sample = {*nonzero[:SAMPLES], *nonzero[:: max(1, len(nonzero) // SAMPLES)]}
    if any(chunks.find_in_digests(digests(sorted(sample)))):
        yield from chunks.find_in_digests(digests(nonzero))


class ChunkIndex:
    """An index of an image's non-zero chunks by digest. No I/O.

    The index uses about 100 bytes per chunk of this image. Searching other images for these chunks
    does not enlarge the index.
    """

    def __init__(self, manifest: Manifest) -> None:
        self.kind = manifest.kind
        self._manifest = manifest
        self._last_by_prefix: dict[
            int, int
        ] = {}  # digest prefix -> the last chunk with that prefix
        self._previous_chunk: dict[
            int, int
        ] = {}  # chunk -> the previous chunk with the same prefix
        for index in range(manifest.count):
            if not manifest.is_zero(index):
                key = _key(manifest.digest_at(index))
                if key in self._last_by_prefix:
                    self._previous_chunk[index] = self._last_by_prefix[key]
                self._last_by_prefix[key] = index

    def find_in_image(self, source: Manifest) -> Iterator[tuple[int, int]]:
        """Yield ``(index, source_index)`` for each chunk that the image `source` also contains."""
        return self.find_in_digests(enumerate(map(source.digest_at, range(source.count))))

    def find_in_digests(self, digests: Iterable[tuple[int, bytes]]) -> Iterator[tuple[int, int]]:
        """Yield ``(index, source_index)`` for each chunk that matches one of `digests`.

        :param digests: ``(source_index, digest)`` pairs for some chunks of the source image.
        """
        repeated = set[int]()
        for source_index, digest in digests:
            key = _key(digest)
            index = self._last_by_prefix.get(key)
            if (
                index in self._previous_chunk
            ):  # handle a repeated digest once, to avoid quadratic time
                if key in repeated:
                    continue
                repeated.add(key)
            while index is not None:
                if self._manifest.digest_at(index) == digest:
                    yield index, source_index
                index = self._previous_chunk.get(index)


def _key(digest: bytes) -> int:
    return int.from_bytes(digest[:8], "little")
