"""Examines RBD pools, and remembers whether Ceph responds to this node.

The pool loop calls `examine`. All other loops get the latest result from `probe` at once, so an
unreachable Ceph neither delays them nor makes them pile up processes.
"""

from __future__ import annotations

import asyncio
import errno
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import NamedTuple

import structlog
from msgspec import UNSET

from blixard.hypervisor.ceph import blocklist, probe
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.ceph.probe import PoolStatus
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolRecord, PoolReport, PoolSpec

STATUS_SECONDS = 30.0
"""How often a node reads the capacity and the health, which costs a second of CPU time."""
SLOW_PROBES = 3
"""After how many slow probes in a row a pool gets a warning."""
SILENT_OSD_SECONDS = 90.0
"""How long an OSD may be silent before the fault counts as this node's.

Within this time, Ceph replaces an OSD that has failed, or reports the OSD's data as unavailable.
"""
BLOCKLIST_SECONDS = 600.0
"""How often a node reads the blocklist, whose format can change with an upgrade of Ceph."""
_SILENT_OSD_MESSAGE = (
    "some of Ceph's OSDs do not answer this node, so guests may stall: see 'ceph health detail', "
    "and check the network to the OSDs"
)

_log = structlog.get_logger(__name__)


class _BlocklistTest(NamedTuple):
    may_add: bool = False
    list_problem: str = ""
    next_time: float = 0.0


class _Result(NamedTuple):
    revision: int
    status_time: float
    status: PoolStatus | None
    problem: str = ""


class RbdHealth:
    """The state of this node's RBD pools."""

    def __init__(
        self,
        connection: Callable[[PoolRecord], CephConnection],
        prepare_host: Callable[[PoolSpec], Awaitable[None]],
    ) -> None:
        self._prepare_host = prepare_host
        self._connection = connection
        self._results: dict[str, _Result] = {}
        self._locks: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._slow_probes: dict[str, int] = defaultdict(int)
        self._blocklist_tests: dict[tuple[str, int], _BlocklistTest] = {}
        self._silent_since: dict[str, float] = {}
        self._pools_with_trash: set[str] = set()

    async def examine(self, pool: PoolRecord, node: str) -> PoolReport:
        """Implement `NetworkStorageDriver.examine`."""
        last = pool.reports.get(node, PoolReport())
        try:
            status = await self._refresh(pool)
            test = await self._test_blocklist(pool)
        except BlixardError as error:
            return PoolReport(
                token=last.token, problem=error.message, may_blocklist=last.may_blocklist
            )
        return PoolReport(
            token=status.identity,
            size_mib=status.size_mib,
            free_mib=status.free_mib,
            warning=status.warning or test.list_problem or UNSET,
            may_blocklist=test.may_add and not test.list_problem,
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

    async def _test_blocklist(self, pool: PoolRecord) -> _BlocklistTest:
        """Test both steps of fencing: adding to Ceph's blocklist, and reading it.

        An addition changes Ceph's OSD map, so only a failed addition is repeated.

        :raises BlixardError: UNAVAILABLE if Ceph does not answer the first test.
        """
        key, now = (pool.id, pool.revision), asyncio.get_running_loop().time()
        last = self._blocklist_tests.get(key, _BlocklistTest())
        if now < last.next_time:
            return last
        connection, problem = self._connection(pool), ""
        if may_add := last.may_add or await blocklist.may_fence(connection):
            try:
                await blocklist.list_entries(connection)
            except CephError as error:
                if error.errno not in {errno.ETIMEDOUT, errno.ENOTCONN}:
                    problem = error.message
                elif last.may_add:
                    return last
                else:
                    raise
        delay = BLOCKLIST_SECONDS if may_add and not problem else STATUS_SECONDS
        self._blocklist_tests[key] = _BlocklistTest(may_add, problem, now + delay)
        return self._blocklist_tests[key]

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
            await self._prepare_host(pool.spec)
            status = await probe.read_status(connection, last.status if last else None)
            status = await self._check_osds(connection, status)
        except BlixardError as error:
            return _Result(pool.revision, now, None, error.message)
        if pool.ceph_identity not in {"", status.identity}:
            return _Result(pool.revision, now, None, probe.other_pool_message(connection))
        if not status.warning and pool.id not in self._pools_with_trash:
            with suppress(CephError):  # The next examination tries again.
                await probe.create_trash(connection)
                self._pools_with_trash.add(pool.id)
        return _Result(pool.revision, now, status)

    async def _check_osds(self, connection: CephConnection, status: PoolStatus) -> PoolStatus:
        """Add a warning if an OSD is silent, and raise CephError if that lasts."""
        try:
            is_silent = not (
                status.has_inactive_data or await probe.all_osds_answer(connection, status)
            )
        except CephError as error:
            # The reads have not run, which says nothing about the OSDs.
            _log.warning("failed to test Ceph's OSDs", error=error.message)
            is_silent = connection.pool_id in self._silent_since
        if not is_silent:
            self._silent_since.pop(connection.pool_id, None)
            return status
        now = asyncio.get_running_loop().time()
        if now - self._silent_since.setdefault(connection.pool_id, now) >= SILENT_OSD_SECONDS:
            raise CephError(_SILENT_OSD_MESSAGE)
        return status._replace(warning=status.warning or _SILENT_OSD_MESSAGE)
