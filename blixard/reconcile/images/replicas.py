"""Executes the steps that add and remove this node's image replicas.

An image replica is one node's copy of an image. A hold protects the file from removal, and any
number of holds can exist at once. A claim is exclusive, and is required to remove the file.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.images.ports import FetchOrder, ImageMover, ImageStream, StreamOrder
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from blixard.model.image import EMPTY_BASE_SHA256, ImageFormat
from blixard.model.replicated.commands import Body, ReportImage
from blixard.model.replicated.records import Outcome
from blixard.model.transfer import Priority, Transfer
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.gate import DeletionGate, DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.images import steps as s
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.images.sources import source_nodes

_log = structlog.get_logger(__name__)

DROP_APPROVAL_SECONDS = 30.0
"""How long to wait for the cluster to approve the removal (drop) of a replica.

The replica is unusable during the wait.
"""

TransferCallback = Callable[[Transfer], Awaitable[None]]


async def _ignore_progress(_: Transfer) -> None:
    """Ignore transfer progress. This is the default callback."""


@dataclass(frozen=True, kw_only=True)
class ImageReplicaPorts:
    """The dependencies of `ImageReplicas`: the image store, the transfer process and the cluster.

    `confirm(sha256, nodes)` returns those of the nodes that confirm a complete replica right now.
    """

    node: str
    images: ImageStore
    gate: DeletionGate
    transfers: ImageMover
    state: Callable[[], ClusterState]
    propose: Callable[[Body], Awaitable[Outcome]]
    confirm: Callable[[str, tuple[str, ...]], Awaitable[tuple[str, ...]]]


class ImageReplicas:
    """Fetches and removes this node's image replicas.

    No other code may fetch a replica, or remove the replica of an image that is recorded in the
    cluster state.
    """

    def __init__(self, ports: ImageReplicaPorts) -> None:
        self._ports = ports
        self._import_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @asynccontextmanager
    async def hold_imported(self, sha256: str) -> AsyncIterator[None]:
        """Keep a newly imported image in the store until the cluster has recorded it.

        :raises BlixardError: the errors of `hold`.
        """
        async with AsyncExitStack() as stack:
            if sha256 != EMPTY_BASE_SHA256:  # The empty base is never removed.
                await self._run_steps(
                    s.hold_replica(self._ports.node, sha256), stack, _ignore_progress
                )
            yield

    @asynccontextmanager
    async def hold(
        self,
        sha256: str,
        *,
        priority: Priority = Priority.BOOT,
        on_progress: TransferCallback = _ignore_progress,
    ) -> AsyncIterator[Path]:
        """Keep an image in the store, fetching it first if necessary, and yield its path.

        :param on_progress: called with the progress of the transfer, if there is one.
        :raises BlixardError: if the image is unavailable, including the errors of
            `ImageMover.fetch`.
        """
        async with AsyncExitStack() as stack:
            # The empty base is never fetched or recorded.
            if sha256 == EMPTY_BASE_SHA256:
                yield await stack.enter_async_context(self._ports.images.hold(sha256))
                return
            await self._run_steps(
                s.add_replica(self._ports.node, sha256, priority), stack, on_progress
            )
            yield self._ports.images.path(sha256)

    async def fetch_and_record(self, sha256: str, priority: Priority) -> None:
        """Fetch a replica if necessary, and record it in the cluster.

        :raises BlixardError: the errors of `hold`.
        """
        async with self.hold(sha256, priority=priority):
            pass

    async def record(self, sha256: str) -> None:
        """Record this node's replica in the cluster, if the replica exists.

        :raises BlixardError: if the replica cannot be recorded.
        """
        async with AsyncExitStack() as stack:
            await self._run_steps(
                s.record_replica(self._ports.node, sha256), stack, _ignore_progress
            )

    async def report_if_damaged(self, sha256: str) -> None:
        """Report this node's replica as damaged, if it is damaged or missing.

        :raises BlixardError: if the report cannot be made.
        """
        node, images = self._ports.node, self._ports.images
        if await images.is_intact(sha256) and not await images.verify(sha256):
            return
        # A missing file is not damage if the replica was dropped meanwhile.
        if node in source_nodes(records_with_sha256(self._ports.state(), sha256)):
            _log.error("image replica is damaged or missing", sha256=sha256)
            await self._ports.propose(ReportImage(sha256=sha256, node=node, damaged=True))

    async def fetch_if_missing(
        self, sha256: str, on_progress: TransferCallback = _ignore_progress
    ) -> None:
        """Fetch an image if its file is missing. A damaged file is left unchanged.

        Use this for a disk that is already based on the image.

        :raises BlixardError: the errors of `hold`.
        """
        if not await in_thread(self._ports.images.path(sha256).exists):
            async with self.hold(sha256, on_progress=on_progress):
                pass

    async def import_copy(self, sha256: str, fd: int, image_format: ImageFormat) -> None:
        """Store an image from an open file, unless this node has the image. The caller records it.

        :raises BlixardError: if the file has other content, or does not fit.
        """
        async with self._import_locks.setdefault(sha256, asyncio.Lock()):
            if not await self.is_stored(sha256):
                await self._ports.images.import_fd(
                    fd, declared_format=image_format.value, expected_sha256=sha256
                )

    def path(self, sha256: str) -> Path:
        """Return the path that an image has, or will have, in the store."""
        return self._ports.images.path(sha256)

    async def is_stored(self, sha256: str) -> bool:
        """Return whether this node has a replica that is not known to be damaged."""
        return await self._ports.images.is_intact(sha256)

    def stream(self, order: StreamOrder, listener: int) -> ImageStream:
        """Return an NBD export of an image that `hold` is fetching; see `ImageMover.stream`."""
        return self._ports.transfers.stream(order, listener)

    async def drop(self, sha256: str) -> None:
        """Remove this node's replica.

        :raises BlixardError: FAILED_PRECONDITION with the reason why the replica must stay.
        """
        try:
            await self._ports.gate.admit(guest_data.image(self.path(sha256)), Cause.ORDERED)
        except DeletionRefusedError as error:
            raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error
        async with AsyncExitStack() as stack:
            await self._run_steps(s.drop_replica(self._ports.node, sha256), stack, _ignore_progress)
        _log.info("removed image replica", sha256=sha256)

    async def _run_steps(
        self,
        steps: Generator[s.Step, Any, object],
        stack: AsyncExitStack,
        on_progress: TransferCallback,
    ) -> None:
        """Execute the steps. Their holds and claims last until `stack` is closed."""
        removers: list[Callable[[], Awaitable[bool]]] = []
        result: Any = None
        while True:
            try:
                step = steps.send(result)
            except StopIteration:
                return
            match step:
                case s.ReadState():
                    result = self._ports.state()
                case s.Hold():
                    result = await self._try_hold(step.sha256, stack)
                case s.Claim():
                    result = await self._try_claim(step.sha256, stack, removers)
                case s.Fetch():
                    await self._fetch(step.order, on_progress)
                case s.ConfirmReplicas():
                    result = await self._ports.confirm(step.sha256, step.nodes)
                case s.Propose():
                    result = await self._propose(
                        step.body, DROP_APPROVAL_SECONDS if removers else None
                    )
                case s.Remove():
                    result = await removers[0]()

    async def _try_hold(self, sha256: str, stack: AsyncExitStack) -> str | None:
        """Hold an image and return its manifest's digest, or None if no usable replica is here."""
        try:
            image = await self._ports.images.get(sha256)
        except BlixardError:  # Not a valid image. `verify` marks the file as damaged.
            if not await self._ports.images.verify(sha256):
                raise
            return None
        if image is None:
            return None
        try:
            await stack.enter_async_context(self._ports.images.hold(sha256))
        except BlixardError as error:
            if error.code in {Code.NOT_FOUND, Code.FAILED_PRECONDITION}:  # gone, or damaged
                return None
            raise
        return image.manifest_digest

    async def _try_claim(
        self, sha256: str, stack: AsyncExitStack, removers: list[Callable[[], Awaitable[bool]]]
    ) -> bool:
        try:
            removers.append(await stack.enter_async_context(self._ports.images.claim(sha256)))
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION:
                raise
            return False
        return True

    async def _propose(self, body: Body, timeout_seconds: float | None) -> Outcome:
        try:
            async with asyncio.timeout(timeout_seconds):
                return await self._ports.propose(body)
        except TimeoutError as error:
            # If the drop is committed anyway, the next scan of the store records the replica again.
            raise BlixardError(
                Code.UNAVAILABLE, "timed out waiting for the cluster to commit the change"
            ) from error

    async def _fetch(self, order: FetchOrder, on_progress: TransferCallback) -> None:
        _log.info(
            "fetching image",
            sha256=order.sha256,
            holders=order.holders,
            confirmed=order.is_confirmed,
        )
        try:
            async with aclosing(self._ports.transfers.fetch(order)) as items:
                async for transfer in items:
                    await on_progress(transfer)
        except BlixardError as error:
            if error.code is Code.CONFLICT:  # An operator cancelled the transfer: do not retry.
                raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error
            raise
        if not await self._ports.images.is_intact(order.sha256):
            raise BlixardError(
                Code.UNAVAILABLE,
                f"image {order.sha256} was removed while it was being fetched: try again",
            )
