"""What an image that arrives need not be sent, because other images on this node have it."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from blixard.images import manifests
from blixard.images.arriving import Arriving
from blixard.images.failures import storage_errors
from blixard.images.layout import Layout
from blixard.images.manifest import Kind, Manifest, chunk_digest

SAMPLES = 32
"""Of an image with another kind of manifest, so many chunks at its beginning and as many all over
it are read to see whether it has anything in common with what arrives."""


def reuse(
    root: Path, arriving: Arriving, progress: Callable[[], None] = lambda: None
) -> tuple[str, ...]:
    """Copy the missing chunks that stored images have; the images that have any of it then.

    Each chunk is verified before it counts. What cannot be read, or is another by now, stays
    missing, and nobody is to blame. Also an image that is known to be damaged gives what is sound
    of it, so that its repair fetches the rest alone. Blocking; call it before chunks are fetched.

    :param root: the directory of the image store.
    :param progress: called after each chunk that was read or copied; whatever it raises ends the
        copying.
    :return: SHA-256s, those with most in common first: what is still missing may be like theirs.
    :raises BlixardError: RESOURCE_EXHAUSTED when the disk is full.
    """
    layout, common = Layout(root), Counter[str]()
    with storage_errors(root, "look for what other images have"):
        paths, kind = layout.find_images(), arriving.manifest.kind
        if not paths:
            return ()
        chunks = Chunks(arriving.manifest)
        for path in paths:
            source = manifests.load(layout, path.name, (kind, *Kind))
            if source is None:
                continue
            with suppress(FileNotFoundError):  # deleted meanwhile
                fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
                try:
                    if source.kind is kind:
                        found = chunks.found_in(source)
                    else:
                        found = _read_for(chunks, source, fd, progress)
                    for index, there in found:
                        common[path.name] += 1
                        if arriving.copy(index, fd, there * source.chunk_bytes):
                            progress()
                finally:
                    os.close(fd)
    return tuple(sha256 for sha256, _ in common.most_common())


def _read_for(
    chunks: Chunks, source: Manifest, fd: int, progress: Callable[[], None]
) -> Iterator[tuple[int, int]]:
    """As `Chunks.found_in`, for an image whose digests are by another hash: it has to be read.

    So it is read whole only where a sample shows that this is worth it.
    """

    def digests(indexes: Iterable[int]) -> Iterator[tuple[int, bytes]]:
        for there in indexes:
            progress()
            try:
                data = os.pread(fd, source.length(there), there * source.chunk_bytes)
            except OSError:  # the disk no longer gives it
                continue
            yield there, chunk_digest(data, chunks.kind)

    filled = [there for there in range(source.count) if not source.is_zero(there)]
    sample = {*filled[:SAMPLES], *filled[:: max(1, len(filled) // SAMPLES)]}
    if any(chunks.found_among(digests(sorted(sample)))):
        yield from chunks.found_among(digests(filled))


class Chunks:
    """The chunks of an image by their digests, but for those of zeros. Pure.

    Takes some 100 bytes a chunk, whatever is searched.
    """

    def __init__(self, manifest: Manifest) -> None:
        self.kind = manifest.kind
        self._manifest = manifest
        self._first: dict[int, int] = {}  # the beginning of a digest: the last chunk that has it
        self._next: dict[int, int] = {}  # a chunk: the one before it that has the same
        for index in range(manifest.count):
            if not manifest.is_zero(index):
                key = _key(manifest.digest_of(index))
                if key in self._first:
                    self._next[index] = self._first[key]
                self._first[key] = index

    def found_in(self, source: Manifest) -> Iterator[tuple[int, int]]:
        """Those that another image has: each one's index, and one that it has there."""
        return self.found_among(enumerate(map(source.digest_of, range(source.count))))

    def found_among(self, digests: Iterable[tuple[int, bytes]]) -> Iterator[tuple[int, int]]:
        """The same, given some chunks of that image: each one's index there, and its digest."""
        repeated = set[int]()
        for there, digest in digests:
            key = _key(digest)
            index = self._first.get(key)
            if index in self._next:  # once is enough: else it takes the square of how often
                if key in repeated:
                    continue
                repeated.add(key)
            while index is not None:
                if self._manifest.digest_of(index) == digest:
                    yield index, there
                index = self._next.get(index)


def _key(digest: bytes) -> int:
    return int.from_bytes(digest[:8], "little")
