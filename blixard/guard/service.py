"""Carries out the guard's decisions. The caller calls `Guard.check` every `CHECK_SECONDS`.

The guard is the service that freezes (SIGSTOP) or kills a node's guests when the node's lease
expires. If that fails, the guard stops feeding the watchdog, which then resets the host.
"""

from __future__ import annotations

import logging
import signal
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Protocol

from blixard.guard.decision import ProcessState, decide, guests_to_find, lease_holds
from blixard.guard.files import GuardFiles
from blixard.guard.messages import Instructions, Status, WatchdogRequest
from blixard.guard.processes import GuestProcess

_log = logging.getLogger(__name__)

CHECK_SECONDS = 0.25
STATUS_SECONDS = 2.0
"""How often an unchanged status is written, which shows that the guard is running."""


class Processes(Protocol):
    """The guests' processes. See `blixard.guard.processes.QemuProcesses`."""

    def find(self, uuids: Collection[str]) -> list[GuestProcess]: ...
    def send(self, process: GuestProcess, signal_number: signal.Signals) -> None: ...


class Watchdog(Protocol):
    """The host's watchdog. See `blixard.guard.watchdog.WatchdogDevice`."""

    @property
    def is_open(self) -> bool: ...
    def open(self, device: str) -> None: ...
    def set_timeout(self, seconds: int) -> None: ...
    def read_timeout(self) -> int: ...
    def feed(self) -> None: ...
    def allow_stop(self) -> None: ...
    def close(self) -> None: ...


