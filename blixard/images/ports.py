"""Defines the interface through which the daemon fetches images from other nodes."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Protocol

from blixard.model.base import Value
from blixard.model.image import ImageFormat
from blixard.model.replicated.boot_traces import ChunkRuns
from blixard.model.transfer import Priority, Transfer


class FetchOrder(Value, frozen=True):
    """A request to fetch an image from other nodes.

    :param holders: the names of the nodes that have the complete image.
    :param manifest_digest: the expected digest of the manifest (the list of chunk hashes), as
        recorded in the cluster state, or '' to accept the manifest that a node in `holders` sends.
    :param is_confirmed: two nodes have verified that the manifest belongs to `sha256`. Chunks that
        match the manifest are then sufficient proof, and the complete file need not be hashed.
    :param others: nodes that fetch the image at the same time and serve the parts that they have.
    :param near: the nodes in `holders` and `others` that are in this node's region.
    :param distant: all nodes in other regions, including nodes that may start fetching later.
        Normally only one node of this region fetches a given part of the image from another region,
        and that node then shares the part within the region.
    :param max_bytes_per_second: the bandwidth limit for this transfer, or None for no limit.
    """

    sha256: str
    size_bytes: int
    holders: tuple[str, ...]
    manifest_digest: str = ""
    is_confirmed: bool = False
    others: tuple[str, ...] = ()
    near: tuple[str, ...] = ()
    distant: tuple[str, ...] = ()
    priority: Priority = Priority.PREFETCH
    max_bytes_per_second: int | None = None


class StreamOrder(Value, frozen=True):
    """A request to serve an image over NBD while the image is being fetched.

    :param boot_trace: the chunks to fetch before the rest of the image, in order.
    :param trusted_manifest: the digest of a manifest (a list of chunk hashes) that is known to
        belong to the image. If the transfer uses this manifest, chunks are served as they arrive.
        The same applies if `FetchOrder.is_confirmed` is true. Otherwise nothing is served until the
        complete image has been verified.
    """

    sha256: str
    size_bytes: int
    format: ImageFormat
    boot_trace: ChunkRuns = ()
    trusted_manifest: str = ""


class ImageStream(Protocol):
    """The NBD export of an image for one guest. The caller must close the export.

    The export reads from a running `ImageMover.fetch` of the image, or from the stored file. The
    export does not start a transfer. Call the methods on the event loop.
    """

    async def serve(self) -> None:
        """Start serving. Repeat the call regularly, to restart a crashed serving process.

        :raises BlixardError: if the serving process cannot be started.
        """

    async def check(self, seconds: float) -> None:
        """Start serving. Wait for the image's header and all data that the guest failed to read.

        :raises BlixardError: UNAVAILABLE after `seconds`; INVALID_ARGUMENT for a bad header.
        """

    async def boot_trace(self) -> ChunkRuns:
        """Return the chunks that were read so far; no chunks if the serving process has crashed.

        :raises BlixardError: if the serving process exits.
        """

    async def close(self) -> None:
        """Disconnect the guest and close the listening socket."""


class ImageMover(Protocol):
    """Fetches images from other nodes. Used on the event loop."""

    def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Fetch an image into the store, yielding progress a few times per second until done.

        If the image is already being fetched, the caller joins that transfer. Closing the generator
        only stops the progress updates; use `cancel` to stop the transfer.

        :raises BlixardError: UNAVAILABLE if no reachable node has the image; RESOURCE_EXHAUSTED
            if the disk is full; CONFLICT if the transfer was cancelled.
        """

    def transfers(self) -> tuple[Transfer, ...]:
        """Return the active and recently finished transfers to this node."""

    async def cancel(self, sha256: str) -> None:
        """Cancel the transfer of an image, if any. The received data is kept for some time."""

    def stream(self, order: StreamOrder, listener: int) -> ImageStream:
        """Return an export for the descriptor of a listening socket, which the export then owns.

        :raises BlixardError: FAILED_PRECONDITION if this node does not fetch images.
        """
