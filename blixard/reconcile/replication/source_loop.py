"""The source's side of replication: runs a `Replicator` for each replicated VM of this node."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from operator import is_not

import structlog

from blixard.aiokit.tasks import spawn
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.replication.plan import (
    FAILOVER_START_SECONDS,
    as_advances,
    batch_seconds,
    is_starting_after_failover,
)
from blixard.reconcile.replication.ports import ReplicationPorts
from blixard.reconcile.replication.replicator import Replicator
from blixard.reconcile.replication.report_batch import ReportBatch
from blixard.reconcile.replication.verification_loop import VerificationLoop
from blixard.reconcile.vm.disk_checks import check_suspects

_log = structlog.get_logger(__name__)

LAST_CHANGES_SECONDS = 20.0
"""How long to wait for the last changes to be replicated when a guest or the daemon stops."""
RESYNC_SECONDS = 60.0
"""How often replica nodes are chosen again, to replace a node that has long been unreachable."""
BATCH_VMS_MIN = 8
"""With fewer replicated VMs on a node, batches save too few log entries to be worth their delay.

The reports of unchanged disks are always batched, because their delay hides no newer data.
"""
UPDATE_CONCURRENCY = 4
"""The limit on concurrent updates for each replica node.

Initial transfers, which create a replica by copying the complete disks, have a separate limit of
the same size.
"""


class ReplicationSourceLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: ReplicationPorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._replicators: dict[str, Replicator] = {}
        self._slots: dict[tuple[str, bool], asyncio.Semaphore] = defaultdict(
            lambda: asyncio.Semaphore(UPDATE_CONCURRENCY)
        )
        self._batch = ReportBatch(ports.vms.propose)
        self._tasks: list[asyncio.Task[None]] = []
        ports.vms.before_stop_hooks.append(self.send_last_changes)

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        self._ports.vms.fencing.before_handover(self._pause_and_send)
        checks = check_suspects(self._ports.vms)
        verification = VerificationLoop(
            self._ports, self._wait_for_failover_starts, on_failure=self._on_failure
        )
        for work in (
            self._watch_state(),
            self._resync_periodically(),
            checks,
            verification.run(),
            self._batch.run(),
        ):
            self._tasks.append(spawn(work, name="protect", on_failure=self._on_failure))

    async def send_last_changes(self, uuid: str) -> None:
        """Update a VM's replicas now, if it has any. Waits at most LAST_CHANGES_SECONDS."""
        if (replicator := self._replicators.get(uuid)) is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(LAST_CHANGES_SECONDS):
                    await replicator.send_last_changes()
                    return
            _log.warning("timed out sending the last changes to all replicas", uuid=uuid)

    async def _pause_and_send(self, uuid: str) -> None:
        """Replicate the last writes of a guest that is about to be killed for a handover.

        A killed QEMU loses its dirty bitmaps, after which an update would read the whole disks.
        """
        ports = self._ports.vms
        # The worker resumes the guest after a cancelled handover. The lock keeps that order.
        async with ports.vm_locks.lock(uuid):
            if (vm := ports.state().vms.get(uuid)) is None or vm.current_handover is None:
                return
            await ports.backend.pause(uuid)
        await self.send_last_changes(uuid)

    async def close(self) -> None:
        """Send the last changes, because the host may be shutting down, and stop the loop."""
        try:
            await self._send_all_last_changes()
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await asyncio.gather(*(replicator.close() for replicator in self._replicators.values()))
            self._replicators.clear()

    async def _send_all_last_changes(self) -> None:
        await asyncio.gather(*map(self.send_last_changes, list(self._replicators)))

    def _defer_report(self, vm: VmRecord, replicas: list[StandbyRecord]) -> bool:
        advances = as_advances(vm, replicas)
        has_new_data = any(each.checkpoint != each.old_checkpoint for each in advances)
        if has_new_data and len(self._replicators) < BATCH_VMS_MIN:
            return False
        if advances:
            self._batch.add(advances, batch_seconds(vm, self._ports.now_ms()))
        return bool(advances)

    @asynccontextmanager
    async def _slot_for(self, replica: StandbyRecord) -> AsyncIterator[None]:
        async with self._slots[replica.node, replica.is_whole]:
            if not replica.is_whole:
                await self._wait_for_failover_starts()
            yield

    async def _wait_for_failover_starts(self) -> None:
        """Let failed-over guests start first: reading whole disks competes for CPU and IO."""
        ports = self._ports.vms

        def is_start_pending() -> bool:
            now_ms = self._ports.now_ms()
            vms = ports.state().vms_on(ports.node)
            return any(is_starting_after_failover(vm, now_ms) for vm in vms)

        if not is_start_pending():
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(FAILOVER_START_SECONDS):
                async for _ in ports.watch():
                    if not is_start_pending():
                        return

    async def _watch_state(self) -> None:
        ports = self._ports.vms
        replicated = LocalVms(ports.node, lambda vm: bool(vm.spec.protect.copies or vm.standbys))
        tables: tuple[object, ...] = ()
        async for _ in ports.watch():
            state = ports.state()
            # The maps are immutable, so the same object means no change.
            previous_tables, tables = tables, (state.nodes, state.images, state.health)
            if any(map(is_not, previous_tables, tables)):
                for replicator in self._replicators.values():
                    replicator.wake()
            changes = replicated.refresh(state)
            for uuid, old, new in changes:
                if old is None:
                    self._replicators[uuid] = Replicator(
                        uuid,
                        self._ports,
                        self._slot_for,
                        self._defer_report,
                        on_failure=self._on_failure,
                    )
                elif new is not None:
                    self._replicators[uuid].wake()
            for uuid in [change.uuid for change in changes if change.new is None]:
                await self._replicators[uuid].close()
                del self._replicators[uuid]

    async def _resync_periodically(self) -> None:
        while True:
            await asyncio.sleep(RESYNC_SECONDS)
            for replicator in self._replicators.values():
                replicator.wake()
