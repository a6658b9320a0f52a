"""The transitions of n1's guard. The real `Guard` runs against a model of its host."""

from __future__ import annotations

import signal
from collections.abc import Collection, Iterator
from functools import lru_cache
from typing import cast

from blixard.guard.decision import ProcessState
from blixard.guard.files import GuardFiles
from blixard.guard.messages import Instructions, Status
from blixard.guard.processes import GuestProcess
from blixard.guard.service import Guard
from tests.system.sim.ha.world import (
    CLOSED,
    NOW,
    TICK_SECONDS,
    GuardMode,
    Guest,
    Node,
    Transition,
    World,
)
from tests.system.sim.moves.cluster import VM

WATCHDOG_TICKS = 3
"""The timeout, plus the rest of the tick of the last feed, plus one tick for the reset itself."""


class _Host:
    """The guard's files, the guest's process and the watchdog device, during one check."""

    def __init__(
        self, node: Node, guest: Guest, *, is_open: bool, can_freeze: bool, can_exit: bool
    ) -> None:
        self.node, self.guest, self.is_open, self.is_fed = node, guest, is_open, False
        self._can_freeze = can_freeze
        self._can_exit = can_exit

    def read_instructions(self) -> Instructions:
        return self.node.instructions

    def read_status(self) -> Status | None:
        return self.node.status

    def write_status(self, status: Status) -> None:
        self.node = self.node._replace(status=status._replace(found_running=frozenset()))

    def find(self, uuids: Collection[str]) -> list[GuestProcess]:
        if VM not in uuids or self.guest is Guest.OFF:
            return []
        state = ProcessState.RUNNING if self.guest is Guest.RUNNING else ProcessState.STOPPED
        return [GuestProcess(VM, 1, 1, state)]

    def send(self, process: GuestProcess, signal_number: signal.Signals) -> None:
        if signal_number is signal.SIGKILL:
            self.guest = Guest.OFF if self._can_exit else Guest.FROZEN
        elif signal_number is signal.SIGCONT and self.guest is Guest.FROZEN:
            self.guest = Guest.RUNNING
        elif signal_number is signal.SIGSTOP and self._can_freeze:
            self.guest = Guest.FROZEN

    def open(self, device: str) -> None:
        if not self.node.has_watchdog:
            raise FileNotFoundError(device)
        self.is_open = self.is_fed = True

    def set_timeout(self, seconds: int) -> None:
        self.is_fed = True

    def read_timeout(self) -> int:
        return TICK_SECONDS

    def feed(self) -> None:
        self.is_fed = True

    def allow_stop(self) -> None:
        raise AssertionError("only the guard's main function stops the watchdog")

    def close(self) -> None:
        self.is_open = False


class GuardModel:
    """Each check runs in a new `Guard`, so the model includes a restart between any two checks."""

    def __init__(self) -> None:
        self._check = lru_cache(maxsize=None)(_check)

    def checked(self, world: World) -> World:
        """Return the world after one check, or unchanged if the guard is not active."""
        if world.guard is GuardMode.INACTIVE:
            return world
        node = world.node
        host = self._check(
            Node(0, None, node.instructions, node.status, node.has_watchdog),
            world.guest,
            world.guard,
            is_open=world.watchdog != CLOSED,
            can_freeze=world.can_freeze,
            can_exit=world.can_exit,
        )
        watchdog = WATCHDOG_TICKS if host.is_fed else world.watchdog
        return world._replace(
            node=node._replace(status=host.node.status),
            guest=host.guest,
            watchdog=watchdog if host.is_open else CLOSED,
        )

    def transitions(self, world: World) -> Iterator[Transition]:
        """Yield the guard's transitions in the absence of faults."""
        if not world.is_powered:
            return
        if not world.can_exit:
            yield "the write completes", world._replace(can_exit=True)
        status = world.node.status
        if world.guard is GuardMode.INACTIVE:
            yield "the guard continues", self.checked(world._replace(guard=GuardMode.RUNNING))
            if status is not None and status.written_at:
                node = world.node._replace(status=status._replace(written_at=0.0))
                yield "the guard's status becomes stale", world._replace(node=node)
            return
        after = self.checked(world)
        yield "the guard checks", after
        if world.guard is GuardMode.STOPPING:
            # See `guard_main`. A guard that still has guests leaves the watchdog running.
            status = after.node.status
            is_idle = not (after.node.instructions.guarded or (status and status.alive))
            watchdog = CLOSED if is_idle else after.watchdog
            yield "the guard exits", after._replace(guard=GuardMode.INACTIVE, watchdog=watchdog)


def _check(
    node: Node, guest: Guest, mode: GuardMode, *, is_open: bool, can_freeze: bool, can_exit: bool
) -> _Host:
    host = _Host(node, guest, is_open=is_open, can_freeze=can_freeze, can_exit=can_exit)
    guard = Guard(cast("GuardFiles", host), host, host, lambda: NOW)
    if mode is GuardMode.STOPPING:
        guard.request_disarm()
    guard.check()
    return host
