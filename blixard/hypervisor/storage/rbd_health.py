"""Examines RBD pools, and remembers whether Ceph responds to this node.

The pool loop calls `examine`. All other loops get the latest result from `probe` at once, so an
unreachable Ceph neither delays them nor makes them pile up processes.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from msgspec import UNSET

from blixard.hypervisor.ceph import blocklist, probe
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.ceph.probe import PoolStatus
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolRecord, PoolReport

STATUS_SECONDS = 30.0
"""How often a node reads the capacity and the health, which costs a second of CPU time."""
SLOW_PROBES = 3
"""After how many slow probes in a row a pool gets a warning."""


class _Result(NamedTuple):
    revision: int
    status_time: float
    status: PoolStatus | None
    problem: str = ""


class RbdHealth:
    """The state of this node's RBD pools."""

    def __init__(self, connection: Callable[[PoolRecord], CephConnection]) -> None:
        self._connection = connection
        self._results: dict[str, _Result] = {}
        self._locks: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._slow_probes: dict[str, int] = defaultdict(int)
        self._blocklist_tests: dict[tuple[str, int], tuple[bool, float]] = {}

    async def examine(self, pool: PoolRecord, node: str) -> PoolReport:
        """Implement `NetworkStorageDriver.examine`."""
        last = pool.reports.get(node, PoolReport())
        try:
            status = await self._refresh(pool)
            may_blocklist = await self._may_blocklist(pool)
        except BlixardError as error:
            return PoolReport(
                token=last.token, problem=error.message, may_blocklist=last.may_blocklist
            )
        return PoolReport(
            token=status.identity,
            size_mib=status.size_mib,
            free_mib=status.free_mib,
            warning=status.warning or UNSET,
            may_blocklist=may_blocklist,
        )

    async def _refresh(self, pool: PoolRecord) -> PoolStatus:
        """Examine a pool now.

        :raises BlixardError: UNAVAILABLE with the pool's problem.
        """
        async with self._locks[pool.id]:
            result, last = await self._examine(pool), self._results.get(pool.id)
            if result.problem and last and not last.problem:
                # One slow reply, as during the restart of an OSD, must not disarm the pool's VMs.
                result = await self._examine(pool)
            self._results[pool.id] = result
        return self._latest(pool)

    async def probe(self, pool: PoolRecord) -> tuple[int, int]:
        """Return a pool's size and free space in MiB as last examined. Raises like `_refresh`."""
        if pool.id not in self._results:
            async with self._locks[pool.id]:
                if pool.id not in self._results:
                    self._results[pool.id] = await self._examine(pool)
        status = self._latest(pool)
        return status.size_mib, status.free_mib

    async def _may_blocklist(self, pool: PoolRecord) -> bool:
        """Return whether the pool's user may add to Ceph's blocklist.

        A test that succeeds changes Ceph's OSD map, so only a failed test is repeated.

        :raises BlixardError: UNAVAILABLE if Ceph does not answer.
        """
        key, now = (pool.id, pool.revision), asyncio.get_running_loop().time()
        is_allowed, retry_time = self._blocklist_tests.get(key, (False, now))
        if not is_allowed and now >= retry_time:
            is_allowed = await blocklist.may_fence(self._connection(pool))
            self._blocklist_tests[key] = is_allowed, now + STATUS_SECONDS
        return is_allowed

    def _latest(self, pool: PoolRecord) -> PoolStatus:
        result = self._results[pool.id]
        if result.status is None:
            raise BlixardError(Code.UNAVAILABLE, result.problem)
        if not result.status.warning and self._slow_probes[pool.id] >= SLOW_PROBES:
            return result.status._replace(warning=probe.SLOW_MESSAGE)
        return result.status

    async def _examine(self, pool: PoolRecord) -> _Result:
        now, last = asyncio.get_running_loop().time(), self._results.get(pool.id)
        try:
            connection = self._connection(pool)
            await probe.check_response(connection)
            is_slow = asyncio.get_running_loop().time() - now > probe.SLOW_SECONDS
            self._slow_probes[pool.id] = self._slow_probes[pool.id] + 1 if is_slow else 0
            is_current = last and last.status and last.revision == pool.revision
            if last and is_current and now < last.status_time + STATUS_SECONDS:
                return last
            status = await probe.read_status(connection)
        except BlixardError as error:
            return _Result(pool.revision, now, None, error.message)
        if pool.ceph_identity not in {"", status.identity}:
            return _Result(pool.revision, now, None, probe.other_pool_message(connection))
        return _Result(pool.revision, now, status)
