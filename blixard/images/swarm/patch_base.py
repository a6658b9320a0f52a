"""Indexes an older version of an image, so that a newer version can be sent as delta patches.

The older version is the patch base. Both this node and the fetching peer must have it.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from blixard.images.download.delta import SimilarityIndex, make_patch
from blixard.images.download.delta_sources import open_delta_source
from blixard.images.swarm.shared import SharedImage
from blixard.model.errors import BlixardError

INDEX_WAIT_SECONDS = 4.0
"""How long the sending of a piece may wait for the index to be built.

This is far below the time after which the fetching peer considers the link stalled.
"""

INDEXED_BYTES_MAX = 4 << 30
"""The maximum amount of an older version's data that is indexed, counted from its start."""


class PatchBase:
    """A base image for patches. A background thread builds its similarity index.

    :param shared: the open image, which the caller has acquired. `close` releases it.
    :raises OSError: on a disk error.
    """

    def __init__(self, shared: SharedImage) -> None:
        self.shared = shared
        self._source = open_delta_source(shared.manifest, shared.fileno())
        max_parts = INDEXED_BYTES_MAX // shared.manifest.chunk_bytes
        self._part_numbers = self._source.part_numbers()[:max_parts]
        self._index = SimilarityIndex(len(self._part_numbers))
        self._indexed = threading.Event()
        self._closed = False
        self._thread = threading.Thread(target=self._build_index, name="learn-older-image")
        self._thread.start()

    def wait(self) -> None:
        """Wait up to `INDEX_WAIT_SECONDS` for the index to be complete."""
        self._indexed.wait(INDEX_WAIT_SECONDS)

    def patch(self, content: bytes) -> tuple[tuple[int, ...], bytes]:
        """Return the base image's parts that a patch for `content` refers to, and that patch.

        :raises OSError: on a disk error.
        """
        references = self._index.find_similar(content)
        return references, make_patch(content, b"".join(map(self._source.read, references)))

    def close(self) -> None:
        """Stop indexing and release the image."""
        self._closed = True
        self._thread.join()
        self.shared.release()

    def _build_index(self) -> None:
        try:
            for number in self._part_numbers:
                if self._closed:
                    break
                self._index.add(number, self._source.read(number))
        except OSError:
            pass  # a partial index is still useful
        finally:
            self._indexed.set()


class PatchBaseCache:
    """Caches the most recently used base image and its index.

    :param open_image: opens and acquires the stored image with the given SHA-256, or raises
        BlixardError.
    """

    def __init__(self, open_image: Callable[[str], SharedImage]) -> None:
        self._open_image = open_image
        self._lock = threading.Lock()
        self._cached: PatchBase | None = None
        self._closed = False

    def get(self, images: tuple[str, ...]) -> PatchBase | None:
        """Return the patch base for one of `images`, or None if none is usable.

        The caller must release `PatchBase.shared`.
        """
        with self._lock:
            if self._closed:
                return None
            if self._cached is None or self._cached.shared.manifest.sha256 not in images:
                for sha256 in images:
                    try:
                        shared = self._open_image(sha256)
                    except BlixardError:
                        continue  # absent or damaged
                    self._evict()
                    try:
                        self._cached = PatchBase(shared)
                    except OSError:  # the image cannot be read
                        shared.release()
                        continue
                    break
                else:
                    return None
            self._cached.shared.acquire()
            return self._cached

    def close(self) -> None:
        """Release the cached image and refuse further requests."""
        with self._lock:
            self._closed = True
            self._evict()

    def _evict(self) -> None:
        if self._cached is not None:
            self._cached.close()
            self._cached = None
