"""A host's hypervisor: the fake backend, which goes on whatever becomes of the daemon."""

from __future__ import annotations

import asyncio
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
    """:param saw: hears of each change, before anything follows from it."""

    def __init__(
        self, root: Path, random: Random, saw: Callable[[Hypervisor, DomainRecord], None]
    ) -> None:
        faults = Faults(failure=self._failure, state_after_failed_migration=self._leaves)
        super().__init__(
            root,
            faults=faults,
            shutdown_seconds=SHUTDOWN_SECONDS,
            stage_seconds=STAGE_SECONDS,
        )
        self._random, self._saw = random, saw
        self.dark = False
        self.fails = 0.0
        """So many calls and stages of a move go wrong."""
        self.connections: list[Connection] = []
        self.broken: set[str] = set()
        """Guests whose way to or from here was cut."""

    @property
    def records(self) -> dict[str, DomainRecord]:
        """What it has, by UUID."""
        return self._records

    @property
    def moving(self) -> set[str]:
        """Guests that come or go."""
        return {*self._migration_limits, *self._incoming}

    def cut(self) -> None:
        """What leads from daemon to daemon is gone."""
        self.broken |= self.moving

    async def open(self) -> None:
        await super().open()
        self._events = cast("EventQueue", _Announcer(self.connections))

    async def _save(self, record: DomainRecord) -> None:
        self._saw(self, record)
        await super()._save(record)

    def _failure(self, operation: str, uuid: str) -> BlixardError | None:
        if self.dark:
            return BlixardError(Code.UNAVAILABLE, "the host is off")
        if operation in {"send", "receive"}:
            self.broken.discard(uuid)
        on_the_way = operation.startswith("send:") or operation == "take_over"
        if on_the_way and uuid in self.broken:
            return BlixardError(Code.UNAVAILABLE, "client socket is closed")
        if operation not in _NEVER_FAIL and self._random.random() < self.fails:
            return BlixardError(Code.UNAVAILABLE, f"{operation} failed")
        return None

    def _leaves(self, uuid: str) -> DomainState:
        if uuid in self._records and self._records[uuid].state not in ACTIVE_STATES:
            return DomainState.PAUSED  # off it stays
        return self._random.choices(_LEFT, (6, 2, 1))[0]

    def lose_power(self) -> None:
        """No guest runs any more; the disks keep what they have."""
        self.dark = True
        for uuid, record in self._records.items():
            if record.state in ACTIVE_STATES:
                off = replace(record, state=DomainState.STOPPED, reason="no power")
                self._store.save(off)
                self._records[uuid] = off


_LEFT = (DomainState.RUNNING, DomainState.PAUSED, DomainState.FAILED)
_NEVER_FAIL = {"open", "observe", "observe_all", "facts", "send:waiting"}


class _Announcer:
    """Tells all connections of a guest to which something has happened."""

    def __init__(self, connections: list[Connection]) -> None:
        self._connections = connections

    def put(self, event: Event) -> None:
        for one in self._connections:
            one.hear(event)


class Connection:
    """A daemon's connection to its hypervisor. A call that was made goes on when the daemon ends.

    :param loops: the daemon's, and the one that all hypervisors run in.
    """

    def __init__(self, to: Hypervisor, clock: Clock, random: Random, *loops: Loop) -> None:
        self._to, self._clock, self._random = to, clock, random
        self._ours, self._theirs = loops
        self._events = EventQueue()
        to.connections.append(self)

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._to, name)
        if not asyncio.iscoroutinefunction(method):
            return method

        async def call(*arguments: Any, **named: Any) -> Any:
            if (told := named.get("told")) is not None:
                named["told"] = lambda sent: self._later(self._ours, told, sent)
            answer: asyncio.Future[Any] = self._ours.create_future()
            work = self._answer(answer, method(*arguments, **named))
            self._later(self._theirs, self._theirs.create_task, work)
            return await answer

        setattr(self, name, call)
        return call

    async def events(self) -> AsyncIterator[Event]:
        """Of this connection."""
        async for event in self._events:
            yield event

    def hear(self, event: Event) -> None:
        """Something has happened to a guest."""
        self._later(self._ours, self._events.put, event)

    async def _answer(self, answer: asyncio.Future[Any], work: Coroutine[Any, Any, Any]) -> None:
        try:
            result = await work
        except BlixardError as error:
            self._later(self._ours, _fail, answer, error)
        else:
            self._later(self._ours, _succeed, answer, result)

    def _later(self, loop: Loop, do: Callable[..., object], *arguments: Any) -> None:
        self._clock.after(int(self._random.random() * 2000) + 1, loop.take, do, *arguments)


def _fail(answer: asyncio.Future[Any], error: BlixardError) -> None:
    if not answer.done():
        answer.set_exception(error)


def _succeed(answer: asyncio.Future[Any], result: Any) -> None:
    if not answer.done():
        answer.set_result(result)
