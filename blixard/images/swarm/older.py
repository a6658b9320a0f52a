"""Indexes older versions of images as patch bases for readers that have the same version."""

from __future__ import annotations

import threading
from collections.abc import Callable

from blixard.images.download.delta import Likeness, make_patch
from blixard.images.download.delta_sources import contents_of
from blixard.images.swarm.shared import Shared
from blixard.model.errors import BlixardError

LEARN_SECONDS = 4.0
"""The longest that each piece waits for the index to be built. This is far below the time after
which a reader disconnects."""

MOST_LEARNED_BYTES = 4 << 30
"""Only the first this many bytes of an older version's data are indexed."""


class Older:
    """A base image for patches. A background thread builds its similarity index.

    :param shared: the image, with a reference that `close` releases.
    :raises OSError: on a disk error.
    """

    def __init__(self, shared: Shared) -> None:
        self.shared = shared
        self._contents = contents_of(shared.manifest, shared.fileno())
        most = MOST_LEARNED_BYTES // shared.manifest.chunk_bytes
        self._numbers = self._contents.numbers()[:most]
        self._likeness = Likeness(len(self._numbers))
        self._learned = threading.Event()
        self._closed = False
        self._thread = threading.Thread(target=self._learn, name="learn-older-image")
        self._thread.start()

    def wait(self) -> None:
        """Wait up to `LEARN_SECONDS` for the index to be complete."""
        self._learned.wait(LEARN_SECONDS)

    def patch(self, content: bytes) -> tuple[tuple[int, ...], bytes]:
        """Return the numbers of the referenced parts and the patch that yields `content`.

        :raises OSError: on a disk error.
        """
        references = self._likeness.like(content)
        return references, make_patch(content, b"".join(map(self._contents.read, references)))

    def close(self) -> None:
        """Stop indexing and release the image."""
        self._closed = True
        self._thread.join()
        self.shared.release()

    def _learn(self) -> None:
        try:
            for number in self._numbers:
                if self._closed:
                    break
                self._likeness.add(number, self._contents.read(number))
        except OSError:
            pass  # a partial index is still useful
        finally:
            self._learned.set()


class Olders:
    """Caches the most recently used base image and its index.

    :param open_image: returns a stored image with a reference held, or raises BlixardError.
    """

    def __init__(self, open_image: Callable[[str], Shared]) -> None:
        self._open_image = open_image
        self._lock = threading.Lock()
        self._last: Older | None = None
        self._closed = False

    def get(self, images: tuple[str, ...]) -> Older | None:
        """Return one of `images`, or None if none is usable. The caller releases `Older.shared`."""
        with self._lock:
            if self._closed:
                return None
            if self._last is None or self._last.shared.manifest.sha256 not in images:
                for sha256 in images:
                    try:
                        shared = self._open_image(sha256)
                    except BlixardError:
                        continue  # absent or damaged
                    self._forget()
                    try:
                        self._last = Older(shared)
                    except OSError:  # the image cannot be read
                        shared.release()
                        continue
                    break
                else:
                    return None
            self._last.shared.hold()
            return self._last

    def close(self) -> None:
        """Release the cached image and refuse further requests."""
        with self._lock:
            self._closed = True
            self._forget()

    def _forget(self) -> None:
        if self._last is not None:
            self._last.close()
            self._last = None
