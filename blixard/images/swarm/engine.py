"""Fetches images from other nodes and serves local images to them, using blocking threads.

A link is a connection to a peer, and a reader is a peer that this node serves. An image's manifest
lists its chunk digests; a node needs the manifest before it can fetch or serve any data.
"""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from weakref import WeakValueDictionary

from blixard.dataplane.channel.ports import Link, LinkBrokenError
from blixard.images.blobs.serving import open_stored
from blixard.images.blobs.stored import StoredImage
from blixard.images.formats.manifest import HashKind, Manifest
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m
from blixard.images.swarm.fetching import Dial, ImageFetch
from blixard.images.swarm.manifest_exchange import send_manifest
from blixard.images.swarm.patch_base import PatchBaseCache
from blixard.images.swarm.patch_encoder import PatchEncoder
from blixard.images.swarm.priority_gate import PriorityGate
from blixard.images.swarm.serving import ReaderSession, send_refusal
from blixard.images.swarm.shared import SharedImage
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Transfer

MANIFEST_WAIT_SECONDS = 10.0
"""How long a reader is kept waiting while this node's own fetch still lacks the manifest."""


class Swarm:
    """Fetches images for one node, and serves that node's stored and incoming images.

    :param root: the directory of the image store.
    :param node: this node's name.
    :param dial: opens a link, given a node name and an image's SHA-256. Blocking; raises
        `LinkBrokenError` with the reason on failure.
    """

    def __init__(self, root: Path, node: str, dial: Dial) -> None:
        self._root = root
        self._node = node
        self._dial = dial
        self._lock = threading.Lock()
        self._fetches: dict[str, ImageFetch] = {}
        self._stored: dict[str, SharedImage] = {}
        self._open_locks = WeakValueDictionary[str, threading.Lock]()
        self._links: set[Link] = set()
        self._reader_ids = itertools.count()
        self._priority_gate = PriorityGate()
        self._closed = False
        self._base_cache = PatchBaseCache(self.acquire_stored)

    def fetch(self, order: FetchOrder, report: Callable[[Transfer], None]) -> StoredImage:
        """Fetch an image into the store. Blocks until the image is stored.

        After a failure, the received data is kept for the next fetch, unless the disk is full.

        :param report: called with the progress a few times per second, in the calling thread.
        :raises BlixardError: UNAVAILABLE if no reachable node has the image; RESOURCE_EXHAUSTED
            if the disk is full; CONFLICT if the fetch was cancelled or is already running.
        """
        fetch = ImageFetch(self._root, self._node, self._dial, order)
        with self._lock:
            if self._closed or order.sha256 in self._fetches:
                reason = (
                    "the node is shutting down"
                    if self._closed
                    else "the image is already being fetched"
                )
                raise BlixardError(Code.CONFLICT, f"image {order.sha256}: {reason}")
            self._fetches[order.sha256] = fetch
        try:
            return fetch.run(report)
        finally:
            with self._lock:
                del self._fetches[order.sha256]

    def find_fetch(self, sha256: str) -> ImageFetch | None:
        """Return the running fetch of an image, or None."""
        with self._lock:
            return self._fetches.get(sha256)

    def cancel(self, sha256: str) -> None:
        """Cancel the fetch of an image, if any, so that `fetch` raises CONFLICT."""
        if (fetch := self.find_fetch(sha256)) is not None:
            fetch.cancel()

    def serve(self, link: Link, sha256: str) -> None:
        """Serve a stored or incoming image over a link until the link ends."""
        with self._lock:
            if self._closed:
                link.close()
                return
            self._links.add(link)
        try:
            frame = link.receive()
            if frame is not None and isinstance(begin := m.decode_from_fetcher(frame[0]), m.Begin):
                self._serve(link, sha256, begin)
        except LinkBrokenError:
            pass  # the fetching node retries
        except BlixardError as error:
            send_refusal(link, str(error))
        finally:
            link.close()
            with self._lock:
                self._links.discard(link)

    def close(self) -> None:
        """Cancel all fetches and close all links."""
        with self._lock:
            self._closed = True
            fetches, links = list(self._fetches.values()), list(self._links)
        for fetch in fetches:
            fetch.cancel()
        for link in links:
            link.close()
        self._base_cache.close()

    def _serve(self, link: Link, sha256: str, begin: m.Begin) -> None:
        # If the reader asks for the manifest, do not wait for this node's own fetch to obtain it.
        # Otherwise two nodes that start fetching at the same time would wait for each other.
        wait_seconds = 0.0 if begin.manifest else MANIFEST_WAIT_SECONDS
        kinds = begin.kinds if begin.manifest else tuple(HashKind)
        shared = self._acquire_incoming(link.peer, sha256, wait_seconds) or self.acquire_stored(
            sha256, kinds
        )
        patch_encoder = PatchEncoder(shared, self._base_cache.get)
        try:
            if begin.manifest:
                send_manifest(link, self._manifest(shared, kinds))
            ReaderSession(
                link,
                shared,
                f"{link.peer} {next(self._reader_ids)}",
                patch_encoder,
                self._priority_gate,
            ).run(begin)
        finally:
            patch_encoder.close()
            shared.release()
            self._forget_closed()

    def _acquire_incoming(
        self, reader: str, sha256: str, wait_seconds: float
    ) -> SharedImage | None:
        """Return an incoming image with a reference held, or None if none is available."""
        if (fetch := self.find_fetch(sha256)) is None:
            return None
        fetch.add_peer(reader)
        shared = fetch.wait_shared(wait_seconds)
        return shared if shared is not None and shared.acquire() else None

    def _manifest(self, shared: SharedImage, kinds: Sequence[HashKind]) -> Manifest:
        """Return a manifest of the image that uses one of the hash algorithms in `kinds`.

        The result may use another algorithm than `shared.manifest`. `shared` can still serve the
        data, because the division into chunks is the same for all algorithms.

        :raises BlixardError: if the stored image is absent or damaged. The error is also raised if
            the image is still being fetched with a manifest whose algorithm is not in `kinds`.
        """
        if shared.manifest.kind in kinds:
            return shared.manifest
        with self._open_lock(shared.manifest.sha256):
            stored = open_stored(self._root, shared.manifest.sha256, kinds)
        stored.close()
        return stored.manifest

    def _open_lock(self, sha256: str) -> threading.Lock:
        """Return the lock to hold while opening an image.

        The lock prevents several threads from computing the same missing manifest.
        """
        with self._lock:
            return self._open_locks.setdefault(sha256, threading.Lock())

    def acquire_stored(
        self, sha256: str, kinds: Sequence[HashKind] = tuple(HashKind)
    ) -> SharedImage:
        """Return a stored image with a reference held. Raises BlixardError like `open_stored`."""
        with self._open_lock(sha256):
            with self._lock:
                shared = self._stored.get(sha256)
                if shared is not None and shared.acquire():
                    return shared
            stored = open_stored(self._root, sha256, kinds)
            try:
                opened = SharedImage(stored.manifest, stored.fileno(), is_complete=True)
            finally:
                stored.close()
            with self._lock:
                self._stored[sha256] = opened
            return opened

    def _forget_closed(self) -> None:
        """Drop the state of images that have no readers. That state can take many megabytes."""
        with self._lock:
            self._stored = {
                sha256: shared for sha256, shared in self._stored.items() if shared.is_open
            }
