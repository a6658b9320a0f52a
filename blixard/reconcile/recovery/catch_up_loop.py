"""Compares this node's storage with the state after a recovery or a join, before the VM loops."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.pacing import compute, paced_in_background
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.host.layout import UUID
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.catch_up import CatchUp, FinishScan, UndecidedData
from blixard.model.replicated.descriptions import DataKind
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import is_off
from blixard.replication.index import ReplicaDamagedError
from blixard.scheduler.recovery.catch_up import plan_catch_up
from blixard.scheduler.recovery.findings import Finding, list_findings
from blixard.state.catch_up_status import is_scan_due, needs_scan
from blixard.state.pools.disks import problem_on

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 2.0
STARTUP_WAIT_SECONDS = 5.0
RECHECK_SECONDS = 15.0
"""How often undecided data is judged again, and an unreadable pool is tried again."""
POOL_WAIT_SECONDS = 15.0
"""How long the node's VMs wait for the first examination of the pools."""


class CatchUpLoop:
    """Runs until closed.

    :param start_loops: starts the loops that act on the node's guests and data.
    :param on_reinstalled: called if the node has VMs, but its host has a new data directory.
    """

    def __init__(
        self,
        ports: ReconcilePorts,
        start_loops: Callable[[], None],
        *,
        on_reinstalled: Callable[[], Awaitable[None]],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._start_loops = start_loops
        self._on_reinstalled = on_reinstalled
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None
        self._is_released = asyncio.Event()

    def start(self) -> None:
        """Start the loop. A recovery or a join restarts the daemon, so its state decides."""
        state = self._ports.state()
        if not is_scan_due(state, self._ports.node):
            self._release()
        member = state.members.get(self._ports.node)
        if state.catch_up is not None or (member is not None and member.unscanned):
            self._task = spawn_restarting(
                lambda: paced_in_background(self._run()),
                name="catch-up",
                on_failure=self._on_failure,
            )

    async def wait_briefly(self) -> None:
        """Let a starting daemon serve current records, unless the catch-up takes long."""
        await wait_for_event(self._is_released, STARTUP_WAIT_SECONDS)

    async def close(self) -> None:
        """Stop the loop. The daemon's next start repeats an unfinished scan."""
        await cancel_and_wait(self._task)

    def _release(self) -> None:
        if not self._is_released.is_set():
            self._is_released.set()
            self._start_loops()

    async def _run(self) -> None:
        while True:
            try:
                await self._run_round()
            except BlixardError as error:
                _log.warning("failed to catch up with the node's data", error=str(error))
                await asyncio.sleep(RETRY_SECONDS)

    async def _run_round(self) -> None:
        ports = self._ports
        await ports.read_index()
        if is_scan_due(ports.state(), ports.node):
            await self._scan_node()
        self._release()
        await self._scan_pools()
        if self._undecided() or self._due_pools():
            await asyncio.sleep(RECHECK_SECONDS)
            await self._judge_again()
        else:
            await self._wait_until(self._due_pools)

    async def _scan_node(self) -> None:
        ports, guests = self._ports, await self._guests()
        findings = await self._find("", guests)
        await self._settle([each for each in findings if each.ref.kind is DataKind.NODE])
        with suppress(TimeoutError):
            async with asyncio.timeout(POOL_WAIT_SECONDS):
                await self._wait_until(self._has_examined_pools)
        # A shared pool can tell that a VM has left this node, so the pools come first.
        await self._scan_pools(only_shared=True)
        undecided = await self._settle(findings)
        await self._scan_pools()
        state, is_new = ports.state(), all(each.ref.kind is not DataKind.NODE for each in findings)
        # In a paused recovery, `restore-vms` starts the VMs, once it has restored their disks.
        is_paused = state.restore_pause is not None and needs_scan(state, ports.node)
        if is_new and not is_paused and state.vms_by_node.get(ports.node):
            await self._on_reinstalled()
        if not needs_scan(ports.state(), ports.node):
            # After a mere join, the state already has the desired power and the replicas.
            await self._commit(FinishScan(undecided=undecided))
            return
        refs = {data.ref for data in undecided}
        settled = [finding for finding in findings if finding.ref not in refs]
        report = FinishScan(
            confirmed=tuple(finding.ref.key for finding in settled if finding.is_first_hand),
            running=tuple(sorted(uuid for uuid in guests if guests[uuid] is Power.RUNNING)),
            replicas={
                finding.ref.key: replica
                for finding in settled
                if finding.ref.kind is DataKind.REPLICA
                and (replica := await self._replica(finding))
            },
            undecided=undecided,
            removed=await self._removed_vms(findings),
        )
        await self._commit(report)
        _log.info("caught up with the node's data", node=ports.node, undecided=len(undecided))

    async def _removed_vms(self, findings: Sequence[Finding]) -> tuple[str, ...]:
        ports = self._ports
        if not any(finding.ref.kind is DataKind.NODE for finding in findings):
            return ()  # The host is new, or has lost its descriptions too.
        refs = await ports.descriptions.store.list_described()
        described = {ref.key for ref in refs if ref.kind is DataKind.VM}
        return tuple(sorted({*ports.state().vms_by_node.get(ports.node, ())} - described))

    async def _scan_pools(self, *, only_shared: bool = False) -> None:
        for pool in self._due_pools(only_shared=only_shared):
            if pool not in self._ports.state().pools:
                continue  # deleted during the scan of another pool
            try:
                if not needs_scan(self._ports.state(), self._ports.node, pool):
                    await self._find_replicas(pool)
                undecided = await self._settle(await self._find(pool, {}))
                await self._commit(FinishScan(pool=pool, undecided=undecided))
            except BlixardError as error:
                _log.warning("failed to catch up with a pool", pool=pool, error=str(error))

    async def _find_replicas(self, name: str) -> None:
        """Make the replicas in a local pool known again to a host with a new data directory."""
        pools = self._ports.pools
        pool, directory = self._ports.state().pools[name], pools.paths.layout(name).replicas
        found = await pools.examine(pool, "replicas", lambda: sorted(directory.glob("*")))
        for path in found:
            if UUID.fullmatch(path.name):
                await self._ports.replicas.relink(path.name, pool.id)

    async def _judge_again(self) -> None:
        for pool in sorted({data.ref.pool for data in self._undecided()}):
            before = {data.ref: data for data in self._undecided() if data.ref.pool == pool}
            findings = await self._find(pool, await self._guests())
            undecided = await self._settle([each for each in findings if each.ref in before])
            if set(undecided) != set(before.values()):
                await self._commit(FinishScan(pool=pool, undecided=undecided))

    async def _find(self, pool: str, guests: dict[str, Power]) -> list[Finding]:
        ports = self._ports
        found, cluster_id = await ports.descriptions.store.scan(pool), ports.state().cluster_id
        return await compute(lambda: list_findings(ports.node, cluster_id, found, guests))

    async def _settle(self, findings: Sequence[Finding]) -> tuple[UndecidedData, ...]:
        """Commit the verdict on each finding, and return the data that needs an operator."""
        undecided = []
        for finding in findings:
            await asyncio.sleep(0)  # Most findings need no command, and a node can have thousands.
            while isinstance(plan := plan_catch_up(self._ports.state(), finding), CatchUp):
                try:
                    await self._commit(plan)
                    break
                except BlixardError as error:
                    if error.code is not Code.CONFLICT:
                        raise
            if isinstance(plan, UndecidedData):
                undecided.append(plan)
        return tuple(undecided)

    async def _commit(self, body: CatchUp | FinishScan) -> None:
        outcome = await self._ports.propose(body)
        await self._ports.read_index()
        if outcome.code is not None:
            raise BlixardError(outcome.code, outcome.message)

    async def _guests(self) -> dict[str, Power]:
        guests = {}
        for domain in await self._ports.backend.observe_all():
            active = Power.RUNNING if domain.state is DomainState.RUNNING else Power.PAUSED
            has_ended = is_off(domain) or domain.state is DomainState.STOPPING
            guests[domain.uuid] = Power.STOPPED if has_ended else active
        return guests

    async def _replica(self, finding: Finding) -> StandbyRecord | None:
        """Return the record of a complete replica. A description omits the replica's progress."""
        ports, vm = self._ports, finding.description.vm
        if vm is None or (described := vm.standby_on(ports.node)) is None:
            return None
        try:
            point = await ports.replicas.complete_checkpoint(vm.uuid)
        except ReplicaDamagedError:
            return None
        except BlixardError:  # The replica's pool is not available.
            current = ports.state().vms.get(vm.uuid)
            return None if current and current.standby_on(ports.node) else described
        if point is None:
            return None
        record = point.as_record(ports.node, described.size_bytes)
        return replace(record, pool=described.pool or UNSET)

    def _undecided(self) -> list[UndecidedData]:
        state = self._ports.state()
        return [
            data
            for data in (state.catch_up.undecided if state.catch_up else ())
            if data.node == self._ports.node and data.ref.pool in {"", *state.pools}
        ]

    def _due_pools(self, *, only_shared: bool = False) -> list[str]:
        state, node = self._ports.state(), self._ports.node
        return sorted(
            name
            for name, pool in state.pools.items()
            if pool.spec.shared or not only_shared
            if is_scan_due(state, node, name) and not problem_on(pool, node)
        )

    def _has_examined_pools(self) -> bool:
        node, pools = self._ports.node, self._ports.state().pools.values()
        return all(node in pool.reports for pool in pools if pool.spec.includes(node))

    async def _wait_until(self, condition: Callable[[], object]) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().pools,)):
            if condition():
                return
        raise BlixardError(Code.UNAVAILABLE, "the node is stopping")
