"""The interface between the VM loops and the node's guard. See `blixard.reconcile.ha`.

The guard is the service that freezes or kills a node's guests when the node's lease expires.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from blixard.model.replicated.records import VmRecord

SendLastChanges = Callable[[str], Coroutine[Any, Any, None]]


class Fencing(Protocol):
    """Keeps guests from starting or being touched while the guard forbids them to run."""

    def is_frozen(self, uuid: str) -> bool:
        """Return whether the guest is frozen or being handed over, and must be left alone.

        The hypervisor sends an event after a thaw, and a handover ends with a new revision.
        """
        ...

    def has_killed(self, vm: VmRecord) -> bool:
        """Return whether the guard has killed the VM's latest guest because the lease ended."""
        ...

    def watch_work(self, is_busy: Callable[[str], bool]) -> None:
        """Set the function that tells whether a loop is working on a VM's files."""
        ...

    def before_handover(self, send_last_changes: SendLastChanges) -> None:
        """Set the function that saves a guest's last writes before the guest is killed.

        It gets the VM's UUID, is cancelled at a deadline, and may raise BlixardError.
        """
        ...

    def start_blocker(self, vm: VmRecord) -> str:
        """Return why the VM's guest must not start or resume on this node now, or ''."""
        ...

    async def admit(self, uuid: str) -> None:
        """Wait briefly until the guest may start or resume on this node.

        :raises BlixardError: UNAVAILABLE if the guest may not run yet.
        """
        ...

    async def end_lost_guest(self, uuid: str) -> bool | None:
        """Wait until the guard has killed the guest of a VM that has failed over.

        Return whether the guest was still running when it was killed. Return None if the guard did
        not kill the guest; the caller must then stop any remaining guest.

        :raises BlixardError: UNAVAILABLE if the guest's process still exists.
        """
        ...


class NoFencing:
    """The `Fencing` of a node that holds no lease, and therefore never fences a guest."""

    def is_frozen(self, uuid: str) -> bool:
        return False

    def has_killed(self, vm: VmRecord) -> bool:
        return False

    def watch_work(self, is_busy: Callable[[str], bool]) -> None:
        return None

    def before_handover(self, send_last_changes: SendLastChanges) -> None:
        return None

    def start_blocker(self, vm: VmRecord) -> str:
        return ""

    async def admit(self, uuid: str) -> None:
        return None

    async def end_lost_guest(self, uuid: str) -> bool | None:
        return None
