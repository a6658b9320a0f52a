"""Replicates one VM of this node, with a separate task for each replica node.

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.pacing import paced_in_background
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.bulk.budget import JobKind
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.rollbacks import Ages, CopyAges
from blixard.model.standby import ReportStandbys, StandbyRecord
from blixard.reconcile.internal_errors import containing_errors
from blixard.reconcile.replication import plan
from blixard.reconcile.replication.ports import ReplicationPorts
from blixard.reconcile.replication.report_batch import REPORT_SECONDS
from blixard.reconcile.vm.plan import is_off
from blixard.replication.index import ReplicaCheckpoint
from blixard.replication.protocol import ReplicationConnection
from blixard.replication.sending import CHAIN_PREFIX, chain_for, send
from blixard.scheduler.replication.targets import choose_replica_nodes
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.liveness import unreachable_since
from blixard.state.nodes.links import is_cut
from blixard.state.pools.replicas import replica_pool
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.excluded_volumes import excluded_volumes
from blixard.state.vm.verification import is_verifying

_log = structlog.get_logger(__name__)

REPORT_BATCH_SECONDS = 10.0
"""How long to wait for a slower replica node, so that one command reports all replicas."""
PROGRESS_SECONDS = 10.0
"""How often a long transfer reports the amount of data that remains."""
_REPORT_AFTER_CONFLICTS = 3
"""The number of consecutive conflicts after which an error is reported.

A conflict means that another operation on the disks interrupted the transfer. The transfer resumes
promptly, so conflicts matter only if the transfer makes no progress.
"""
_EARLY_RETRIES_MAX = 4
"""The maximum number of early retries when a checkpoint lacks a newly attached volume.

An early retry takes another checkpoint without waiting for the replication interval.

Retrying forever would be useless, because some guests get the volume only at their next start.
"""
_PENDING_CHANGE_POLL_SECONDS = 0.1
_PROGRESS_BYTES = 1 << 20
_ERROR_LENGTH = 300

SlotProvider = Callable[[StandbyRecord], AbstractAsyncContextManager[object]]
"""Returns a concurrency slot for a replica's transfer. The slots are shared by all VMs."""
DeferReport = Callable[[VmRecord, list[StandbyRecord]], bool]
"""Queues a report of a VM's replicas for the node's next batch. False if the report cannot wait."""


@dataclass
class _ReplicaState:
    """The replication state for one replica node.

    `latest_record` is the replica's status that has not been reported yet. `served_request` is the
    number of the last `send_last_changes` request that has completed or failed. `early_retries`
    counts the retries that `_EARLY_RETRIES_MAX` limits.
    """

    latest_record: StandbyRecord | None = None
    task: asyncio.Task[None] | None = None
    trigger: tuple[object, ...] = ()
    tick: float = -math.inf
    retry_at: float = math.inf
    failures: int = 0
    early_retries: int = 0
    served_request: int = 0

    def is_due(self, now: float, tick: float, trigger: tuple[object, ...]) -> bool:
        return self.tick < tick or now >= self.retry_at or trigger != self.trigger


