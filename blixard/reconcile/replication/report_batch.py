"""Reports the new checkpoints of a node's replicas in one log entry, instead of one for each VM."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from itertools import islice

import structlog

from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import Outcome
from blixard.model.standby import AdvanceReplicas, ReplicaAdvance
from blixard.reconcile.replication import plan
from blixard.state.indexes.changed_vms import WRITES_TRACKED

_log = structlog.get_logger(__name__)

REPORT_SECONDS = 10.0
"""How long a report of replicas may take to be committed."""
ADVANCES_MAX = WRITES_TRACKED // 2
"""After an entry with more writes than are tracked, every control loop would scan all VMs."""


class ReportBatch:
    """Collects advances, and proposes all of them when the first is due."""

    def __init__(self, propose: Callable[[Body], Awaitable[Outcome]]) -> None:
        self._propose = propose
        self._pending: dict[tuple[str, str], ReplicaAdvance] = {}
        self._due_at = math.inf
        self._wakeup = asyncio.Event()

    def add(self, advances: Iterable[ReplicaAdvance], within_seconds: float) -> None:
        """Queue advances. Each replaces a queued advance of the same replica."""
        self._pending.update(((advance.uuid, advance.node), advance) for advance in advances)
        self._due_at = min(self._due_at, asyncio.get_running_loop().time() + within_seconds)
        self._wakeup.set()

    async def run(self) -> None:
        """Propose the batches until cancelled."""
        while True:
            self._wakeup.clear()
            if asyncio.get_running_loop().time() >= self._due_at:
                await self._propose_pending()
                self._due_at = math.inf
            with suppress(TimeoutError):
                async with asyncio.timeout_at(None if self._due_at == math.inf else self._due_at):
                    await self._wakeup.wait()

    async def _propose_pending(self) -> None:
        failures = 0
        while batch := dict(islice(self._pending.items(), ADVANCES_MAX)):
            if error := await self._commit(AdvanceReplicas(advances=tuple(batch.values()))):
                _log.warning("failed to report replicas", replicas=len(batch), error=error)
                failures += 1
                await asyncio.sleep(min(plan.retry_seconds(failures), REPORT_SECONDS))
                continue
            for key, advance in batch.items():
                if self._pending[key] is advance:
                    del self._pending[key]

    async def _commit(self, body: AdvanceReplicas) -> str:
        """Return why the command was not committed, or ''."""
        try:
            async with asyncio.timeout(REPORT_SECONDS):
                outcome = await self._propose(body)
        except TimeoutError:
            return "timed out waiting for the cluster to commit the change"
        except BlixardError as error:
            return str(error)
        return "" if outcome.code is None else outcome.message
