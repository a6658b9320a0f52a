"""The control loop for the migrations in which this node is the source or the target.

Each such migration gets a *participant*: a task that plans one step, executes it, and plans again.
Before each step the participant catches up with all committed commands, because a step planned on
stale state could remove a guest that has just arrived.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import structlog
from msgspec import UNSET
from rpds import HashTrieMap

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all, cancel_and_wait_all, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    DataPath,
    DataPathChoice,
    OperationRecord,
    OperationState,
    ReplicaUse,
)
from blixard.model.replicated.commands import TidyOperation
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.reconcile.migration.data_path import Probed, probe_native, start_early_probe
from blixard.reconcile.migration.early_probe import EarlyProbe
from blixard.reconcile.migration.forgotten import trash_forgotten_copies
from blixard.reconcile.migration.image_wait import wait_for_local_image
from blixard.reconcile.migration.leftovers import forget_incoming, remove_leftovers
from blixard.reconcile.migration.onto_replica import expected_use, take_back_replica
from blixard.reconcile.migration.plan import (
    Step,
    abort_reason,
    aborted_state,
    next_step,
)
from blixard.reconcile.migration.ports import MigrationPorts, encode
from blixard.reconcile.migration.source import MigrationSource
from blixard.reconcile.migration.target import (
    MigrationTarget,
    advance_migration,
    remove_stale_sockets,
)
from blixard.reconcile.migration.verification_wait import wait_for_verification
from blixard.reconcile.pending_changes import is_before_sending
from blixard.state.vm import retention

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""
REPORT_AFTER_FAILURES = 3
"""After this many consecutive failures, the error is shown in the operation's message."""
PREPARE_FAILURES_MAX = 8
"""After this many consecutive failures to prepare, the target fails the migration."""
SLOT_WAIT_SECONDS = 1.0
"""How long a migration waits for a concurrency slot before its record is checked again."""
_TRANSIENT_CODES = {Code.UNAVAILABLE, Code.CONFLICT, Code.DEADLINE_EXCEEDED}


class MigrationLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: MigrationPorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._slots = asyncio.Semaphore(ports.concurrency)
        self._participants: dict[str, _Participant] = {}
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        clean_up = partial(trash_forgotten_copies, self._ports.vms)
        self._tasks = [
            spawn(self._watch_state(), name="migrations", on_failure=self._on_failure),
            spawn_restarting(clean_up, name="forgotten migrations", on_failure=self._on_failure),
        ]

    async def close(self) -> None:
        """Stop between steps. The daemon's next start continues."""
        await cancel_all(*self._tasks)
        await asyncio.gather(*(participant.close() for participant in self._participants.values()))

    def on_domain_event(self, uuid: str) -> None:
        """Handle a hypervisor event, which may mean that an incoming guest has arrived."""
        for participant in self._participants.values():
            participant.on_domain_event(uuid)

    async def admit(self, operation: OperationRecord, native_request: bytes = b"") -> bytes:
        """Allow the source of a migration to connect, and return the encoded `TargetOffer`.

        :raises BlixardError: if this node is not ready for the guest.
        """
        participant = self._participants.get(operation.id)
        if participant is None:
            why = f"node {operation.target} has not applied operation {operation.id} yet"
            raise BlixardError(Code.UNAVAILABLE, why, retry_after=0.5)
        return await participant.target.admit(operation, native_request)

    def answer_probe(self, source: str) -> bytes:
        """Open ports for `source` to test QEMU's native TLS; return the encoded `ProbeOffer`.

        :raises BlixardError: if this node cannot receive a migration with native TLS.
        """
        return encode(self._ports.require_native_tls().answer_probe(source))

    async def plan_data_path(
        self, uuid: str, target: str, mib_per_second: int = 0
    ) -> DataPathChoice:
        """Return the data path that a local VM's live migration to `target` would use now."""
        try:
            probed = await probe_native(self._ports, uuid, target, mib_per_second=mib_per_second)
        except BlixardError as error:
            return DataPathChoice(path=DataPath.TUNNEL, reason=error.message)
        return probed.choice

    async def replica_use(self, vm: VmRecord, replica: StandbyRecord) -> ReplicaUse:
        """Return how a migration of a local VM would use one of its complete replicas now."""
        return await expected_use(self._ports.vms, vm, replica)

    async def _watch_state(self) -> None:
        table: HashTrieMap[str, OperationRecord] | None = None
        async for _ in self._ports.vms.watch(self._watched):
            state = self._ports.vms.state()
            if table is not state.operations:
                table = state.operations
                new = [
                    operation
                    for operation in table.values()
                    if self._needs_participant(operation, state.vms.get(operation.vm))
                ]
                for operation in sorted(new, key=lambda operation: operation.id):
                    self._participants[operation.id] = _Participant(
                        operation.id, self._ports, self._slots, on_failure=self._on_failure
                    )
            for participant in tuple(self._participants.values()):
                participant.wake_if_changed()  # A change to a VM can cancel its migration.
            for key in [key for key, candidate in self._participants.items() if candidate.is_done]:
                await self._participants.pop(key).close()

    def _watched(self) -> tuple[object, ...]:
        state = self._ports.vms.state()
        return (state,) if self._participants else (state.operations,)

    def _needs_participant(self, operation: OperationRecord, vm: VmRecord | None) -> bool:
        """Return whether this node has work for an operation that has no participant yet."""
        node = self._ports.vms.node
        if operation.plan is not UNSET:  # A batch operation, which the leader drives.
            return False
        if operation.id in self._participants or node not in {operation.source, operation.target}:
            return False
        return not operation.ended or next_step(operation, vm, node) is not Step.NOTHING


