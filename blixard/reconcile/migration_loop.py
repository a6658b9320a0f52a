"""The driver of the moves in which a node takes part, as the source or the target of a VM.

For each operation that names the node there is a participant, which plans one step, takes it, and
looks again. Before a step it asks the cluster for everything that was decided so far. A step that
was planned on an old state could remove a guest that has just arrived.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

import structlog
from msgspec import UNSET
from rpds import HashTrieMap

from blixard.aiokit.tasks import spawn
from blixard.model.command import TidyOperation
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord, OperationState
from blixard.model.record import VmRecord
from blixard.reconcile.arriving import Arrival, advance, clear_way
from blixard.reconcile.departing import Departure
from blixard.reconcile.migration_ports import MigrationPorts
from blixard.reconcile.migrations import Step, end_state, next_step, why_stay

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""
TOLD_FAILURES = 3
"""After so many failures in a row an operation says why it does not go on."""
PREPARE_FAILURES = 8
"""After so many failures in a row the target fails a migration that it cannot prepare for."""
PLACE_SECONDS = 1.0
"""So long a guest waits for a place before its operation is looked at again."""
_PASSING = {Code.UNAVAILABLE, Code.CONFLICT, Code.DEADLINE_EXCEEDED}


class MigrationLoop:
    """Runs until closed. `on_failure` hears of a defect in the loop itself."""

    def __init__(
        self, ports: MigrationPorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._places = asyncio.Semaphore(ports.at_once)
        self._taking_part: dict[str, _Participant] = {}
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin; the backend must be open."""
        self._task = spawn(self._follow(), name="migrations", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps; whoever comes after goes on."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})
        await asyncio.gather(*(one.close() for one in self._taking_part.values()))

    def changed(self, uuid: str) -> None:
        """Something has happened to a guest: it may have arrived."""
        for one in self._taking_part.values():
            one.changed(uuid)

    async def admit(self, one: OperationRecord) -> bytes:
        """Let the guest of an operation come here. :raises BlixardError: why it cannot."""
        found = self._taking_part.get(one.id)
        if found is None:
            why = f"node {one.target} has not heard of operation {one.id} yet"
            raise BlixardError(Code.UNAVAILABLE, why, retry_after=0.5)
        return await found.arrival.admit(one)

    async def _follow(self) -> None:
        table: HashTrieMap[str, OperationRecord] | None = None
        async for _ in self._ports.vms.watch(self._minded):
            state = self._ports.vms.state()
            if table is not state.operations:
                table = state.operations
                new = [
                    one for one in table.values() if self._takes_part(one, state.vms.get(one.vm))
                ]
                for one in sorted(new, key=lambda one: one.id):
                    self._taking_part[one.id] = _Participant(
                        one.id, self._ports, self._places, on_failure=self._on_failure
                    )
            for participant in tuple(self._taking_part.values()):
                participant.look()  # an order for a VM can end its move
            for key in [key for key, one in self._taking_part.items() if one.done]:
                await self._taking_part.pop(key).close()

    def _minded(self) -> tuple[object, ...]:
        state = self._ports.vms.state()
        return (state,) if self._taking_part else (state.operations,)

    def _takes_part(self, one: OperationRecord, vm: VmRecord | None) -> bool:
        """Whether this node has something to do for an operation that nobody does yet."""
        node = self._ports.vms.node
        if one.plan is not UNSET:  # the leader's, which begins a move for each VM
            return False
        if one.id in self._taking_part or node not in {one.source, one.target}:
            return False
        return not one.ended or next_step(one, vm, node) is not Step.NOTHING


class _Participant:
    """Does this node's part in one operation, until that has nothing left to do here: `done`."""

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
        """Whether there is nothing left to do."""
        return self._task.done()

    def look(self) -> None:
        """Look again, if the operation or its VM has changed."""
        now = self._now()
        if any(a is not b for a, b in zip(now, self._seen, strict=True)):
            self._seen = now
            self._bell.set()

    def changed(self, uuid: str) -> None:
        """Look again, if it is this guest."""
        one, _ = self._now()
        if one is not None and one.vm == uuid:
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
        """Let the tunnel's process start while the target still makes ready."""
        one, _ = self._now()
        if one is not None and one.state is OperationState.PREPARING:
            with suppress(BlixardError):  # who opens the tunnel says why there can be none
                await self._ports.tunnels.make_ready()

    async def _run(self) -> None:
        wait: float | None = 0.0
        while True:
            try:
                async with asyncio.timeout(wait):
                    await self._bell.wait()
            except TimeoutError:
                pass
            self._bell.clear()  # before the look, so that no ring is lost
            try:
                if await self._look():
                    self._leave_place()
                    return
                wait, self._failures = None, 0
            except BlixardError as error:
                wait = RETRY_SECONDS[min(self._failures, len(RETRY_SECONDS) - 1)]
                self._failures += 1
                _log.warning(
                    "a step of an operation failed", operation=self._name, error=str(error)
                )
                await self._say(error)

    async def _say(self, error: BlixardError) -> None:
        """Have the operation say what holds it up here, where it is this node's turn alone: two
        that told in turn would wake each other.
        """
        one, _ = self._now()
        if one is None or one.ended or self._failures < TOLD_FAILURES:
            return
        at_target = one.state in {OperationState.PREPARING, OperationState.COMPLETING}
        node = one.target if at_target else one.source
        why = f"{node} tries again: {error.message}"
        if node == self._ports.vms.node and one.message != why:
            with suppress(BlixardError):
                await advance(self._ports, one, one.state, why)

    async def _look(self) -> bool:
        """Take steps until there is none to take now; whether there will never be one again."""
        while True:
            one, vm = self._now()
            if one is None:
                return True
            if one.overdue is not UNSET:
                self._leave_place()  # it may wait for long, and must not block other migrations
            if next_step(one, vm, self._ports.vms.node) is Step.NOTHING:
                return one.ended
            # Its worker, or another of its operations, may still be at something old.
            async with self._ports.vms.hands.on(one.vm):
                if await self._step() is Step.WATCH:
                    return False

    async def _step(self) -> Step:
        """Plan a step on the newest state, and take it."""
        await self._ports.vms.read_index()
        one, vm = self._now()
        if one is None:
            return Step.NOTHING
        step = next_step(one, vm, self._ports.vms.node)
        if step is Step.RECEIVE and self.arrival.withdraw():
            return Step.NOTHING  # the guest may have come in on that since the state was read
        if step is not Step.NOTHING:
            say = _log.debug if step is Step.WATCH else _log.info
            say("operation step", operation=one.id, vm=one.name, step=step.value)
            await self._take(step, one, vm)
        return step

    async def _take(self, step: Step, one: OperationRecord, vm: VmRecord | None) -> None:
        if step is Step.TIDY:
            await self._tidy(one, vm)
            return
        if vm is None:
            raise BlixardError(Code.INTERNAL, f"operation {one.id} has no VM")
        if step is Step.RECEIVE:
            await self._receive(one, vm)
        elif step is Step.WATCH:
            await self.arrival.watch(one)
        elif step is Step.GO_ON:
            await self.arrival.go_on(one, vm)
        elif step is Step.GIVE_UP:
            await advance(self._ports, one, end_state(one, vm), why_stay(one, vm))
        elif step is Step.SEND:
            await Departure(
                self._ports, one, vm, changed=self._bell, on_failure=self._on_failure
            ).run()

    async def _receive(self, one: OperationRecord, vm: VmRecord) -> None:
        if not self._has_place:
            waits = f"waits for its turn on {one.target}"
            if self._places.locked() and one.message != waits:
                await advance(self._ports, one, one.state, waits)
            with suppress(TimeoutError):  # not for ever: it may be cancelled
                async with asyncio.timeout(PLACE_SECONDS):
                    await self._places.acquire()
                    self._has_place = True
            return  # the state may have moved meanwhile
        if self._is_crowded(one):
            waits = f"waits: {self._ports.cluster_at_once} VMs are on their way in the cluster"
            if one.message != waits:
                await advance(self._ports, one, one.state, waits)
            await self._until_less_crowded(one)
            return
        try:
            await self.arrival.receive(one, vm)
        except BlixardError as error:
            if error.code in _PASSING and self._failures + 1 < PREPARE_FAILURES:
                raise
            await advance(self._ports, one, OperationState.FAILED, error.message)

    def _is_crowded(self, one: OperationRecord) -> bool:
        """Whether it is not its turn yet among all moves of the cluster, the oldest first."""
        most = self._ports.cluster_at_once
        known = self._ports.vms.state().operations_sorted()
        under_way = [o for o in known if not o.ended and o.plan is UNSET and not o.overdue]
        return bool(most) and one.id in {queued.id for queued in under_way[most:]}

    async def _until_less_crowded(self, one: OperationRecord) -> None:
        with suppress(TimeoutError):  # not for ever: this one may be cancelled
            async with asyncio.timeout(PLACE_SECONDS):
                async for _ in self._ports.vms.watch():
                    if not self._is_crowded(one):
                        return

    async def _tidy(self, one: OperationRecord, vm: VmRecord | None) -> None:
        """Remove what is left of a VM that is not this node's, or is to start from a copy here."""
        vms, permits = self._ports.vms, self._ports.permits
        permits.dismiss(one.vm, one.id)
        await self.arrival.close()
        clear_way(one)
        anew = vm is not None and vm.node == vms.node and vm.recovering
        if vm is None or vm.node != vms.node or anew:
            permits.withdraw(one.vm)
            await vms.backend.undefine(one.vm, str(vms.files(one.vm).directory))
            known = {volume.uuid: volume.node for volume in vms.state().volumes.values()}
            for uuid in one.volumes if isinstance(one.volumes, tuple) else ():
                if known.get(uuid) != vms.node or anew:
                    await vms.volumes.discard(uuid)
        await vms.propose(TidyOperation(id=one.id, node=vms.node))
        self._leave_place()

    def _leave_place(self) -> None:
        if self._has_place:
            self._has_place = False
            self._places.release()

    def _now(self) -> tuple[OperationRecord | None, VmRecord | None]:
        state = self._ports.vms.state()
        one = state.operations.get(self._name)
        return one, None if one is None else state.vms.get(one.vm)
