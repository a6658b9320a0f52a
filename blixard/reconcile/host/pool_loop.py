"""Examines this node's storage pools and reports their state, with one task per pool.

Each node writes a token file into a pool. In a shared pool, each node after the first becomes
*verified* when an already verified node finds the new node's file. This proves that both nodes see
the same file system.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from functools import partial

import structlog

from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.host import pools as pool_files
from blixard.model.errors import BlixardError
from blixard.model.pool import PoolRecord, PoolReport
from blixard.model.replicated.pools import ReportPool
from blixard.observability.pool_metrics import PoolMetrics
from blixard.reconcile.host.disk_space_loop import is_close
from blixard.reconcile.pools.paths import root_of
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.takeover import FailoverFiles

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 5.0


def needs_report(recorded: PoolReport | None, current: PoolReport) -> bool:
    """Return whether a pool's state differs noticeably from the recorded state."""
    if recorded is None or (recorded.token, recorded.problem) != (current.token, current.problem):
        return True
    return not is_close(
        (recorded.size_mib, recorded.free_mib), (current.size_mib, current.free_mib)
    )


class PoolLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    :param images: the directory of the base images that root disks refer to.
    :param wake_vm: called for this node's VMs when a pool becomes available.
    """

    def __init__(
        self,
        ports: ReconcilePorts,
        *,
        images: str,
        metrics: PoolMetrics,
        wake_vm: Callable[[str], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._images = images
        self._metrics = metrics
        self._wake_vm = wake_vm
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None
        self._pools: dict[str, tuple[asyncio.Task[None], asyncio.Event]] = {}

    def start(self) -> None:
        """Start the loop."""
        self._task = spawn(self._watch_state(), name="pools", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop, without waiting for a hung pool."""
        await cancel_and_wait(self._task)
        await cancel_and_wait_all([task for task, _ in self._pools.values()])

    async def _watch_state(self) -> None:
        ports = self._ports
        async for _ in ports.watch(lambda: (ports.state().pools,)):
            local = {p.id: p for p in ports.state().pools.values() if p.spec.includes(ports.node)}
            for pool_id in self._pools.keys() - local.keys():
                await cancel_and_wait(self._pools.pop(pool_id)[0])
            for pool_id, pool in local.items():
                if pool_id not in self._pools:
                    wakeup = asyncio.Event()
                    work = self._run(pool.spec.name, wakeup)
                    task = spawn(work, name=f"pool {pool.spec.name}", on_failure=self._on_failure)
                    self._pools[pool_id] = task, wakeup
                elif _unverified_tokens(pool):
                    self._pools[pool_id][1].set()

    async def _run(self, name: str, wakeup: asyncio.Event) -> None:
        new_token, failover_files = secrets.token_hex(16), FailoverFiles(self._ports)
        try:
            while name in self._ports.state().pools:
                wakeup.clear()
                try:
                    if await self._examine(name, new_token):
                        for error in await failover_files.save_all(name):
                            _log.warning("failed to save a VM's files in its pool", error=error)
                except BlixardError as error:
                    _log.info("failed to report a pool", pool=name, error=str(error))
                await wait_for_event(wakeup, INTERVAL_SECONDS)
        finally:
            self._metrics.forget(name)

    async def _examine(self, name: str, new_token: str) -> bool:
        """Examine a pool and report a change. Return whether this node can use the pool."""
        ports, node = self._ports, self._ports.node
        if not _token(ports.state().pools[name], node):
            # Catch up with the log first. A stale state may not show that the pool has been
            # initialized, and this node could then initialize an empty mount point as the pool.
            await ports.read_index()
        if (pool := ports.state().pools.get(name)) is None:
            return False
        token, root, seen = _token(pool, node), root_of(pool, node), tuple[str, ...]()
        try:
            if not token:
                is_first = not (pool.spec.shared and pool.verified)
                attach = partial(pool_files.attach, pool.spec, root, node, new_token)
                await ports.pools.call(
                    pool, "attach", partial(attach, may_create=is_first, images=self._images)
                )
                token = new_token
            size_mib, free_mib = await ports.pools.probe(pool, token)
            if node in pool.verified and (tokens := _unverified_tokens(pool)):
                find = partial(pool_files.find_tokens, root, tokens)
                seen = await ports.pools.call(pool, "tokens", find)
            report = PoolReport(token=token, size_mib=size_mib, free_mib=free_mib)
        except BlixardError as error:
            # If this node is not verified yet, its token file may be on the wrong file system.
            # Report an empty token in that case, so that the next examination writes the token file
            # again.
            report = PoolReport(token=token if node in pool.verified else "", problem=error.message)
        is_usable = node in pool.verified and not report.problem
        self._metrics.update(name, report, is_usable=is_usable)
        recorded = pool.reports.get(node)
        if seen or needs_report(recorded, report):
            if report.problem:
                _log.warning("pool is not available", pool=name, problem=report.problem)
            await ports.propose(ReportPool(name=name, id=pool.id, report=report, seen_tokens=seen))
            if is_usable and recorded is not None and recorded.problem:
                for uuid in ports.state().vms_by_node.get(node, ()):
                    self._wake_vm(uuid)
        return is_usable


def _token(pool: PoolRecord, node: str) -> str:
    return pool.reports[node].token if node in pool.reports else ""


def _unverified_tokens(pool: PoolRecord) -> dict[str, str]:
    tokens = {node: report.token for node, report in pool.reports.items() if report.token}
    return {node: token for node, token in tokens.items() if node not in pool.verified}
