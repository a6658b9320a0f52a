"""This node's copies of images: carries out the steps by which one comes or goes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.images.ports import FetchOrder, ImageMover
from blixard.images.store import ImageStore
from blixard.model.command import PLACING_LEVEL, Body, ReportImage
from blixard.model.errors import BlixardError, Code
from blixard.model.record import Outcome
from blixard.model.transfer import Priority, Transfer
from blixard.reconcile import image_steps as s
from blixard.state.cluster import ClusterState
from blixard.state.image_sources import sources
from blixard.state.replicas import names_of

_log = structlog.get_logger(__name__)

DECISION_SECONDS = 30.0
"""How long the cluster may take to let a copy go. Nobody can build on it meanwhile."""

Told = Callable[[Transfer], Awaitable[None]]


async def _unheard(_: Transfer) -> None:
    """Nobody wants to know how a transfer stands."""


@dataclass(frozen=True, kw_only=True)
class CopyPorts:
    """The store, what fills it from other nodes, and the cluster.

    `confirm(sha256, nodes)` gives those of the nodes that say that their copy is whole, now.
    """

    node: str
    images: ImageStore
    mover: Callable[[], ImageMover]
    state: Callable[[], ClusterState]
    propose: Callable[[Body], Awaitable[Outcome]]
    confirm: Callable[[str, tuple[str, ...]], Awaitable[tuple[str, ...]]]


class ImageCopies:
    """The one way for a copy to come from other nodes, and to go while its image has a name."""

    def __init__(self, ports: CopyPorts) -> None:
        self._ports = ports

    @asynccontextmanager
    async def keep(self, sha256: str) -> AsyncIterator[None]:
        """Keep an image in the store that has just come there, until the cluster knows of it.

        :raises BlixardError: as `hold`.
        """
        async with AsyncExitStack() as stack:
            await self._run(s.keep(self._ports.node, sha256), stack, _unheard)
            yield

    @asynccontextmanager
    async def hold(
        self, sha256: str, *, priority: Priority = Priority.BOOT, told: Told = _unheard
    ) -> AsyncIterator[Path]:
        """Keep an image in the store, after fetching it where it is not there; gives its path.

        :param told: hears how the transfer stands, if there is one.
        :raises BlixardError: why it cannot be had; those of `ImageMover.fetch` among others.
        """
        async with AsyncExitStack() as stack:
            if self._ports.state().level < PLACING_LEVEL:  # nobody could be told that it is here
                yield await stack.enter_async_context(self._ports.images.hold(sha256))
                return
            await self._run(s.take_in(self._ports.node, sha256, priority), stack, told)
            yield self._ports.images.path(sha256)

    async def bring(self, sha256: str, priority: Priority) -> None:
        """Have a copy here, and the cluster know of it. :raises BlixardError: as `hold`."""
        async with self.hold(sha256, priority=priority):
            pass

    async def tell(self, sha256: str) -> None:
        """Have the cluster know of a copy, if there is one here.

        :raises BlixardError: where that cannot be.
        """
        async with AsyncExitStack() as stack:
            await self._run(s.tell(self._ports.node, sha256), stack, _unheard)

    async def miss(self, sha256: str) -> None:
        """Have the cluster know that the copy here is damaged or gone, if it is.

        :raises BlixardError: where that cannot be.
        """
        node, images = self._ports.node, self._ports.images
        if await images.is_sound(sha256) and not await images.verify(sha256):
            return
        if node in sources(names_of(self._ports.state(), sha256)):  # not given up meanwhile
            _log.error("the copy of an image is damaged or gone", sha256=sha256)
            await self._ports.propose(ReportImage(sha256=sha256, node=node, damaged=True))

    async def restore(self, sha256: str, told: Told) -> None:
        """Have an image here again whose file is gone; one that is damaged stays as it is.

        For a disk that was made on it already. :raises BlixardError: as `hold`.
        """
        if not await in_thread(self._ports.images.path(sha256).exists):
            async with self.hold(sha256, told=told):
                pass

    async def give_up(self, sha256: str) -> None:
        """Remove the copy here. :raises BlixardError: FAILED_PRECONDITION with why it stays."""
        async with AsyncExitStack() as stack:
            await self._run(s.give_up(self._ports.node, sha256), stack, _unheard)
        _log.info("removed a copy of an image", sha256=sha256)

    async def _run(
        self, steps: Generator[s.Step, Any, object], stack: AsyncExitStack, told: Told
    ) -> None:
        """Take the steps; what they hold or claim, the stack lets go of."""
        removing: list[Callable[[], Awaitable[bool]]] = []
        answer: Any = None
        while True:
            try:
                step = steps.send(answer)
            except StopIteration:
                return
            match step:
                case s.Look():
                    answer = self._ports.state()
                case s.Hold():
                    answer = await self._held(step.sha256, stack)
                case s.Claim():
                    answer = await self._claimed(step.sha256, stack, removing)
                case s.Fetch():
                    await self._fetch(step.order, told)
                case s.Ask():
                    answer = await self._ports.confirm(step.sha256, step.nodes)
                case s.Propose():
                    answer = await self._decided(step.body, DECISION_SECONDS if removing else None)
                case s.Remove():
                    answer = await removing[0]()

    async def _held(self, sha256: str, stack: AsyncExitStack) -> str | None:
        """The digest of the manifest of an image that is held from now on; None: it is not here."""
        try:
            image = await self._ports.images.get(sha256)
        except BlixardError:  # it does not even look like an image: this marks it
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

    async def _claimed(
        self, sha256: str, stack: AsyncExitStack, removing: list[Callable[[], Awaitable[bool]]]
    ) -> bool:
        try:
            removing.append(await stack.enter_async_context(self._ports.images.claim(sha256)))
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION:
                raise
            return False
        return True

    async def _decided(self, body: Body, seconds: float | None) -> Outcome:
        try:
            async with asyncio.timeout(seconds):
                return await self._ports.propose(body)
        except TimeoutError as error:
            # If it is let go all the same, the next look at the store says that it is here.
            raise BlixardError(Code.UNAVAILABLE, "the cluster cannot decide now") from error

    async def _fetch(self, order: FetchOrder, told: Told) -> None:
        _log.info(
            "fetches an image",
            sha256=order.sha256,
            holders=order.holders,
            confirmed=order.is_confirmed,
        )
        try:
            async with aclosing(self._ports.mover().fetch(order)) as items:
                async for transfer in items:
                    await told(transfer)
        except BlixardError as error:
            if error.code is Code.CONFLICT:  # by a person: it is not for us to begin anew
                raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error
            raise
        if not await self._ports.images.is_sound(order.sha256):
            raise BlixardError(
                Code.UNAVAILABLE, f"image {order.sha256} was removed while it arrived: try again"
            )
