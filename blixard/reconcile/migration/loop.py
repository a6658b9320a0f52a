"""The control loop for the migrations in which this node is the source or the target.

Each such migration gets a participant, which plans one step, executes it, and plans again. Before
each step the participant catches up with all committed commands, because a step planned on stale
state could remove a guest that has just arrived.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

import structlog
from msgspec import UNSET
from rpds import HashTrieMap

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.command import TidyOperation
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord, OperationState
from blixard.model.record import VmRecord
from blixard.reconcile.migration.plan import Step, end_state, next_step, why_stay
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.migration.source import Departure
from blixard.reconcile.migration.target import Arrival, advance, clear_way

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""
TOLD_FAILURES = 3
"""After this many consecutive failures, the error is shown in the operation's message."""
PREPARE_FAILURES = 8
"""After this many consecutive failures to prepare, the target fails the migration."""
PLACE_SECONDS = 1.0
"""How long a migration waits for a concurrency slot before its record is checked again."""
_PASSING = {Code.UNAVAILABLE, Code.CONFLICT, Code.DEADLINE_EXCEEDED}


class MigrationLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: MigrationPorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._places = asyncio.Semaphore(ports.at_once)
        self._taking_part: dict[str, _Participant] = {}
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The backend must be open."""
        self._task = spawn(self._follow(), name="migrations", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps. The daemon's next start continues."""
        await cancel_and_wait(self._task)
        await asyncio.gather(*(participant.close() for participant in self._taking_part.values()))

    def changed(self, uuid: str) -> None:
        """Handle a hypervisor event for a guest, which may have arrived."""
        for participant in self._taking_part.values():
            participant.changed(uuid)

    async def admit(self, operation: OperationRecord) -> bytes:
        """Admit the source of a migration, and return the encoded offer.

        :raises BlixardError: if this node is not ready for the guest.
        """
        found = self._taking_part.get(operation.id)
        if found is None:
            why = f"node {operation.target} has not applied operation {operation.id} yet"
            raise BlixardError(Code.UNAVAILABLE, why, retry_after=0.5)
        return await found.arrival.admit(operation)

    async def _follow(self) -> None:
        table: HashTrieMap[str, OperationRecord] | None = None
        async for _ in self._ports.vms.watch(self._minded):
            state = self._ports.vms.state()
            if table is not state.operations:
                table = state.operations
                new = [
                    operation
                    for operation in table.values()
                    if self._takes_part(operation, state.vms.get(operation.vm))
                ]
                for operation in sorted(new, key=lambda operation: operation.id):
                    self._taking_part[operation.id] = _Participant(
                        operation.id, self._ports, self._places, on_failure=self._on_failure
                    )
            for participant in tuple(self._taking_part.values()):
                participant.look()  # A change to a VM can cancel its migration.
            for key in [key for key, candidate in self._taking_part.items() if candidate.done]:
                await self._taking_part.pop(key).close()

    def _minded(self) -> tuple[object, ...]:
        state = self._ports.vms.state()
        return (state,) if self._taking_part else (state.operations,)

    def _takes_part(self, operation: OperationRecord, vm: VmRecord | None) -> bool:
        """Return whether this node has work for an operation that has no participant yet."""
        node = self._ports.vms.node
        if operation.plan is not UNSET:  # A batch operation, which the leader drives.
            return False
        if operation.id in self._taking_part or node not in {operation.source, operation.target}:
            return False
        return not operation.ended or next_step(operation, vm, node) is not Step.NOTHING