class Guard:
    """Enforces the instructions of blixardd. Restores its state from the status file."""

    def __init__(
        self,
        files: GuardFiles,
        processes: Processes,
        watchdog: Watchdog,
        clock: Callable[[], float],
    ) -> None:
        self._files = files
        self._processes = processes
        self._watchdog = watchdog
        self._clock = clock
        previous = files.read_status() or Status()
        self.status = previous._replace(error="", stopping=False, kills_shared=True)
        if not watchdog.is_open:
            self.status = self.status._replace(device="", timeout_seconds=0)
        # If the instructions are unreadable, the guests that are frozen must stay frozen.
        self.instructions = Instructions(guarded=previous.frozen)
        self._written: Status | None = None
        self._configured: WatchdogRequest | None = None
        self._problems: dict[str, str] = {}

    def check(self) -> None:
        """Read the instructions, signal the guests, feed the watchdog and write the status."""
        self._read_instructions()
        instructions, before, now = self.instructions, self.status, self._clock()
        relevant = guests_to_find(instructions, now) | before.frozen
        try:
            processes = self._processes.find(relevant) if relevant else []
        except OSError as error:
            # The guests may be running, so feed the watchdog only while the lease is valid.
            self._report("processes", f"cannot examine the guests' processes: {error}")
            if lease_holds(instructions, self._clock()):
                self._feed()
            return
        self._report("processes", "")
        decision = decide(instructions, _states_by_guest(processes), before.frozen, now)
        found_running = (before.found_running | decision.freeze) & instructions.lost
        # Record the guests before signalling them, so that the next guard process can thaw them if
        # this process crashes.
        if decision.frozen - before.frozen or found_running != before.found_running:
            frozen = before.frozen | decision.frozen
            self.status = before._replace(frozen=frozen, found_running=found_running)
            self._write_status()
        self._send(signal.SIGSTOP, processes, decision.freeze)
        self._send(signal.SIGKILL, processes, decision.kill)
        self._send(signal.SIGCONT, processes, decision.thaw)
        # If the lease has expired since `decide` was called, the guests are not fenced yet, so do
        # not feed the watchdog.
        is_outdated = lease_holds(instructions, now) != lease_holds(instructions, self._clock())
        if decision.feed and not is_outdated:
            self._feed()
            self.status = self.status._replace(serial=instructions.serial)
        self.status = self.status._replace(
            frozen=decision.frozen, alive=decision.kill, found_running=found_running
        )
        self._write_status()
        self._report("freeze", _describe("freezing", decision.freeze))
        self._report("kill", _describe("killing", decision.kill))
        if thawed := decision.thaw.intersection(process.uuid for process in processes):
            _log.warning(_describe("thawed", thawed))

    def request_disarm(self) -> None:
        """Ask blixardd to turn off automatic failover, because the guard is about to exit."""
        self.status = self.status._replace(stopping=True)

    def kill_guests(self) -> bool:
        """Kill all guests that the instructions list. Raises OSError.

        Returns True if no process was left to kill.
        """
        listed = self.instructions.guarded | self.instructions.lost
        processes = self._processes.find(listed)
        self._send(signal.SIGKILL, processes, listed)
        return not processes

    def kill_frozen_guests(self) -> None:
        """Kill the frozen guests, because the host is shutting down.

        A frozen guest cannot shut down, and libvirt-guests would wait for it without a timeout.
        """
        with suppress(OSError):  # `check` reports the error.
            # Search for the same guests as `check`. A search forgets the guests that it omits.
            relevant = guests_to_find(self.instructions, self._clock()) | self.status.frozen
            processes = self._processes.find(relevant)
            frozen = self.status.frozen.intersection(process.uuid for process in processes)
            self._send(signal.SIGKILL, processes, frozen)
            self._report("shutdown", _describe("the host is shutting down: killing", frozen))

    def release_watchdog(self) -> None:
        """Let the watchdog stop after the guard's exit. Call this last. Raises OSError."""
        if self._watchdog.is_open:
            self._watchdog.allow_stop()

    def _read_instructions(self) -> None:
        """Update the instructions. If the file is unreadable, the last instructions still apply."""
        try:
            self.instructions = self._files.read_instructions()
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            self._report("instructions", f"cannot read the instructions of blixardd: {error}")
        else:
            self._report("instructions", "")

    def _send(
        self,
        signal_number: signal.Signals,
        processes: Iterable[GuestProcess],
        uuids: frozenset[str],
    ) -> None:
        for process in processes:
            if process.uuid in uuids:
                try:
                    self._processes.send(process, signal_number)
                except OSError as error:
                    self._report("signal", f"cannot send {signal_number.name} to a guest: {error}")

    def _feed(self) -> None:
        """Feed the watchdog, after opening or configuring it if necessary."""
        request, error = self.instructions.watchdog, ""
        try:
            if self._watchdog.is_open:
                self._watchdog.feed()
            if request is not None and request != self._configured:
                self._configure(request)
        except OSError as failure:
            device = self.status.device or (request.device if request is not None else "")
            error = f"cannot use the watchdog {device}: {failure.strerror or failure}"
        self.status = self.status._replace(error=error)
        self._report("watchdog", error)

    def _configure(self, request: WatchdogRequest) -> None:
        watchdog = self._watchdog
        if watchdog.is_open and self.instructions.guarded and self.status.timeout_seconds:
            # Do not reconfigure the watchdog while guests depend on the lease. The lease records
            # the watchdog's timeout, from which the Raft leader computes how long to wait before a
            # failover. If the real timeout became longer, the host could still be running when its
            # VMs fail over. Reading is safe, and corrects the value of an older guard version.
            seconds = max(self.status.timeout_seconds, watchdog.read_timeout())
            self.status = self.status._replace(timeout_seconds=seconds)
            return
        if watchdog.is_open and request.device != self.status.device:
            self.status = self.status._replace(device="", timeout_seconds=0)
            watchdog.close()
        if request.device:
            if not watchdog.is_open:
                watchdog.open(request.device)
            self.status = self.status._replace(device=request.device, timeout_seconds=0)
            watchdog.set_timeout(request.timeout_seconds)
            seconds = watchdog.read_timeout()
            self.status = self.status._replace(timeout_seconds=seconds)
            _log.info("feeding the watchdog %s, whose timeout is %d s", request.device, seconds)
        self._configured = request

    def _write_status(self) -> None:
        now = self._clock()
        if self.status == self._written and now - self.status.written_at < STATUS_SECONDS:
            return
        self.status = self.status._replace(written_at=now)
        try:
            self._files.write_status(self.status)
        except OSError as error:
            self._report("status", f"cannot write the status: {error}")
        else:
            self._written = self.status
            self._report("status", "")

    def _report(self, subject: str, problem: str) -> None:
        """Log a problem once, and not at every check.

        An empty `problem` clears the last problem.
        """
        if problem and problem != self._problems.get(subject):
            _log.warning(problem)
        self._problems[subject] = problem


def _states_by_guest(processes: Iterable[GuestProcess]) -> dict[str, ProcessState]:
    """Return each guest's state. A guest with several processes runs if any of them runs."""
    states: dict[str, ProcessState] = {}
    for process in processes:
        if states.get(process.uuid) is not ProcessState.RUNNING:
            states[process.uuid] = process.state
    return states


def _describe(action: str, uuids: frozenset[str]) -> str:
    return f"{action} the guests {', '.join(sorted(uuids))}" if uuids else ""
