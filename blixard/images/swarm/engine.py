"""The images of one node's store, fetched from other nodes and given to them. Blocking threads."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from weakref import WeakValueDictionary

from blixard.images.manifest import Kind, Manifest
from blixard.images.ports import FetchOrder
from blixard.images.serving import open_stored
from blixard.images.stored import StoredImage
from blixard.images.swarm import messages as m
from blixard.images.swarm.beginning import send_manifest
from blixard.images.swarm.fetching import Dial, Fetching
from blixard.images.swarm.older import Olders
from blixard.images.swarm.patches import Patcher
from blixard.images.swarm.precedence import Precedence
from blixard.images.swarm.serving import Serving, refuse
from blixard.images.swarm.shared import Shared
from blixard.lanes.ports import Link, LinkBroken
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Transfer

BEGIN_SECONDS = 10.0
"""How long somebody waits who wants an image of which nothing is here yet."""


class Swarm:
    """Fetches images for one node, and serves whatever is whole or arriving there.

    :param root: the directory of the image store.
    :param node: this node's name.
    :param dial: gives a link to a node (by its name) about an image (by its SHA-256). It blocks,
        and raises `LinkBroken` with the reason when there can be none.
    """

    def __init__(self, root: Path, node: str, dial: Dial) -> None:
        self._root = root
        self._node = node
        self._dial = dial
        self._lock = threading.Lock()
        self._fetching: dict[str, Fetching] = {}
        self._stored: dict[str, Shared] = {}
        self._opening = WeakValueDictionary[str, threading.Lock]()
        self._links: set[Link] = set()
        self._numbers = itertools.count()
        self._precedence = Precedence()
        self._closed = False
        self._olders = Olders(self._whole)

    def fetch(self, order: FetchOrder, report: Callable[[Transfer], None]) -> StoredImage:
        """Bring an image into the store; returns when it is there.

        :param report: is told how it stands, some times a second, in the calling thread.
        :raises BlixardError: UNAVAILABLE where no node has it or could be reached;
            RESOURCE_EXHAUSTED where the disk is full; CONFLICT where it was cancelled, or is being
            fetched already. What arrived is kept, and gone on with by the next fetch; but where the
            disk is full, it goes.
        """
        fetching = Fetching(self._root, self._node, self._dial, order)
        with self._lock:
            if self._closed or order.sha256 in self._fetching:
                why = "the node is ending" if self._closed else "it is being fetched already"
                raise BlixardError(Code.CONFLICT, f"image {order.sha256}: {why}")
            self._fetching[order.sha256] = fetching
        try:
            return fetching.run(report)
        finally:
            with self._lock:
                del self._fetching[order.sha256]

    def cancel(self, sha256: str) -> None:
        """End the fetch of an image, if there is one: it raises CONFLICT."""
        with self._lock:
            fetching = self._fetching.get(sha256)
        if fetching is not None:
            fetching.cancel()

    def hurry(self, sha256: str, offset: int, length: int) -> None:
        """Fetch some bytes of an image that is on its way before all others."""
        with self._lock:
            fetching = self._fetching.get(sha256)
        if fetching is not None:
            fetching.hurry(offset, length)

    def serve(self, link: Link, sha256: str) -> None:
        """Give an image over a link for as long as it lasts, whether it is whole or arriving."""
        with self._lock:
            if self._closed:
                link.close()
                return
            self._links.add(link)
        try:
            frame = link.receive()
            if frame is not None and isinstance(begin := m.from_fetching(frame[0]), m.Begin):
                self._serve(link, sha256, begin)
        except LinkBroken:
            pass  # whoever fetches tries again
        except BlixardError as error:
            refuse(link, str(error))
        finally:
            link.close()
            with self._lock:
                self._links.discard(link)

    def close(self) -> None:
        """End all that goes on."""
        with self._lock:
            self._closed = True
            fetching, links = list(self._fetching.values()), list(self._links)
        for one in fetching:
            one.cancel()
        for link in links:
            link.close()
        self._olders.close()

    def _serve(self, link: Link, sha256: str, begin: m.Begin) -> None:
        # Two nodes that begin at the same time must not wait for each other's manifest.
        wait_seconds = 0.0 if begin.manifest else BEGIN_SECONDS
        kinds = begin.kinds if begin.manifest else tuple(Kind)
        shared = self._arriving(link.peer, sha256, wait_seconds) or self._whole(sha256, kinds)
        patcher = Patcher(shared, self._olders.get)
        try:
            if begin.manifest:
                send_manifest(link, self._manifest(shared, kinds))
            Serving(
                link, shared, f"{link.peer} {next(self._numbers)}", patcher, self._precedence
            ).run(begin)
        finally:
            patcher.close()
            shared.release()
            self._forget_closed()

    def _arriving(self, reader: str, sha256: str, wait_seconds: float) -> Shared | None:
        """What is here of an image that is being fetched, held; None when it is not."""
        with self._lock:
            fetching = self._fetching.get(sha256)
        if fetching is None:
            return None
        fetching.heard_of(reader)
        shared = fetching.wait_shared(wait_seconds)
        return shared if shared is not None and shared.hold() else None

    def _manifest(self, shared: Shared, kinds: Sequence[Kind]) -> Manifest:
        """An image's manifest of one of these kinds; chunks and pieces are the same by all.

        :raises BlixardError: as `open_stored` does, also where it is arriving by another kind.
        """
        if shared.manifest.kind in kinds:
            return shared.manifest
        with self._turn(shared.manifest.sha256):
            stored = open_stored(self._root, shared.manifest.sha256, kinds)
        stored.close()
        return stored.manifest

    def _turn(self, sha256: str) -> threading.Lock:
        """To open an image one at a time: one that lacks a manifest is read whole for it."""
        with self._lock:
            return self._opening.setdefault(sha256, threading.Lock())

    def _whole(self, sha256: str, kinds: Sequence[Kind] = tuple(Kind)) -> Shared:
        """A stored image, held. :raises BlixardError: as `open_stored` does."""
        with self._turn(sha256):
            with self._lock:
                shared = self._stored.get(sha256)
                if shared is not None and shared.hold():
                    return shared
            stored = open_stored(self._root, sha256, kinds)
            try:
                opened = Shared(stored.manifest, stored.fileno(), whole=True)
            finally:
                stored.close()
            with self._lock:
                self._stored[sha256] = opened
            return opened

    def _forget_closed(self) -> None:
        """Let go of what is known of images that nobody reads: that may be many megabytes."""
        with self._lock:
            self._stored = {one: shared for one, shared in self._stored.items() if shared.is_open}
