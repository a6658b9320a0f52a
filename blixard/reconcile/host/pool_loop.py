"""Examines this node's storage pools and reports their state, with separate tasks for each pool.

Each node writes a token file into a pool. In a shared pool, each node after the first becomes
*verified* when an already verified node finds the new node's file. This proves that both nodes see
the same file system. Verified nodes then run the tests of `blixard.reconcile.pools.lock_tester`.
An RBD pool needs neither token files nor lock tests, because Ceph reports the pool's identity.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.host import pools as pool_files
from blixard.hypervisor.host.layout import Layout, root_of
from blixard.model.errors import BlixardError
from blixard.model.pool import PoolRecord, PoolReport
from blixard.model.replicated.pools import ReportPool
from blixard.model.unused_data import HAS_DRIVE_OF, HAS_FORMER_DISKS
from blixard.observability.pool_metrics import PoolMetrics
from blixard.reconcile.host.ceph_client_loop import CephClientLoop
from blixard.reconcile.host.disk_space_loop import is_close
from blixard.reconcile.pools.access import HungPoolError
from blixard.reconcile.pools.lock_tester import LockTester
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.unused.files import list_disk_uuids, list_former_roots
from blixard.reconcile.vm.image_copies import ImageCopier
from blixard.reconcile.vm.lost_locks import LostLockRecovery
from blixard.reconcile.vm.takeover import FailoverFiles
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import disks_of
from blixard.state.pools.fencing import report_of
from blixard.state.pools.power_fencing import verdict
from blixard.state.vm.empty_pools import accept_command, affected_disks

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 5.0
_NAMES_SHOWN = 10


def needs_report(recorded: PoolReport | None, current: PoolReport) -> bool:
    """Return whether a pool's state differs noticeably from the recorded state."""
    if recorded is None or replace(recorded, size_mib=0, free_mib=0) != replace(
        current, size_mib=0, free_mib=0
    ):
        return True
    return not is_close(
        (recorded.size_mib, recorded.free_mib), (current.size_mib, current.free_mib)
    )


