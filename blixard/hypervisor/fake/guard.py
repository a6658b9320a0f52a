"""Runs the real guard inside the daemon, with simulated processes and a simulated watchdog.

The guard is the service that freezes or kills a node's guests when the node's lease expires. A fake
guest executes nothing, so a cluster of fake nodes can fail VMs over without a guard service.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Collection
from pathlib import Path

from blixard.guard.decision import UNIDENTIFIED, ProcessState
from blixard.guard.files import GuardFiles
from blixard.guard.messages import Instructions, Status
from blixard.guard.processes import GuestProcess
from blixard.guard.service import Guard


class SimulatedProcesses:
    """Gives every active guest one process, which reacts to signals at once."""

    def __init__(self, is_active: Callable[[str], bool]) -> None:
        self._is_active = is_active
        self._stopped: set[str] = set()
        self._killed: set[str] = set()

    def find(self, uuids: Collection[str]) -> list[GuestProcess]:
        # Forget a killed guest once the guard stops asking about it, because the guest may then be
        # started again.
        self._killed.intersection_update(uuids)
        return [
            GuestProcess(uuid, 0, 0, self._state(uuid))
            for uuid in uuids
            if uuid not in self._killed and uuid != UNIDENTIFIED and self._is_active(uuid)
        ]

    def send(self, process: GuestProcess, signal_number: signal.Signals) -> None:
        self._stopped.discard(process.uuid)
        if signal_number is signal.SIGSTOP:
            self._stopped.add(process.uuid)
        elif signal_number is signal.SIGKILL:
            self._killed.add(process.uuid)

    def _state(self, uuid: str) -> ProcessState:
        return ProcessState.STOPPED if uuid in self._stopped else ProcessState.RUNNING


class SimulatedWatchdog:
    """Accepts every timeout, and never resets the host."""

    def __init__(self) -> None:
        self.is_open = False
        self._timeout_seconds = 0

    def open(self, device: str) -> None:
        self.is_open = True

    def set_timeout(self, seconds: int) -> None:
        self._timeout_seconds = seconds

    def read_timeout(self) -> int:
        return self._timeout_seconds

    def feed(self) -> None:
        pass

    def allow_stop(self) -> None:
        pass

    def close(self) -> None:
        self.is_open = False


class SimulatedGuard(GuardFiles):
    """The guard's message files. Writing instructions or reading the status runs the guard."""

    def __init__(
        self,
        run_dir: Path,
        boot_id: str,
        clock: Callable[[], float],
        is_active: Callable[[str], bool],
    ) -> None:
        super().__init__(run_dir, boot_id)
        files = GuardFiles(run_dir, boot_id)
        self._guard = Guard(files, SimulatedProcesses(is_active), SimulatedWatchdog(), clock)

    def write_instructions(self, instructions: Instructions) -> None:
        # Enforce the old instructions first. If the lease expired while the daemon was stalled, a
        # real guard would already have frozen the guests.
        self._guard.check()
        super().write_instructions(instructions)

    def read_status(self) -> Status:
        self._guard.check()
        return self._guard.status