class _Participant:
    """Performs this node's part in one migration, until `is_done`."""

    def __init__(
        self,
        operation_id: str,
        ports: MigrationPorts,
        slots: asyncio.Semaphore,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._operation_id = operation_id
        self._ports = ports
        self._slots = slots
        self._on_failure = on_failure
        self._wakeup = asyncio.Event()
        self._last_records: tuple[object, object] = (None, None)
        self._has_slot = False
        self._failures = 0
        self.target = MigrationTarget(ports)
        self._early_probe = EarlyProbe[Probed]()
        self._task = spawn(self._run(), name=f"operation {operation_id}", on_failure=on_failure)
        self._prestart_task = spawn(
            self._prestart(), name=f"operation {operation_id}", on_failure=on_failure
        )

    @property
    def is_done(self) -> bool:
        """Whether this node has nothing left to do for the migration."""
        return self._task.done()

    def wake_if_changed(self) -> None:
        """Wake the participant if the operation or its VM has changed."""
        records = self._current_records()
        if any(a is not b for a, b in zip(records, self._last_records, strict=True)):
            self._last_records = records
            self._wakeup.set()

    def on_domain_event(self, uuid: str) -> None:
        """Wake the participant if the event is for its guest."""
        operation, _ = self._current_records()
        if operation is not None and operation.vm == uuid:
            self._wakeup.set()

    async def close(self) -> None:
        """Stop between steps."""
        tasks = {self._task, self._prestart_task}
        await cancel_and_wait_all(tasks)
        await self._early_probe.close()
        await self.target.close()
        self._release_slot()

    async def _prestart(self) -> None:
        """Start the source's probe and the tunnel's process while the target prepares."""
        operation, _ = self._current_records()
        if operation is not None and operation.state is OperationState.PREPARING:
            start_early_probe(self._ports, operation, self._early_probe)
            with suppress(BlixardError):  # Any error is reported when the tunnel is opened.
                await self._ports.tunnels.prestart()

    async def _run(self) -> None:
        wait: float | None = 0.0
        while True:
            await wait_for_event(self._wakeup, wait)
            self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
            try:
                if await self._reconcile():
                    self._release_slot()
                    return
                wait, self._failures = None, 0
            except BlixardError as error:
                wait = RETRY_SECONDS[min(self._failures, len(RETRY_SECONDS) - 1)]
                self._failures += 1
                _log.warning(
                    "migration step failed", operation=self._operation_id, error=str(error)
                )
                await self._report_error(error)

    async def _report_error(self, error: BlixardError) -> None:
        """Show a repeated error in the operation's message, if this node is the one that must act.

        If both nodes reported their errors, each report would wake the other node, and the two
        would keep overwriting each other's message.
        """
        operation, _ = self._current_records()
        if operation is None or operation.ended or self._failures < REPORT_AFTER_FAILURES:
            return
        target_must_act = operation.state in {OperationState.PREPARING, OperationState.COMPLETING}
        node = operation.target if target_must_act else operation.source
        why = f"{node} is retrying: {error.message}"
        if node == self._ports.vms.node and operation.message != why:
            with suppress(BlixardError):
                await advance_migration(self._ports, operation, operation.state, why)

    async def _reconcile(self) -> bool:
        """Execute all steps that are possible now. Return whether this node's part is finished."""
        while True:
            operation, vm = self._current_records()
            if operation is None:
                return True
            if operation.overdue is not UNSET:
                # A migration that has missed its deadline can take a long time to end, and must not
                # block other migrations meanwhile.
                self._release_slot()
            if next_step(operation, vm, self._ports.vms.node) is Step.NOTHING:
                return operation.ended
            if vm is not None and is_before_sending(operation, self._ports.vms.node):
                await self._ports.vms.pending_changes.wait(vm)
            # The VM's worker, or another operation on the VM, may still be executing an older step.
            async with self._ports.vms.vm_locks.lock(operation.vm):
                if await self._step() is Step.WATCH:
                    return False

    async def _step(self) -> Step:
        """Plan a step on the newest state, and take it."""
        await self._ports.vms.read_index()
        operation, vm = self._current_records()
        if operation is None:
            return Step.NOTHING
        step = next_step(operation, vm, self._ports.vms.node)
        if step is Step.RECEIVE and self.target.withdraw():
            # This node had already prepared for the guest, and has just withdrawn that preparation
            # so that no source can use it. Preparing again would destroy a guest that has arrived
            # since the state was read, so first plan again on fresh state.
            return Step.NOTHING
        if step is not Step.NOTHING:
            log = _log.debug if step is Step.WATCH else _log.info
            log("operation step", operation=operation.id, vm=operation.name, step=step.value)
            await self._execute(step, operation, vm)
        return step

    async def _execute(self, step: Step, operation: OperationRecord, vm: VmRecord | None) -> None:
        if step is Step.CLEAN_UP:
            await self._clean_up(operation, vm)
            return
        if vm is None:
            raise BlixardError(Code.INTERNAL, f"operation {operation.id} has no VM")
        if step is Step.RECEIVE:
            await self._receive(operation, vm)
        elif step is Step.WATCH:
            await self.target.report_arrival(operation)
        elif step is Step.RESUME:
            await self.target.resume(operation, vm)
        elif step is Step.GIVE_UP:
            await advance_migration(
                self._ports, operation, aborted_state(operation, vm), abort_reason(operation, vm)
            )
        elif step is Step.SEND and not await wait_for_local_image(self._ports, operation, vm):
            await MigrationSource(
                self._ports,
                operation,
                vm,
                wakeup=self._wakeup,
                early_probe=self._early_probe,
                on_failure=self._on_failure,
            ).run()

    async def _receive(self, operation: OperationRecord, vm: VmRecord) -> None:
        if await wait_for_verification(self._ports, operation, vm):
            return
        if not self._has_slot and not self._slots.locked():
            await self._slots.acquire()  # does not wait, so the state is still fresh
            self._has_slot = True
        if not self._has_slot:
            message = f"queued behind other migrations to {operation.target}"
            if operation.message != message:
                await advance_migration(self._ports, operation, operation.state, message)
            with suppress(TimeoutError):  # Bounded, because the migration may be cancelled.
                async with asyncio.timeout(SLOT_WAIT_SECONDS):
                    await self._slots.acquire()
                    self._has_slot = True
            return  # The state may have changed meanwhile.
        if self._is_over_cluster_limit(operation):
            message = (
                f"waiting: {self._ports.cluster_concurrency} migrations are already in progress in "
                "the cluster"
            )
            if operation.message != message:
                await advance_migration(self._ports, operation, operation.state, message)
            await self._wait_for_cluster_slot(operation)
            return
        try:
            await self.target.prepare(operation, vm)
        except BlixardError as error:
            if error.code in _TRANSIENT_CODES and self._failures + 1 < PREPARE_FAILURES_MAX:
                raise
            await advance_migration(self._ports, operation, OperationState.FAILED, error.message)

    def _is_over_cluster_limit(self, operation: OperationRecord) -> bool:
        """Return whether the cluster-wide limit makes the migration wait. The oldest go first."""
        limit = self._ports.cluster_concurrency
        known = self._ports.vms.state().operations_sorted()
        active = [
            other
            for other in known
            if not other.ended and other.plan is UNSET and not other.overdue
        ]
        return bool(limit) and operation.id in {queued.id for queued in active[limit:]}

    async def _wait_for_cluster_slot(self, operation: OperationRecord) -> None:
        with suppress(TimeoutError):  # Bounded, because the migration may be cancelled.
            async with asyncio.timeout(SLOT_WAIT_SECONDS):
                async for _ in self._ports.vms.watch():
                    if not self._is_over_cluster_limit(operation):
                        return

    async def _clean_up(self, operation: OperationRecord, vm: VmRecord | None) -> None:
        """Remove this node's leftover files of the migration.

        The VM's files are obsolete if the VM belongs to another node, or if it is failing over to
        this node and gets its disks from a replica or a shared pool. Shared disks always stay.
        """
        vms, permits = self._ports.vms, self._ports.permits
        permits.remove_migration_ticket(operation.vm, operation.id)
        await self.target.close()
        remove_stale_sockets(operation)
        vm = vm or retention.vm_of(vms.state(), operation.vm)  # A deleted VM keeps its files.
        failing_over = vm is not None and vm.node == vms.node and vm.recovering
        if vm is None or vm.node != vms.node or failing_over:
            permits.revoke(operation.vm)
            own = {v.uuid for v in vms.state().volumes.values() if v.node == vms.node}
            volumes = [uuid for uuid in operation.volumes or () if failing_over or uuid not in own]
            await remove_leftovers(vms, operation, volumes)
            await take_back_replica(vms, operation.vm)
        await forget_incoming(vms, operation)
        await vms.propose(TidyOperation(id=operation.id, node=vms.node))
        self._release_slot()

    def _release_slot(self) -> None:
        if self._has_slot:
            self._has_slot = False
            self._slots.release()

    def _current_records(self) -> tuple[OperationRecord | None, VmRecord | None]:
        state = self._ports.vms.state()
        operation = state.operations.get(self._operation_id)
        return operation, None if operation is None else state.vms.get(operation.vm)
