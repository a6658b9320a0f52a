"""The control loop for a node's image replicas: fetches wanted replicas, evicts unneeded ones.

The loop wakes on state changes and also periodically, because no event announces an expired time
limit, a filling disk, or another node's failure to create its replica.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watch
from blixard.images.blobs.stored import StoredImage
from blixard.model.command import PLACING_LEVEL
from blixard.model.errors import BlixardError, Code
from blixard.model.record import ImageRecord
from blixard.model.transfer import Priority
from blixard.reconcile.images.eviction import Drop, Held, Room, drops, fitting
from blixard.reconcile.images.plan import Want, contents, copies_missing, wants
from blixard.reconcile.images.replicas import CopyPorts, ImageCopies
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import sources

_log = structlog.get_logger(__name__)

LOOK_SECONDS = 60.0
"""The maximum interval between two passes."""
RETRY_SECONDS = (2.0, 10.0, 60.0, 300.0)
"""How long to wait before retrying an image after the first failure, the second, and so on."""
REST_SECONDS = 0.1
"""The pause after a change, so that a burst of changes causes one pass."""
AT_ONCE = 2
"""The maximum number of concurrent fetches of images that no VM is waiting for."""


class ImageLoop:
    """Runs until closed.

    :param sweep: removes stored images that have no record and are not about to get one.
    :param on_failure: called if the loop itself crashes.
    """

    def __init__(
        self,
        ports: CopyPorts,
        copies: ImageCopies,
        watch: Watch,
        *,
        sweep: Callable[[], Awaitable[None]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._copies = copies
        self._watch = watch
        self._sweep = sweep
        self._on_failure = on_failure
        self._bell = asyncio.Event()
        self._patience = _Patience()
        self._fetching: dict[str, asyncio.Task[None]] = {}
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The image store must be open."""
        for work in (self._follow_state(), self._run()):
            self._tasks.append(spawn(work, name="images", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop between steps. The daemon's next start resumes partial transfers."""
        tasks = [*self._tasks, *self._fetching.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _follow_state(self) -> None:
        async for _ in self._watch(lambda: _relevant(self._ports.state(), self._ports.node)):
            self._bell.set()
            await asyncio.sleep(REST_SECONDS)

    async def _run(self) -> None:
        while True:
            try:
                async with asyncio.timeout(self._patience.seconds(LOOK_SECONDS)):
                    await self._bell.wait()
            except TimeoutError:
                pass
            self._bell.clear()  # Cleared before the work, so that no wake-up is lost.
            try:
                await self._look()
            except BlixardError as error:
                _log.warning("failed to reconcile image replicas", error=str(error))

    async def _look(self) -> None:
        """Record unlisted replicas, evict unneeded replicas, and fetch wanted replicas."""
        state, node = self._ports.state(), self._ports.node
        if state.level < PLACING_LEVEL:
            return
        known = contents(state)
        self._patience.follow(state, known)
        for sha256 in self._fetching.keys() - known.keys():  # Deleted during the transfer.
            await self._ports.mover.cancel(sha256)
        stored = await self._ports.images.list()
        if any(image.sha256 not in known for image in stored):
            await self._sweep()
        for image in stored:
            records = known.get(image.sha256, [])
            if records and node not in {holder for record in records for holder in record.holders}:
                await self._try(image.sha256, partial(self._copies.tell, image.sha256))
        await self._miss(state, known, {image.sha256 for image in stored})
        missing_ms, held, room = (
            self._patience.missing_ms(), await self._held(stored), await self._room(),
        )  # fmt: skip

        def decide() -> tuple[tuple[Want, ...], tuple[Drop, ...]]:
            wanted = wants(state, node, missing_ms)
            return wanted, drops(state, node, held, room, wanted)

        # Runs in a thread, because with a thousand nodes it takes some tenths of a second.
        wanted, going = await asyncio.to_thread(decide)
        for drop in going:
            await self._try(drop.sha256, partial(self._give_up, drop))
        for want in fitting(wanted, await self._room()):
            self._begin(want)

    async def _miss(
        self, state: ClusterState, known: dict[str, list[ImageRecord]], stored: set[str]
    ) -> None:
        """Report the replicas that the state lists on this node but that are missing or invalid."""
        here = {
            content for content, records in known.items() if self._ports.node in sources(records)
        }
        for sha256 in sorted(here - stored):
            await self._try(sha256, partial(self._copies.miss, sha256))

    async def _held(self, stored: tuple[StoredImage, ...]) -> list[Held]:
        def look() -> list[Held]:
            found = []
            for image in stored:
                try:
                    since = self._ports.images.path(image.sha256).stat().st_mtime_ns
                except FileNotFoundError:
                    continue
                found.append(Held(image.sha256, image.allocated_bytes, since // 1_000_000))
            return found

        return await in_thread(look)

    async def _room(self) -> Room:
        used, free = await self._ports.images.room()
        return Room(total_bytes=used + free, free_bytes=free)

    def _begin(self, want: Want) -> None:
        """Start fetching an image in the background, unless a limit or a backoff prevents it."""
        busy = want.priority is not Priority.BOOT and len(self._fetching) >= AT_ONCE
        if busy or want.sha256 in self._fetching or not self._patience.may(want.sha256):
            return
        _log.info("image replica is needed on this node", sha256=want.sha256, reason=want.reason)
        work = self._try(want.sha256, partial(self._bring, want.sha256, want.priority))
        task = spawn(work, name=f"image {want.sha256[:12]}", on_failure=self._on_failure)
        self._fetching[want.sha256] = task
        task.add_done_callback(lambda _: self._fetched(want.sha256))

    def _fetched(self, sha256: str) -> None:
        self._fetching.pop(sha256, None)
        self._bell.set()

    async def _bring(self, sha256: str, priority: Priority) -> None:
        await self._copies.bring(sha256, priority)

    async def _give_up(self, drop: Drop) -> None:
        _log.info("evicting image replica", sha256=drop.sha256, reason=drop.reason)
        await self._copies.give_up(drop.sha256)

    async def _try(self, sha256: str, work: Callable[[], Awaitable[None]]) -> None:
        """Run `work` for an image, unless the image is in backoff after a failure."""
        if not self._patience.may(sha256):
            return
        try:
            await work()
            self._patience.worked(sha256)
        except BlixardError as error:
            hopeless = sha256 in self._fetching and error.code is Code.FAILED_PRECONDITION
            self._patience.failed(sha256, for_good=hopeless)
            _log.warning("failed to update image replica", sha256=sha256, error=str(error))


class _Patience:
    """Per-image backoff after failures. A change of the image's records resets the backoff."""

    def __init__(self) -> None:
        self._failures: dict[str, int] = {}
        self._until: dict[str, float] = {}
        self._records: dict[str, list[ImageRecord]] = {}
        self._missing_since: dict[str, float] = {}

    def follow(self, state: ClusterState, known: dict[str, list[ImageRecord]]) -> None:
        """Update the backoffs and the under-replicated images from the current records."""
        for sha256 in [
            content for content in self._until if known.get(content) != self._records.get(content)
        ]:
            self.worked(sha256)
        self._records = known
        missing = {content for content, records in known.items() if _lacks_copies(state, records)}
        now = time.monotonic()
        self._missing_since = {
            content: self._missing_since.get(content, now) for content in missing
        }

    def missing_ms(self) -> dict[str, int]:
        """Return for how many milliseconds each image has been under-replicated, by SHA-256."""
        now = time.monotonic()
        return {
            content: int((now - since) * 1000) for content, since in self._missing_since.items()
        }

    def may(self, sha256: str) -> bool:
        """Return whether the image may be tried now."""
        return time.monotonic() >= self._until.get(sha256, 0.0)

    def seconds(self, at_most: float) -> float:
        """Return the seconds until the next backoff ends, capped at `at_most`."""
        now = time.monotonic()
        return min([at_most, *(until - now for until in self._until.values() if until > now)])

    def failed(self, sha256: str, *, for_good: bool) -> None:
        """Increase the image's backoff or, with `for_good`, wait until its records change."""
        count = self._failures.get(sha256, 0)
        self._failures[sha256] = count + 1
        seconds = RETRY_SECONDS[min(count, len(RETRY_SECONDS) - 1)]
        self._until[sha256] = float("inf") if for_good else time.monotonic() + seconds

    def worked(self, sha256: str) -> None:
        """Reset the image's backoff."""
        self._failures.pop(sha256, None)
        self._until.pop(sha256, None)


def _lacks_copies(state: ClusterState, records: list[ImageRecord]) -> bool:
    return bool(sources(records)) and copies_missing(state, records) > 0


def _relevant(state: ClusterState, node: str) -> tuple[object, ...]:
    """Return the parts of the state that image decisions depend on, except the time."""
    return (
        state.images,
        state.nodes,
        state.launches,
        state.image_rules,
        state.residents.get(node),
        state.holdings.get(node),
        state.level,
    )