class _PoolTasks(NamedTuple):
    tasks: list[asyncio.Task[None]]
    wakeup: asyncio.Event
    lock_tester: LockTester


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
        self._pools: dict[str, _PoolTasks] = {}
        self._reported_at: dict[str, float] = {}

    @property
    def reported_at(self) -> float:
        """The monotonic time since which every pool has been examined and reported, or 0."""
        pools = self._ports.state().pools.values()
        local = (pool.id for pool in pools if pool.spec.includes(self._ports.node))
        return min((self._reported_at.get(key, 0.0) for key in local), default=time.monotonic())

    def start(self) -> None:
        """Start the loop."""
        self._task = spawn(self._watch_state(), name="pools", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop, without waiting for a hung pool."""
        await cancel_and_wait(self._task)
        await cancel_and_wait_all([task for pool in self._pools.values() for task in pool.tasks])

    async def _watch_state(self) -> None:
        ports, replaced = self._ports, set[str]()
        async for _ in ports.watch(lambda: (ports.state().pools,)):
            local = {p.id: p for p in ports.state().pools.values() if p.spec.includes(ports.node)}
            for pool_id in self._pools.keys() - local.keys():
                await cancel_and_wait_all(self._pools.pop(pool_id).tasks)
                self._reported_at.pop(pool_id, None)
            for pool_id, pool in local.items():
                if pool_id not in self._pools:
                    self._pools[pool_id] = self._start_tasks(pool)
                elif _unverified_tokens(pool) or ports.node not in pool.reports:
                    self._pools[pool_id].wakeup.set()
                if (report := pool.reports.get(ports.node)) and report.is_empty:
                    replaced.add(pool_id)
                elif pool_id in replaced and ports.node in pool.verified:
                    replaced.remove(pool_id)
                    self._wake_vms_in(pool)
                self._pools[pool_id].lock_tester.wake()

    def _wake_vms_in(self, pool: PoolRecord) -> None:
        state = self._ports.state()
        for vm in state.vms_on(self._ports.node):
            if any(pool.spec.name in disk.pools for disk in disks_of(state, vm)):
                self._wake_vm(vm.uuid)

    def _start_tasks(self, pool: PoolRecord) -> _PoolTasks:
        ports, name, wakeup = self._ports, pool.spec.name, asyncio.Event()
        tester = LockTester(ports.node, pool, ports.state, ports.pools, wakeup.set)
        if not pool.spec.capabilities.files:
            jobs = [self._run_network_pool(name), self._save_failover_files(name)]
        else:
            copier = ImageCopier(ports, name, partial(self._metrics.set_missing_images, name))
            jobs = [self._run(name, wakeup, tester), copier.run()]
        if pool.spec.capabilities.blocklist:
            jobs += [CephClientLoop(ports, name).run(), LostLockRecovery(ports, name).run()]
        elif pool.spec.shared:
            jobs += [tester.hold(), tester.observe(), LostLockRecovery(ports, name).run()]
        tasks = [spawn(job, name=f"pool {name}", on_failure=self._on_failure) for job in jobs]
        return _PoolTasks(tasks, wakeup, tester)

    async def _run(self, name: str, wakeup: asyncio.Event, tester: LockTester) -> None:
        new_token, failover_files = secrets.token_hex(16), FailoverFiles(self._ports)
        node, used_token = self._ports.node, ""
        try:
            while pool := self._ports.state().pools.get(name):
                wakeup.clear()
                if node in pool.verified and _token(pool, node) == new_token:
                    # Each accepted drive needs a token of its own, or a former drive would pass.
                    used_token, new_token = new_token, secrets.token_hex(16)
                try:
                    if await self._examine(name, new_token, used_token, tester):
                        for error in await failover_files.save_all(name):
                            _log.warning("failed to save a VM's files in its pool", error=error)
                except BlixardError as error:
                    _log.info("failed to report a pool", pool=name, error=str(error))
                await wait_for_event(wakeup, INTERVAL_SECONDS)
        finally:
            self._metrics.forget(name)

    async def _save_failover_files(self, name: str) -> None:
        """Keep the boot state of an RBD pool's VMs in Ceph, without delaying the pool's probe."""
        failover_files = FailoverFiles(self._ports)
        while name in self._ports.state().pools:
            if not await self._ports.pools.blocker([name]):
                for error in await failover_files.save_all(name):
                    _log.warning("failed to save a VM's files in its pool", error=error)
            await asyncio.sleep(INTERVAL_SECONDS)

    async def _run_network_pool(self, name: str) -> None:
        try:
            while pool := self._ports.state().pools.get(name):
                driver = self._ports.pools.drivers.of_network_pool(pool.spec)
                started_at = time.monotonic()
                try:
                    await self._report(pool, await driver.examine(pool, self._ports.node))
                    self._reported_at[pool.id] = started_at
                except BlixardError as error:
                    _log.info("failed to report a pool", pool=name, error=str(error))
                await asyncio.sleep(INTERVAL_SECONDS)
        finally:
            self._metrics.forget(name)

    async def _examine(
        self, name: str, new_token: str, used_token: str, tester: LockTester
    ) -> bool:
        """Examine a pool and report a change. Return whether this node can use the pool."""
        ports, node = self._ports, self._ports.node
        if not _token(ports.state().pools[name], node):
            # Catch up with the log first. A stale state may not show that the pool has been
            # initialized, and this node could then initialize an empty mount point as the pool.
            await ports.read_index()
        if (pool := ports.state().pools.get(name)) is None:
            return False
        token, root, seen = _token(pool, node), root_of(pool, node), tuple[str, ...]()
        started_at = time.monotonic()
        try:
            await ports.pools.notice_remount(pool)
            if not token:
                if used_token:  # A restored state from before the acceptance looks for that token.
                    await self._attach(pool, used_token)
                await self._attach(pool, new_token)
                token = new_token
            size_mib, free_mib = await ports.pools.probe(pool, token)
            if node in pool.verified and (tokens := _unverified_tokens(pool)):
                find = partial(pool_files.find_tokens, root, tokens)
                seen = await ports.pools.examine(pool, "tokens", find)
            fencing = tester.report(await ports.pools.read_mount(pool, root))
            report = PoolReport(token=token, size_mib=size_mib, free_mib=free_mib, fencing=fencing)
        except BlixardError as error:
            # If this node is not verified yet, its token file may be on the wrong file system.
            # Report an empty token in that case, so that the next examination writes the token file
            # again.
            report = PoolReport(
                token=token if node in pool.verified else "",
                problem=error.message,
                is_hung=isinstance(error, HungPoolError),
            )
            if report.token and not report.is_hung and await self._is_empty(pool, report.token):
                report = await self._as_empty(pool, report)
            # Keep the test results, so that VMs can fail over from a node that has lost the pool.
            if last := report_of(pool, node):
                report = replace(report, fencing=replace(last, challenge=0))
            tester.repeat()
        is_usable = await self._report(pool, report, seen)
        self._reported_at[pool.id] = started_at
        return is_usable

    async def _as_empty(self, pool: PoolRecord, report: PoolReport) -> PoolReport:
        """Offer to accept storage without this node's token, unless another member misses it."""
        state, node, problem = self._ports.state(), self._ports.node, report.problem
        try:
            find = partial(list_former_roots, state, node, pool)
            roots = await self._ports.pools.examine(pool, "drives", find)
            list_own = partial(list_disk_uuids, Layout(root_of(pool, node)))
            uuids = await self._ports.pools.examine(pool, "former disks", list_own)
        except BlixardError:
            return report
        for root in (each for each in roots if each.member):
            problem = f"{pool.spec.path} {HAS_DRIVE_OF} {root.member}"
            if root.is_current and not unreachable_reason(state, root.member):
                return replace(report, problem=f"{problem}: move that drive back to its host")
        if uuids:
            return self._as_former(pool, report, uuids)
        advice = f"If the storage was replaced, run {accept_command(pool, node)}"
        return replace(report, problem=f"{problem}. {advice}", is_empty=True)

    def _as_former(self, pool: PoolRecord, report: PoolReport, uuids: set[str]) -> PoolReport:
        """Offer to accept storage that has the disks with these UUIDs, but an outdated token."""
        state, node = self._ports.state(), self._ports.node
        found = [disk for disk in affected_disks(state, pool, node) if disk.ref.uuid in uuids]
        names = [f"{'volume' if disk.ref.volume else 'VM'} {disk.name}" for disk in found]
        if len(names) > _NAMES_SHOWN:
            names[_NAMES_SHOWN:] = [f"and {len(names) - _NAMES_SHOWN} more"]
        content = f"the disks of {', '.join(names)}" if names else "disks that no VM uses there"
        problem = (
            f"{pool.spec.path} {HAS_FORMER_DISKS} {content}. To use that storage, run "
            f"{accept_command(pool, node)}"
        )
        recorded = tuple(disk.ref.uuid for disk in found if upgrade_is_finished(state))
        return replace(report, problem=problem, is_empty=True, found_disks=recorded or UNSET)

    async def _is_empty(self, pool: PoolRecord, token: str) -> bool:
        ports, root = self._ports, root_of(pool, self._ports.node)
        with suppress(BlixardError):
            check = partial(pool_files.is_empty, pool.spec, root, ports.node, token)
            return await ports.pools.examine(pool, "empty", check)
        return False

    async def _report(
        self, pool: PoolRecord, report: PoolReport, seen: tuple[str, ...] = ()
    ) -> bool:
        """Propose a report that has changed. Return whether this node can use the pool."""
        ports, node, name = self._ports, self._ports.node, pool.spec.name
        is_usable = node in pool.verified and not report.problem
        fencing = verdict(ports.state(), pool, node).fencing
        self._metrics.update(name, report, fencing, is_usable=is_usable)
        recorded = pool.reports.get(node)
        if seen or needs_report(recorded, report):
            if report.problem:
                _log.warning("pool is not available", pool=name, problem=report.problem)
            await ports.propose(ReportPool(name=name, id=pool.id, report=report, seen_tokens=seen))
            if is_usable and recorded is not None and recorded.problem:
                for uuid in ports.state().vms_by_node.get(node, ()):
                    self._wake_vm(uuid)
        return is_usable

    async def _attach(self, pool: PoolRecord, token: str) -> None:
        access, node = self._ports.pools, self._ports.node
        # The remedy for an error depends on the file system. `attach` reports a missing directory.
        with suppress(BlixardError):
            await access.read_mount(pool, Path(pool.spec.path))
        is_first = not (pool.spec.shared and pool.verified)
        attach = partial(pool_files.attach, pool.spec, root_of(pool, node), node, token)
        await access.examine(
            pool, "attach", partial(attach, may_create=is_first, images=self._images)
        )


def _token(pool: PoolRecord, node: str) -> str:
    return pool.reports[node].token if node in pool.reports else ""


def _unverified_tokens(pool: PoolRecord) -> dict[str, str]:
    tokens = {node: report.token for node, report in pool.reports.items() if report.token}
    return {node: token for node, token in tokens.items() if node not in pool.verified}
