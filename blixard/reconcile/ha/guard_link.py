"""Tracks the instructions that the daemon has given to the guard, and the guard's status.

The guard is the service that freezes or kills a node's guests when the node's lease expires.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import structlog

from blixard.guard.decision import lease_holds
from blixard.guard.messages import Instructions, Status
from blixard.model.errors import BlixardError, Code
from blixard.reconcile.ha.arming import is_acknowledged, is_guard_running

_log = structlog.get_logger(__name__)


class GuardChannel(Protocol):
    """Exchanges messages with the guard. See `blixard.guard.files.GuardFiles`."""

    def read_instructions(self) -> Instructions: ...
    def write_instructions(self, instructions: Instructions) -> None: ...
    def read_status(self) -> Status | None: ...


class GuardLink:
    """The daemon's connection to the guard.

    After a daemon restart, the link starts with the instructions that the previous daemon wrote
    during this boot of the host. `acknowledged` holds the newest instructions that the guard is
    known to enforce.

    :param clock: the clock that lease deadlines refer to (CLOCK_BOOTTIME).
    """

    def __init__(self, channel: GuardChannel, clock: Callable[[], float]) -> None:
        self._channel = channel
        self.clock = clock
        self.status: Status | None = None
        self.acknowledged = Instructions()
        try:
            self.instructions = channel.read_instructions()
        except FileNotFoundError:
            self.instructions = Instructions()
        except (OSError, ValueError) as error:
            _log.error("failed to read the instructions for the guard", error=str(error))
            self.instructions = Instructions()

    @property
    def is_running(self) -> bool:
        """Whether the guard runs and is not about to exit."""
        return is_guard_running(self.status, self.clock())

    @property
    def is_acknowledged(self) -> bool:
        """Whether the guard enforces the newest list of guests."""
        return is_acknowledged(self.instructions, self.status)

    @property
    def lease_holds(self) -> bool:
        """Whether the lease is still valid, so that the guests on the guard's list may run."""
        return lease_holds(self.instructions, self.clock())

    def refresh(self) -> None:
        """Read the guard's status."""
        self.status = self._channel.read_status()
        if self.is_acknowledged:
            self.acknowledged = self.instructions

    def frozen_guests(self) -> frozenset[str]:
        """Return the guests that are frozen or about to be frozen.

        Guests whose VMs have left this node are omitted, because the guard kills those guests.
        """
        frozen = frozenset() if self.lease_holds else self.instructions.guarded
        if self.status is not None and self.status.is_current(self.clock()):
            frozen |= self.status.frozen - self.instructions.lost - self.acknowledged.lost
        return frozen

    def instruct(self, new: Instructions) -> None:
        """Give the guard new instructions. This method assigns their serial number.

        :raises BlixardError: UNAVAILABLE if the instructions cannot be written.
        """
        old = self.instructions
        if new == old:
            return
        if new._replace(deadline=old.deadline) != old:
            # The new serial number must also exceed the number in the guard's status. If the
            # instructions file was lost, `old.serial` has restarted, but the guard still reports
            # the number of the instructions that it enforces.
            last = max(old.serial, self.status.serial if self.status is not None else 0)
            new = new._replace(serial=last + 1)
        try:
            self._channel.write_instructions(new)
        except OSError as error:
            raise BlixardError(
                Code.UNAVAILABLE, f"cannot write the instructions for the guard: {error}"
            ) from error
        self.instructions = new
