"""Updates descriptions after each change of their records, and removes those of deleted data."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import structlog

from blixard.aiokit.pacing import in_slices, paced_in_background
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all
from blixard.aiokit.wakeup import wait_for_event
from blixard.aiokit.watermark import Watch
from blixard.model.errors import BlixardError
from blixard.model.replicated.descriptions import NODE_DATA, DataRef
from blixard.reconcile.descriptions.changes import changed_data
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 30.0
"""How often to look again at a failed write, a newer description, or data that awaits deletion."""


class DescriptionLoop:
    """Runs until closed. Each pool has its own queue, so that a hung pool delays no other."""

    def __init__(
        self,
        node: str,
        state: Callable[[], ClusterState],
        watch: Watch,
        descriptions: Descriptions,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node = node
        self._state = state
        self._watch = watch
        self._descriptions = descriptions
        self._on_failure = on_failure
        self._queues: dict[str, _Queue] = {}
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The node must have caught up with the log."""
        self._descriptions.on_pending = self._enqueue
        self._tasks.append(
            spawn_restarting(
                lambda: paced_in_background(self._watch_state()),
                name="descriptions",
                on_failure=self._on_failure,
            )
        )

    async def close(self) -> None:
        """Stop after the current writes. The daemon's next start continues."""
        self._descriptions.on_pending = lambda ref, volume_name: None
        await cancel_all(*self._tasks)

    async def _watch_state(self) -> None:
        seen = ClusterState()
        try:
            found = dict.fromkeys((NODE_DATA, *await self._descriptions.store.list_described()), "")
        except BlixardError as error:
            _log.warning("failed to list the descriptions", error=str(error))
            found = {NODE_DATA: ""}
        async for _ in self._watch():
            state = self._state()
            changed = found | changed_data(seen, state, self._node)
            async for ref, volume_name in in_slices(changed.items()):
                self._enqueue(ref, volume_name)
            found, seen = {}, state

    def _enqueue(self, ref: DataRef, volume_name: str) -> None:
        if self._descriptions.is_current(ref, volume_name):
            return
        if ref.pool not in self._queues:
            queue = self._queues[ref.pool] = _Queue(self._descriptions)
            task = spawn_restarting(
                lambda: paced_in_background(queue.run()),
                name="description writer",
                on_failure=self._on_failure,
            )
            self._tasks.append(task)
        self._queues[ref.pool].add(ref, volume_name)


class _Queue:
    """The pending descriptions of one pool or of the data directory."""

    def __init__(self, descriptions: Descriptions) -> None:
        self._descriptions = descriptions
        self._due: dict[DataRef, str] = {}
        self._deferred: dict[DataRef, str] = {}
        self._wakeup = asyncio.Event()

    def add(self, ref: DataRef, volume_name: str) -> None:
        self._due[ref] = volume_name
        self._wakeup.set()

    async def run(self) -> None:
        retry_at = 0.0
        while True:
            self._wakeup.clear()
            if time.monotonic() >= retry_at:
                self._due, retry_at = self._deferred | self._due, time.monotonic() + RETRY_SECONDS
            await self._update_due()
            await wait_for_event(self._wakeup, RETRY_SECONDS if self._deferred else None)

    async def _update_due(self) -> None:
        errors = []
        for ref in list(self._due):
            volume_name = self._deferred[ref] = self._due.pop(ref)
            try:
                if await self._descriptions.update(ref, volume_name):
                    del self._deferred[ref]
            except BlixardError as error:
                errors.append(error.message)
        if errors:
            _log.warning("failed to update descriptions", count=len(errors), error=errors[0])
