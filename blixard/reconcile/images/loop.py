"""The control loop for a node's image replicas: fetches wanted replicas, evicts unneeded ones.

The loop wakes on state changes and also periodically, because no event announces that a replica has
been unused for too long, that the disk is filling up, or that this node should create a replica
that another node has failed to fetch.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_all, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.aiokit.watermark import Watch
from blixard.images.blobs.stored import StoredImage
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import ImageRecord
from blixard.model.transfer import Priority
from blixard.reconcile.images.eviction import (
    DiskSpace,
    Eviction,
    StoredReplica,
    images_that_fit,
    plan_evictions,
)
from blixard.reconcile.images.plan import (
    WantedImage,
    count_missing_replicas,
    records_by_sha256,
    wanted_images,
)
from blixard.reconcile.images.replicas import ImageReplicaPorts, ImageReplicas
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import source_nodes

_log = structlog.get_logger(__name__)

RESYNC_SECONDS = 60.0
"""The maximum interval between two passes."""
RETRY_SECONDS = (2.0, 10.0, 60.0, 300.0)
"""How long to wait before retrying an image after the first failure, the second, and so on."""
DEBOUNCE_SECONDS = 0.1
"""The pause after a change, so that a burst of changes causes one pass."""
DEBOUNCE_SECONDS_PER_VM = 0.001
"""Lengthens that pause in a cluster with pools, where a pass reads the VMs of all nodes."""
FETCH_CONCURRENCY = 2
"""The maximum number of concurrent fetches of images that no VM is waiting for."""


class ImageLoop:
    """Reconciles this node's image replicas in the background, until `close` is called.

    :param sweep: removes the stored images that have no record in the cluster state, except those
        that are being imported.
    :param on_failure: called if the loop itself crashes.
    """

    def __init__(
        self,
        ports: ImageReplicaPorts,
        replicas: ImageReplicas,
        watch: Watch,
        *,
        sweep: Callable[[], Awaitable[None]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._replicas = replicas
        self._watch = watch
        self._sweep = sweep
        self._on_failure = on_failure
        self._wakeup = asyncio.Event()
        self._backoff = _Backoff()
        self._fetching: dict[str, asyncio.Task[None]] = {}
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The image store must be open."""
        for work in (self._watch_state(), self._run()):
            self._tasks.append(spawn(work, name="images", on_failure=self._on_failure))

    async def close(self) -> None:
        """Cancel the loop and its transfers. The daemon's next start resumes partial transfers."""
        await cancel_all(*self._tasks, *self._fetching.values())

    async def _watch_state(self) -> None:
        async for _ in self._watch(lambda: _decision_inputs(self._ports.state(), self._ports.node)):
            self._wakeup.set()
            state = self._ports.state()
            vms = len(state.vms) if state.pools else 0
            await asyncio.sleep(max(DEBOUNCE_SECONDS, vms * DEBOUNCE_SECONDS_PER_VM))

    async def _run(self) -> None:
        while True:
            await wait_for_event(self._wakeup, self._backoff.seconds_until_retry(RESYNC_SECONDS))
            self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
            try:
                await self._reconcile()
            except BlixardError as error:
                _log.warning("failed to reconcile image replicas", error=str(error))

    async def _reconcile(self) -> None:
        """Report local replicas that the state lacks, and then evict and fetch replicas."""
        state, node = self._ports.state(), self._ports.node
        known = records_by_sha256(state)
        self._backoff.update(state, known)
        for sha256 in self._fetching.keys() - known.keys():  # Deleted during the transfer.
            await self._ports.transfers.cancel(sha256)
        stored = await self._ports.images.list()
        if any(image.sha256 not in known for image in stored):
            await self._sweep()
        for image in stored:
            records = known.get(image.sha256, [])
            if records and node not in {
                replica_node for record in records for replica_node in record.holders
            }:
                await self._run_with_backoff(
                    image.sha256, partial(self._replicas.record, image.sha256)
                )
        await self._report_missing(state, known, {image.sha256 for image in stored})
        missing_ms, replicas, space = (
            self._backoff.missing_ms(), await self._stored_replicas(stored),
            await self._disk_space(),
        )  # fmt: skip

        def decide() -> tuple[tuple[WantedImage, ...], tuple[Eviction, ...]]:
            wanted = wanted_images(state, node, missing_ms)
            # The other replicas that a restored state lists may be gone.
            if node_activities.blocker(state, self._ports.node, NodeAction.CLEAN_UP):
                return wanted, ()
            return wanted, plan_evictions(state, node, replicas, space, wanted)

        # Decide in a thread, because planning for a thousand nodes takes some tenths of a second.
        wanted, evictions = await asyncio.to_thread(decide)
        for eviction in evictions:
            await self._run_with_backoff(eviction.sha256, partial(self._evict, eviction))
        for wanted_image in images_that_fit(wanted, await self._disk_space()):
            self._start_fetch(wanted_image)

    async def _report_missing(
        self, state: ClusterState, known: dict[str, list[ImageRecord]], stored: set[str]
    ) -> None:
        """Report this node's recorded replicas that are missing or invalid on disk."""
        listed_here = {
            content
            for content, records in known.items()
            if self._ports.node in source_nodes(records)
        }
        for sha256 in sorted(listed_here - stored):
            await self._run_with_backoff(sha256, partial(self._replicas.report_if_damaged, sha256))

    async def _stored_replicas(self, stored: tuple[StoredImage, ...]) -> list[StoredReplica]:
        def stat_files() -> list[StoredReplica]:
            replicas = []
            for image in stored:
                try:
                    since = self._ports.images.path(image.sha256).stat().st_mtime_ns
                except FileNotFoundError:
                    continue
                replicas.append(
                    StoredReplica(image.sha256, image.allocated_bytes, since // 1_000_000)
                )
            return replicas

        return await in_thread(stat_files)

    async def _disk_space(self) -> DiskSpace:
        used, free = await self._ports.images.usage()
        return DiskSpace(total_bytes=used + free, free_bytes=free)

    def _start_fetch(self, image: WantedImage) -> None:
        """Start fetching an image in the background, unless a limit or a backoff prevents it."""
        busy = image.priority is not Priority.BOOT and len(self._fetching) >= FETCH_CONCURRENCY
        if busy or image.sha256 in self._fetching or not self._backoff.can_try(image.sha256):
            return
        _log.info("image replica is needed on this node", sha256=image.sha256, reason=image.reason)
        work = self._run_with_backoff(
            image.sha256, partial(self._replicas.fetch_and_record, image.sha256, image.priority)
        )
        task = spawn(work, name=f"image {image.sha256[:12]}", on_failure=self._on_failure)
        self._fetching[image.sha256] = task
        task.add_done_callback(lambda _: self._on_fetch_done(image.sha256))

    def _on_fetch_done(self, sha256: str) -> None:
        self._fetching.pop(sha256, None)
        self._wakeup.set()

    async def _evict(self, eviction: Eviction) -> None:
        _log.info("evicting image replica", sha256=eviction.sha256, reason=eviction.reason)
        await self._replicas.drop(eviction.sha256)

    async def _run_with_backoff(self, sha256: str, work: Callable[[], Awaitable[None]]) -> None:
        """Run `work` for an image, unless the image is in backoff after a failure."""
        if not self._backoff.can_try(sha256):
            return
        try:
            await work()
            self._backoff.record_success(sha256)
        except BlixardError as error:
            permanent = sha256 in self._fetching and error.code is Code.FAILED_PRECONDITION
            self._backoff.record_failure(sha256, permanent=permanent)
            _log.warning("failed to update image replica", sha256=sha256, error=str(error))


class _Backoff:
    """Per-image backoff after failures. A change of the image's records resets the backoff."""

    def __init__(self) -> None:
        self._failures: dict[str, int] = {}
        self._retry_at: dict[str, float] = {}
        self._records: dict[str, list[ImageRecord]] = {}
        self._missing_since: dict[str, float] = {}

    def update(self, state: ClusterState, known: dict[str, list[ImageRecord]]) -> None:
        """Update the backoffs and the under-replicated images from the current records."""
        for sha256 in [
            content
            for content in self._retry_at
            if known.get(content) != self._records.get(content)
        ]:
            self.record_success(sha256)
        self._records = known
        missing = {
            content for content, records in known.items() if _is_under_replicated(state, records)
        }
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

    def can_try(self, sha256: str) -> bool:
        """Return whether the image may be tried now."""
        return time.monotonic() >= self._retry_at.get(sha256, 0.0)

    def seconds_until_retry(self, at_most: float) -> float:
        """Return the seconds until the next backoff ends, capped at `at_most`."""
        now = time.monotonic()
        return min([at_most, *(until - now for until in self._retry_at.values() if until > now)])

    def record_failure(self, sha256: str, *, permanent: bool) -> None:
        """Increase the image's backoff. A `permanent` backoff lasts until the records change."""
        count = self._failures.get(sha256, 0)
        self._failures[sha256] = count + 1
        seconds = RETRY_SECONDS[min(count, len(RETRY_SECONDS) - 1)]
        self._retry_at[sha256] = float("inf") if permanent else time.monotonic() + seconds

    def record_success(self, sha256: str) -> None:
        """Reset the image's backoff."""
        self._failures.pop(sha256, None)
        self._retry_at.pop(sha256, None)


def _is_under_replicated(state: ClusterState, records: list[ImageRecord]) -> bool:
    return bool(source_nodes(records)) and count_missing_replicas(state, records) > 0


def _decision_inputs(state: ClusterState, node: str) -> tuple[object, ...]:
    """Return the parts of the state that image decisions depend on, except the time."""
    return (
        state.images,
        state.nodes,
        state.launches,
        state.image_rules,
        state.vms_by_node.get(node),
        state.replicas_by_node.get(node),
        # A VM on shared storage may fail over to this node once automatic failover is active for
        # the VM (the VM is "armed"). This node then needs the VM's image.
        state.armed_by_node if state.pools else None,
        # The base image of a new VM in a shared pool needs a second replica.
        state.vms_by_node if state.pools else None,
        state.pools,
        state.restore_pause,
        state.catch_up,
    )