class _Participant:
    """Performs this node's part in one migration, until `done`."""

    def __init__(
        self,
        name: str,
        ports: MigrationPorts,
        places: asyncio.Semaphore,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._name = name
        self._ports = ports
        self._places = places
        self._on_failure = on_failure
        self._bell = asyncio.Event()
        self._seen: tuple[object, object] = (None, None)
        self._has_place = False
        self._failures = 0
        self.arrival = Arrival(ports)
        self._task = spawn(self._run(), name=f"operation {name}", on_failure=on_failure)
        self._warming = spawn(self._warm_up(), name=f"operation {name}", on_failure=on_failure)

    @property
    def done(self) -> bool:
        """Whether this node has nothing left to do for the migration."""
        return self._task.done()

    def look(self) -> None:
        """Wake the participant if the operation or its VM has changed."""
        now = self._now()
        if any(a is not b for a, b in zip(now, self._seen, strict=True)):
            self._seen = now
            self._bell.set()

    def changed(self, uuid: str) -> None:
        """Wake the participant if the event is for its guest."""
        operation, _ = self._now()
        if operation is not None and operation.vm == uuid:
            self._bell.set()

    async def close(self) -> None:
        """Stop between steps."""
        tasks = {self._task, self._warming}
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        await self.arrival.close()
        self._leave_place()

    async def _warm_up(self) -> None:
        """Start the tunnel process while the target is still preparing."""
        operation, _ = self._now()
        if operation is not None and operation.state is OperationState.PREPARING:
            with suppress(BlixardError):  # Opening the tunnel reports the error later.
                await self._ports.tunnels.make_ready()

    async def _run(self) -> None:
        wait: float | None = 0.0
        while True:
            try:
                async with asyncio.timeout(wait):
                    await self._bell.wait()
            except TimeoutError:
                pass
            self._bell.clear()  # Cleared before the work, so that no wake-up is lost.
            try:
                if await self._look():
                    self._leave_place()
                    return
                wait, self._failures = None, 0
            except BlixardError as error:
                wait = RETRY_SECONDS[min(self._failures, len(RETRY_SECONDS) - 1)]
                self._failures += 1
                _log.warning("migration step failed", operation=self._name, error=str(error))
                await self._say(error)

    async def _say(self, error: BlixardError) -> None:
        """Show a repeated error in the operation's message, if this node is the one that must act.

        If both nodes reported their errors, each report would wake the other node.
        """
        operation, _ = self._now()
        if operation is None or operation.ended or self._failures < TOLD_FAILURES:
            return
        at_target = operation.state in {OperationState.PREPARING, OperationState.COMPLETING}
        node = operation.target if at_target else operation.source
        why = f"{node} is retrying: {error.message}"
        if node == self._ports.vms.node and operation.message != why:
            with suppress(BlixardError):
                await advance(self._ports, operation, operation.state, why)

    async def _look(self) -> bool:
        """Execute all steps that are possible now. Return whether this node's part is finished."""
        while True:
            operation, vm = self._now()
            if operation is None:
                return True
            if operation.overdue is not UNSET:
                self._leave_place()  # The wait may be long, and must not block other migrations.
            if next_step(operation, vm, self._ports.vms.node) is Step.NOTHING:
                return operation.ended
            # The VM's worker, or another of its operations, may still be executing an older step.
            async with self._ports.vms.hands.on(operation.vm):
                if await self._step() is Step.WATCH:
                    return False

    async def _step(self) -> Step:
        """Plan a step on the newest state, and take it."""
        await self._ports.vms.read_index()
        operation, vm = self._now()
        if operation is None:
            return Step.NOTHING
        step = next_step(operation, vm, self._ports.vms.node)
        if step is Step.RECEIVE and self.arrival.withdraw():
            return Step.NOTHING  # The guest may have arrived since the state was read.
        if step is not Step.NOTHING:
            log = _log.debug if step is Step.WATCH else _log.info
            log("operation step", operation=operation.id, vm=operation.name, step=step.value)
            await self._take(step, operation, vm)
        return step

    async def _take(self, step: Step, operation: OperationRecord, vm: VmRecord | None) -> None:
        if step is Step.TIDY:
            await self._tidy(operation, vm)
            return
        if vm is None:
            raise BlixardError(Code.INTERNAL, f"operation {operation.id} has no VM")
        if step is Step.RECEIVE:
            await self._receive(operation, vm)
        elif step is Step.WATCH:
            await self.arrival.watch(operation)
        elif step is Step.GO_ON:
            await self.arrival.go_on(operation, vm)
        elif step is Step.GIVE_UP:
            await advance(self._ports, operation, end_state(operation, vm), why_stay(operation, vm))
        elif step is Step.SEND:
            await Departure(
                self._ports, operation, vm, changed=self._bell, on_failure=self._on_failure
            ).run()

    async def _receive(self, operation: OperationRecord, vm: VmRecord) -> None:
        if not self._has_place:
            waits = f"queued behind other migrations to {operation.target}"
            if self._places.locked() and operation.message != waits:
                await advance(self._ports, operation, operation.state, waits)
            with suppress(TimeoutError):  # Bounded, because the migration may be cancelled.
                async with asyncio.timeout(PLACE_SECONDS):
                    await self._places.acquire()
                    self._has_place = True
            return  # The state may have changed meanwhile.
        if self._is_crowded(operation):
            waits = (
                f"waiting: {self._ports.cluster_at_once} migrations are already in progress in "
                "the cluster"
            )
            if operation.message != waits:
                await advance(self._ports, operation, operation.state, waits)
            await self._until_less_crowded(operation)
            return
        try:
            await self.arrival.receive(operation, vm)
        except BlixardError as error:
            if error.code in _PASSING and self._failures + 1 < PREPARE_FAILURES:
                raise
            await advance(self._ports, operation, OperationState.FAILED, error.message)

    def _is_crowded(self, operation: OperationRecord) -> bool:
        """Return whether the cluster-wide limit makes the migration wait. The oldest go first."""
        most = self._ports.cluster_at_once
        known = self._ports.vms.state().operations_sorted()
        under_way = [
            other
            for other in known
            if not other.ended and other.plan is UNSET and not other.overdue
        ]
        return bool(most) and operation.id in {queued.id for queued in under_way[most:]}

    async def _until_less_crowded(self, operation: OperationRecord) -> None:
        with suppress(TimeoutError):  # Bounded, because the migration may be cancelled.
            async with asyncio.timeout(PLACE_SECONDS):
                async for _ in self._ports.vms.watch():
                    if not self._is_crowded(operation):
                        return

    async def _tidy(self, operation: OperationRecord, vm: VmRecord | None) -> None:
        """Remove the local files of a VM that belongs to another node or is failing over to this
        one.
        """
        vms, permits = self._ports.vms, self._ports.permits
        permits.dismiss(operation.vm, operation.id)
        await self.arrival.close()
        clear_way(operation)
        failing_over = vm is not None and vm.node == vms.node and vm.recovering
        if vm is None or vm.node != vms.node or failing_over:
            permits.withdraw(operation.vm)
            await vms.backend.undefine(operation.vm, str(vms.files(operation.vm).directory))
            known = {volume.uuid: volume.node for volume in vms.state().volumes.values()}
            for uuid in operation.volumes if isinstance(operation.volumes, tuple) else ():
                if known.get(uuid) != vms.node or failing_over:
                    await vms.volumes.discard(uuid)
        await vms.propose(TidyOperation(id=operation.id, node=vms.node))
        self._leave_place()

    def _leave_place(self) -> None:
        if self._has_place:
            self._has_place = False
            self._places.release()

    def _now(self) -> tuple[OperationRecord | None, VmRecord | None]:
        state = self._ports.vms.state()
        operation = state.operations.get(self._name)
        return operation, None if operation is None else state.vms.get(operation.vm)
