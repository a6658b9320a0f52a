"""A simulated host's hypervisor: the fake backend, which keeps running when the daemon ends."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable, Coroutine
from pathlib import Path
from random import Random
from typing import Any, cast

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import ACTIVE_STATES, DomainState, Event
from blixard.hypervisor.contract.events import EventQueue
from blixard.hypervisor.fake import FakeBackend, Faults
from blixard.hypervisor.fake.store import DomainRecord
from blixard.model.errors import BlixardError, Code
from tests.system.sim.nodes.clock import Clock, Loop

STAGE_SECONDS = 0.2
SHUTDOWN_SECONDS = 1.0


class Hypervisor(FakeBackend):
    """:param on_domain_change: called before each state change takes effect."""

    def __init__(
        self,
        root: Path,
        random: Random,
        on_domain_change: Callable[[Hypervisor, DomainRecord], None],
    ) -> None:
        faults = Faults(
            failure=self._failure, state_after_failed_migration=self._state_after_failure
        )
        super().__init__(
            root,
            faults=faults,
            shutdown_seconds=SHUTDOWN_SECONDS,
            stage_seconds=STAGE_SECONDS,
        )
        self._random, self._on_domain_change = random, on_domain_change
        self.powered_off = False
        self.failure_probability = 0.0
        """The probability that a call or a migration stage fails."""
        self.connections: list[Connection] = []
        self.broken: set[str] = set()
        """Guests whose migration connection to or from this host was cut."""

    @property
    def records(self) -> dict[str, DomainRecord]:
        """The domains, by UUID."""
        return self._records

    @property
    def moving(self) -> set[str]:
        """Guests that are migrating to or from this host."""
        return {*self._migration_limits, *self._incoming}

    def cut(self) -> None:
        """Cut the migration connections, which are tunnelled through the daemons."""
        self.broken |= self.moving

    async def open(self) -> None:
        await super().open()
        self._events = cast("EventQueue", _Broadcaster(self.connections))

    async def _save(self, record: DomainRecord) -> None:
        self._on_domain_change(self, record)
        await super()._save(record)

    def _failure(self, operation: str, uuid: str) -> BlixardError | None:
        if self.powered_off:
            return BlixardError(Code.UNAVAILABLE, "the host is off")
        if operation in {"send", "receive"}:
            self.broken.discard(uuid)
        transferring = operation.startswith("send:") or operation == "take_over"
        if transferring and uuid in self.broken:
            return BlixardError(Code.UNAVAILABLE, "client socket is closed")
        if operation not in _NEVER_FAIL and self._random.random() < self.failure_probability:
            return BlixardError(Code.UNAVAILABLE, f"{operation} failed")
        return None

    def _state_after_failure(self, uuid: str) -> DomainState:
        if uuid in self._records and self._records[uuid].state not in ACTIVE_STATES:
            return DomainState.PAUSED  # a guest that is off stays off
        return self._random.choices(_STATES_AFTER_FAILURE, (6, 2, 1))[0]

    def lose_power(self) -> None:
        """Stop all guests. Their disks are preserved."""
        self.powered_off = True
        for uuid, record in self._records.items():
            if record.state in ACTIVE_STATES:
                off = replace(record, state=DomainState.STOPPED, reason="no power")
                self._store.save(off)
                self._records[uuid] = off


_STATES_AFTER_FAILURE = (DomainState.RUNNING, DomainState.PAUSED, DomainState.FAILED)
_NEVER_FAIL = {"open", "observe", "observe_all", "facts", "send:waiting"}


class _Broadcaster:
    """Forwards each domain event to all connections."""

    def __init__(self, connections: list[Connection]) -> None:
        self._connections = connections

    def put(self, event: Event) -> None:
        for connection in self._connections:
            connection.notify(event)


class Connection:
    """A daemon's connection to its hypervisor. A call in progress continues if the daemon ends.

    :param loops: the daemon's loop, and the loop that all hypervisors share.
    """

    def __init__(self, to: Hypervisor, clock: Clock, random: Random, *loops: Loop) -> None:
        self._to, self._clock, self._random = to, clock, random
        self._daemon_loop, self._hypervisor_loop = loops
        self._events = EventQueue()
        to.connections.append(self)

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._to, name)
        if not inspect.iscoroutinefunction(method):
            return method

        async def call(*arguments: Any, **kwargs: Any) -> Any:
            if (on_progress := kwargs.get("on_progress")) is not None:
                kwargs["on_progress"] = lambda sent: self._later(
                    self._daemon_loop, on_progress, sent
                )
            if (on_left := kwargs.get("on_left")) is not None:
                # Use the shortest delay, because the callback must precede the call's result.
                kwargs["on_left"] = lambda: self._clock.after(1, self._daemon_loop.submit, on_left)
            answer: asyncio.Future[Any] = self._daemon_loop.create_future()
            work = self._answer(answer, method(*arguments, **kwargs))
            self._later(self._hypervisor_loop, self._hypervisor_loop.create_task, work)
            return await answer

        setattr(self, name, call)
        return call

    async def events(self) -> AsyncIterator[Event]:
        """Yield the events of this connection."""
        async for event in self._events:
            yield event

    def notify(self, event: Event) -> None:
        """Deliver a domain event to the daemon after a delay."""
        self._later(self._daemon_loop, self._events.put, event)

    async def _answer(self, answer: asyncio.Future[Any], work: Coroutine[Any, Any, Any]) -> None:
        try:
            result = await work
        except BlixardError as error:
            self._later(self._daemon_loop, _fail, answer, error)
        else:
            self._later(self._daemon_loop, _succeed, answer, result)

    def _later(self, loop: Loop, callback: Callable[..., object], *arguments: Any) -> None:
        self._clock.after(int(self._random.random() * 2000) + 1, loop.submit, callback, *arguments)


def _fail(answer: asyncio.Future[Any], error: BlixardError) -> None:
    if not answer.done():
        answer.set_exception(error)


def _succeed(answer: asyncio.Future[Any], result: Any) -> None:
    if not answer.done():
        answer.set_result(result)
