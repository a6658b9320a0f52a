"""Tests whether the nodes of a shared pool see each other's file locks.

The nodes communicate through their pool reports:

1. The *holder* locks a random byte of its lock file, and reports the offset as its `challenge`.
2. Each other node, an *observer*, looks for that lock, and reports what it saw in its `answers`.
3. The holder releases the lock, and reports the answers as its `results`.

Only the holder turns answers into results, because only the holder knows that the lock was held
throughout. Between tests no file is open, so the pool can be unmounted.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog
from msgspec.structs import replace

from blixard.aiokit.abandonable import run_abandonable
from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.host import locks
from blixard.hypervisor.host.layout import root_of
from blixard.hypervisor.host.pools import lock_file
from blixard.model.errors import BlixardError
from blixard.model.pool import FencingReport, LockAnswer, PoolMount, PoolRecord
from blixard.reconcile.pools.access import PoolAccess
from blixard.state.cluster import ClusterState
from blixard.state.pools.fencing import mount_of, participants, report_of, sees_locks

_log = structlog.get_logger(__name__)

ANSWER_SECONDS = 15.0
"""How long the holder waits for answers, and then before it asks a silent observer again."""
RETEST_SECONDS = 120.0
"""How soon a failed test is repeated, because the file server may have been repaired."""
_OFFSET_MAX = 1 << 30


class LockTester:
    """One node's part in the lock tests of one pool. Run `hold` and `observe` as tasks.

    :param on_change: called when `report` has something new.
    """

    def __init__(
        self,
        node: str,
        pool: PoolRecord,
        state: Callable[[], ClusterState],
        access: PoolAccess,
        on_change: Callable[[], None],
    ) -> None:
        self._node = node
        self._initial = pool
        self._state = state
        self._access = access
        self._on_change = on_change
        self._holder_wakeup, self._observer_wakeup = asyncio.Event(), asyncio.Event()
        self._mount = PoolMount()
        self._challenge = 0
        self._answers: dict[str, LockAnswer] = {}
        self._results: dict[str, LockAnswer] = {}
        self._tested_at: dict[tuple[str, int], float] = {}  # By observer and mount fingerprint.

    def wake(self) -> None:
        """Look at the state again."""
        self._holder_wakeup.set()
        self._observer_wakeup.set()

    def repeat(self) -> None:
        """Test again after an outage, during which the file server may have been replaced."""
        self._tested_at, self._results = {}, {}

    def report(self, mount: PoolMount) -> FencingReport:
        """Return this node's report for its current mount.

        Recorded results stay valid while the mount's type and options are the same. A node that has
        rebooted can therefore take over from a host that has not returned.
        """
        if mount != self._mount:
            self._mount, self._answers = mount, {}
            self.repeat()
            self.wake()
        pool = self._pool()
        recorded = report_of(pool, self._node)
        results = (recorded.results if recorded and recorded.mount == mount else {}) | self._results
        return FencingReport(
            mount=mount,
            challenge=self._challenge,
            answers={node: self._answers[node] for node in pool.verified if node in self._answers},
            results={node: results[node] for node in pool.verified if node in results},
        )

    async def hold(self) -> None:
        """Run a test whenever an observer is due. Runs until cancelled."""
        while True:
            self._holder_wakeup.clear()
            if not any(map(self._is_due, self._peers())):
                await wait_for_event(self._holder_wakeup, ANSWER_SECONDS)
                continue
            try:
                await self._run_test()
            except OSError as error:
                _log.warning("lock test failed", pool=self._initial.spec.name, error=str(error))
                await asyncio.sleep(ANSWER_SECONDS)

    async def observe(self) -> None:
        """Answer the challenges of the other nodes. Runs until cancelled."""
        while True:
            self._observer_wakeup.clear()
            for holder in self._peers():
                # The holder repeats a test that an error has left unanswered.
                with suppress(BlixardError):
                    await self._answer(holder)
            await wait_for_event(self._observer_wakeup, ANSWER_SECONDS)

    def _pool(self) -> PoolRecord:
        return self._state().pools.get(self._initial.spec.name, self._initial)

    def _peers(self) -> dict[str, FencingReport]:
        """Return the other participants, or nothing if this node cannot take part."""
        peers = participants(self._state(), self._pool())
        own = peers.pop(self._node, None)
        return peers if own is not None and own.mount == self._mount else {}

    def _file(self, node: str) -> Path:
        return lock_file(root_of(self._initial, node), node)

    def _is_due(self, observer: str) -> bool:
        pool = self._pool()
        tested_at = self._tested_at.get((observer, mount_of(pool, observer).fingerprint))
        if tested_at is None:
            return True
        is_visible = sees_locks(pool, holder=self._node, observer=observer)
        pause = ANSWER_SECONDS if is_visible is None else RETEST_SECONDS
        return not is_visible and time.monotonic() - tested_at >= pause

    async def _run_test(self) -> None:
        tested_at, observers = self._tested_at, self._peers()
        offset = 1 + secrets.randbelow(_OFFSET_MAX)
        try:
            answers = await self._collect_answers(offset)
        except OSError as error:
            if error.errno not in locks.UNSUPPORTED_ERRORS:
                raise
            answers = {
                node: LockAnswer(challenge=offset, mount=report.mount.fingerprint)
                for node, report in observers.items()
            }
        if tested_at is not self._tested_at:
            return  # `repeat` was called during the test, so the lock may have been lost.
        self._results |= answers
        mounts = {node: report.mount.fingerprint for node, report in observers.items()}
        mounts |= {node: answer.mount for node, answer in answers.items()}
        self._tested_at = {key: at for key, at in tested_at.items() if key[0] not in mounts}
        self._tested_at |= dict.fromkeys(mounts.items(), time.monotonic())
        self._on_change()

    async def _collect_answers(self, offset: int) -> dict[str, LockAnswer]:
        take = partial(locks.ReadLock, self._file(self._node), offset)
        lock = await run_abandonable(take, undo=locks.ReadLock.release, name="pool lock")
        self._challenge = offset
        self._on_change()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(ANSWER_SECONDS):
                    while self._peers().keys() - self._answers_to(offset).keys():
                        await self._holder_wakeup.wait()
                        self._holder_wakeup.clear()
            return self._answers_to(offset) if lock.is_held else {}
        finally:
            self._challenge = 0
            lock.release()

    def _answers_to(self, challenge: int) -> dict[str, LockAnswer]:
        return {
            node: answer
            for node, report in self._peers().items()
            if (answer := report.answers.get(self._node)) and answer.challenge == challenge
        }

    async def _answer(self, holder: str) -> None:
        report, last = self._peers().get(holder), self._answers.get(holder)
        if report is None or report.challenge in {0, last.challenge if last else 0}:
            return
        unseen = LockAnswer(challenge=report.challenge, mount=self._mount.fingerprint)
        path = self._file(holder)

        def look() -> LockAnswer:
            return replace(unseen, is_visible=locks.is_locked([path], unseen.challenge))

        self._answers[holder] = await self._access.examine(self._pool(), f"lock of {holder}", look)
        self._on_change()