class Replicator:
    """Replicates one VM until closed. `wake` wakes its loop."""

    def __init__(
        self,
        uuid: str,
        ports: ReplicationPorts,
        slots: SlotProvider,
        defer_report: DeferReport,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._uuid = uuid
        self._ports = ports
        self._slots = slots
        self._defer_report = defer_report
        self._on_failure = on_failure
        self._now = asyncio.get_running_loop().time
        self._wakeup = asyncio.Event()
        self._replica_states: dict[str, _ReplicaState] = {}
        self._chains: set[str] | None = None
        self._tick = -math.inf
        self._interval_seconds = 0
        self._reported_tick = -math.inf
        self._flush_requests = 0
        self._flush_waiters: list[tuple[int, asyncio.Event]] = []
        self._task = spawn_restarting(
            lambda: paced_in_background(self._run()),
            name=f"replication of {uuid}",
            on_failure=on_failure,
        )

    def wake(self) -> None:
        """Wake the loop, because something may have changed."""
        self._wakeup.set()

    async def send_last_changes(self) -> None:
        """Wait until each replica node has a checkpoint newer than this call, or cannot get one."""
        self._flush_requests += 1
        done = asyncio.Event()
        self._flush_waiters.append((self._flush_requests, done))
        self.wake()
        await done.wait()

    async def close(self) -> None:
        """Stop replicating. The replica nodes keep the data that they have received."""
        await cancel_and_wait(self._task)
        await self._drop_replica_nodes(set(self._replica_states))
        self._release_flush_waiters(self._flush_requests)

    async def _run(self) -> None:
        failures = 0
        while True:
            self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
            try:
                wake_at = await self._reconcile()
                failures = 0
            except BlixardError as error:
                _log.warning(
                    "failed to reconcile the replicas of a VM", uuid=self._uuid, error=str(error)
                )
                failures += 1
                wake_at = self._now() + plan.retry_seconds(failures)
            with suppress(TimeoutError):
                async with asyncio.timeout_at(None if wake_at == math.inf else wake_at):
                    await self._wakeup.wait()

    async def _reconcile(self) -> float:
        """Do the work that is due, and return the loop time of the next pass."""
        state = self._ports.vms.state()
        vm = state.vms.get(self._uuid)
        if vm is None or vm.node != self._ports.vms.node or plan.is_replication_paused(state, vm):
            await self._drop_replica_nodes(set(self._replica_states))
            self._release_flush_waiters(self._flush_requests)
            return math.inf
        paths = self._ports.vms.pools.paths
        size = 0
        if _is_size_unknown(vm):
            excluded = {volume.name for volume in excluded_volumes(state, vm)}
            files = [path for name, path in paths.disks(vm).items() if name not in excluded]
            size = await in_thread(partial(_allocated_bytes, files))
        size = max(size, 0, *(replica.size_bytes for replica in vm.kept_standbys))
        nodes = choose_replica_nodes(
            self._ports.vms.state(), vm, size_bytes=size, now_ms=self._ports.now_ms()
        )
        if (known_damage(vm) or is_verifying(vm) or vm.current_handover) and vm.spec.protect.copies:
            # The VM's disks may be damaged or about to be left, so no other node could get a
            # replica now. Keep the current replica nodes, even those whose replica is damaged.
            nodes = tuple(kept.node for kept in vm.kept_standbys if kept.node != vm.node)
        await self._drop_replica_nodes(self._replica_states.keys() - nodes)
        for node in nodes:
            self._replica_states.setdefault(node, _ReplicaState())
        wake_at = self._start_due_updates(vm)
        if not nodes:
            # Delete the unused checkpoint chains before reporting, because this replicator may be
            # closed as soon as a report lists no replica.
            await self._delete_unused_chains(vm, nodes)
        wake_at = min(
            wake_at, await self._report(vm, [self._latest_record(vm, node, size) for node in nodes])
        )
        await self._delete_unused_chains(vm, nodes)
        return wake_at

    def _latest_record(self, vm: VmRecord, node: str, size_bytes: int = 0) -> StandbyRecord:
        replica_state, recorded = self._replica_states[node], vm.standby_on(node)
        if recorded is None:  # An earlier replica there may have been lost with its pool.
            replica_state.latest_record = None
            pool = replica_pool(self._ports.vms.state(), vm, node)
            return StandbyRecord(node=node, size_bytes=size_bytes, pool=pool or UNSET)
        if (latest := replica_state.latest_record) and vm.has_former_root(latest):
            replica_state.latest_record = _with_checkpoint(latest, None, 0)
        return replace(replica_state.latest_record or recorded, pool=recorded.pool)

    def _start_due_updates(self, vm: VmRecord) -> float:
        """Start the replica updates that are due, and return the loop time when the next is due."""
        now, wake_at, interval = self._now(), math.inf, vm.spec.protect.every_seconds
        if interval != self._interval_seconds:
            self._tick, self._interval_seconds = now, interval
        elif now >= self._tick + interval:
            # Keep the updates on a fixed schedule, unless a complete interval was missed.
            self._tick = self._tick + interval if now < self._tick + 2 * interval else now
        for node, replica_state in self._replica_states.items():
            if vm.standby_on(node) is None:
                continue  # The replica node refuses transfers until the state lists its replica.
            replica = self._latest_record(vm, node)
            if plan.is_update_suspended(self._ports.vms.state(), vm, replica):
                replica_state.served_request = self._flush_requests
                continue
            state = self._ports.vms.state()
            is_awaited = replica.is_whole or not vm.current_handover
            if unreachable_since(state, node) or is_cut(state, vm.node, node) or not is_awaited:
                # Count the `send_last_changes` request as served, so that stopping a guest or the
                # daemon does not wait for an unreachable node, nor a failover for a new replica.
                replica_state.served_request = self._flush_requests
            wake_at = min(wake_at, self._tick + interval)
            if replica_state.task is not None:
                continue
            # A flush must not wait for the VM's worker, because the worker may wait for the flush.
            if not self._flush_waiters and self._ports.vms.pending_changes.is_pending(vm):
                wake_at = min(wake_at, now + _PENDING_CHANGE_POLL_SECONDS)
                continue
            trigger = (
                *(plan.update_trigger(vm) if vm.settled else replica_state.trigger[:-1]),
                self._flush_requests,
            )
            needs_full_transfer = not replica.is_whole and not replica_state.failures
            if trigger != replica_state.trigger:
                replica_state.early_retries = 0
            if needs_full_transfer or replica_state.is_due(now, self._tick, trigger):
                replica_state.tick, replica_state.trigger, replica_state.retry_at = (
                    self._tick,
                    trigger,
                    math.inf,
                )
                work = self._update_replica(vm, replica_state, replica, self._flush_requests)
                replica_state.task = spawn(
                    work, name=f"replica on {node}", on_failure=self._on_failure
                )
            wake_at = min(wake_at, replica_state.retry_at)
        return wake_at

    async def _update_replica(
        self, vm: VmRecord, replica_state: _ReplicaState, replica: StandbyRecord, flush_request: int
    ) -> None:
        ports, replication_connection = self._ports, None
        replica, progress_at = replace(replica, remaining_bytes=UNSET), math.inf

        def on_replica_status(point: ReplicaCheckpoint | None, size_bytes: int) -> None:
            nonlocal replica
            replica = _with_checkpoint(replica, point, size_bytes)

        def on_progress(remaining_bytes: int) -> None:
            nonlocal progress_at
            progress_at = min(progress_at, self._now() + PROGRESS_SECONDS)
            if self._now() >= progress_at:
                progress_at = math.inf
                replica_state.latest_record = replace(replica, remaining_bytes=remaining_bytes)
                self.wake()

        try:
            async with (
                containing_errors(f"replication of VM {vm.name}", self._on_failure),
                self._slots(replica),
                ports.vms.bulk.job(JobKind.REPLICATION),
            ):
                observed = await ports.vms.backend.observe(vm.uuid) if vm.rest else None
                async with ports.transport.connect(
                    replica.node, vm.uuid, vm.permit_epoch
                ) as connection:
                    replication_connection = ReplicationConnection(connection, replica.node)
                    sent = await send(
                        replication_connection,
                        ports.vms.backend,
                        vm,
                        now_ms=ports.now_ms,
                        on_replica_state=on_replica_status,
                        on_progress=on_progress,
                        before_checkpoint=partial(self._before_checkpoint, vm, replica.node),
                        mark=partial(self._mark_disks, vm),
                        excluded={v.uuid for v in excluded_volumes(ports.vms.state(), vm)},
                        may_skip=upgrade_is_finished(ports.vms.state()),
                    )
            has_all_volumes = replica.volumes == plan.replicated_volumes(ports.vms.state(), vm)
            is_at_rest = has_all_volumes and observed is not None and is_off(observed)
            replica = replace(
                replica,
                taken_at_ms=max(replica.taken_at_ms, sent.unchanged_at_ms),
                error=sent.freeze_problem,
                fault=UNSET,
                at_rest=vm.rest if is_at_rest else "",
                full_read_reason=sent.full_read_reason or UNSET,
            )
            if not has_all_volumes and replica_state.early_retries < _EARLY_RETRIES_MAX:
                replica_state.early_retries += 1
                replica_state.retry_at = self._now() + plan.retry_seconds(
                    replica_state.early_retries
                )
            replica_state.failures, replica_state.served_request = (
                0,
                max(replica_state.served_request, flush_request),
            )
        except BlixardError as error:
            replica_state.failures += 1
            was_preempted = error.code is Code.CONFLICT
            if (
                was_preempted
                and replication_connection is not None
                and replication_connection.sent_bytes >= _PROGRESS_BYTES
            ):
                replica_state.failures = 1
            replica_state.retry_at = self._now() + plan.retry_seconds(replica_state.failures)
            if not was_preempted or replica_state.failures >= _REPORT_AFTER_CONFLICTS:
                why, fault = plan.replica_error_after(replica, error)
                if (why := why[:_ERROR_LENGTH]) != replica.error:
                    _log.warning(
                        "failed to update replica",
                        vm=vm.name,
                        node=replica.node,
                        error=error.message,
                    )
                replica = replace(replica, error=why, fault=fault)
                replica_state.served_request = max(replica_state.served_request, flush_request)
        finally:
            replica_state.task = None
            self.wake()
        replica_state.latest_record = replica
        ports.vms.replica_checkpoints[vm.uuid, replica.node] = replica.checkpoint
        ports.on_sent(
            0 if replication_connection is None else replication_connection.sent_bytes,
            not replica_state.failures,
        )

    async def _before_checkpoint(
        self, vm: VmRecord, node: str, replaced: ReplicaCheckpoint | None
    ) -> None:
        """Refuse to replace a replica with older disks."""
        replica = _own_ages(vm, replaced)
        await self._ports.vms.captures.require_newest(vm.uuid, "replicated", replica=replica)
        # The replica node sets a replica aside only when it accepts a connection.
        if self._ports.vms.state().vms.get(vm.uuid, vm).diverged_replica_on(node):
            raise BlixardError(Code.CONFLICT, f"the replica on {node} has yet to be set aside")

    async def _mark_disks(
        self,
        vm: VmRecord,
        at_ms: int,
        changes: Mapping[str, bool | None],
        previous: ReplicaCheckpoint | None,
    ) -> Ages | UnsetType:
        earlier = _own_ages(vm, previous) or CopyAges(0, UNSET)
        at_ms = max(at_ms, earlier.at_ms)  # The clock may have gone back.
        captured = self._ports.vms.state().vms.get(vm.uuid, vm)
        return await self._ports.vms.captures.mark(captured, at_ms, changes, earlier.ages)

    async def _report(self, vm: VmRecord, replicas: list[StandbyRecord]) -> float:
        """Report the replicas' status if a report is due, and return when the next is due."""
        served = min(
            (target.served_request for target in self._replica_states.values()),
            default=self._flush_requests,
        )
        if set(replicas) != set(vm.kept_standbys):
            completes_flush = any(
                request_number <= served for request_number, _ in self._flush_waiters
            )
            if not completes_flush and not plan.is_report_urgent(vm.kept_standbys, replicas):
                interval = vm.spec.protect.every_seconds
                if self._reported_tick == self._tick:
                    return self._tick + interval
                batch_deadline = self._tick + min(interval / 2, REPORT_BATCH_SECONDS)
                if self._now() < batch_deadline and any(
                    target.task for target in self._replica_states.values()
                ):
                    return batch_deadline
            try:
                if completes_flush or not self._defer_report(vm, replicas):
                    await self._propose(vm, replicas)
            finally:
                self._release_flush_waiters(served)
            # A report that precedes the interval's updates does not count as their report.
            has_begun = any(target.tick == self._tick for target in self._replica_states.values())
            if has_begun and any(replica.is_whole or replica.error for replica in replicas):
                self._reported_tick = self._tick
        for replica_state in self._replica_states.values():
            if replica_state.latest_record in replicas:
                replica_state.latest_record = None
        self._release_flush_waiters(served)
        return math.inf

    async def _propose(self, vm: VmRecord, replicas: list[StandbyRecord]) -> None:
        body = ReportStandbys(uuid=vm.uuid, epoch=vm.permit_epoch, standbys=tuple(replicas))
        try:
            async with asyncio.timeout(REPORT_SECONDS):
                outcome = await self._ports.vms.propose(body)
        except TimeoutError as error:
            raise BlixardError(
                Code.UNAVAILABLE, "timed out waiting for the cluster to commit the change"
            ) from error
        if outcome.code is not None:
            raise BlixardError(outcome.code, outcome.message)

    def _release_flush_waiters(self, served: int) -> None:
        for request_number, done in self._flush_waiters:
            if request_number <= served:
                done.set()
        self._flush_waiters = [waiter for waiter in self._flush_waiters if not waiter[1].is_set()]

    async def _drop_replica_nodes(self, nodes: set[str]) -> None:
        tasks = [
            task for node in nodes if (task := self._replica_states.pop(node).task) is not None
        ]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for node in nodes:
            self._ports.vms.replica_checkpoints.pop((self._uuid, node), None)

    async def _delete_unused_chains(self, vm: VmRecord, nodes: tuple[str, ...]) -> None:
        """Delete the checkpoint chains of nodes that no longer store a replica.

        Each replica node has its own chain of checkpoints, and each chain costs the guest a dirty
        bitmap.
        """
        backend, wanted = self._ports.vms.backend, set(map(chain_for, nodes))
        if wanted == self._chains or any(target.task for target in self._replica_states.values()):
            return
        if known_damage(vm):
            return  # removing a bitmap would write to the damaged file
        defined = await backend.observe(self._uuid) is not None
        for chain in await backend.chains(self._uuid) - wanted if defined else ():
            if chain.startswith(CHAIN_PREFIX):
                await backend.delete_chain(self._uuid, chain)
        self._chains = wanted


def _own_ages(vm: VmRecord, checkpoint: ReplicaCheckpoint | None) -> CopyAges | None:
    """Return a checkpoint's ages, unless it is from the disks of another run permit."""
    if checkpoint is None or checkpoint.epoch != vm.permit_epoch:
        return None
    return CopyAges(checkpoint.taken_at_ms, checkpoint.ages)


def _with_checkpoint(
    replica: StandbyRecord, checkpoint: ReplicaCheckpoint | None, size_bytes: int
) -> StandbyRecord:
    """Return the replica's record, updated with the checkpoint that its node reports."""
    if checkpoint is None:
        return StandbyRecord(
            node=replica.node,
            size_bytes=replica.size_bytes,
            error=replica.error,
            fault=replica.fault,
        )
    if checkpoint.checkpoint == replica.checkpoint:
        return replica
    return replace(
        checkpoint.as_record(replica.node, size_bytes),
        error=replica.error,
        fault=replica.fault,
    )


def _is_size_unknown(vm: VmRecord) -> bool:
    """Return whether a replica's size is unknown, because the VM has no complete replica yet."""
    return not any(replica.is_whole for replica in vm.kept_standbys)


def _allocated_bytes(paths: list[Path]) -> int:
    total = 0
    for path in paths:
        with suppress(OSError):  # Taking the checkpoint reports the error.
            total += path.stat().st_blocks * 512
    return total
