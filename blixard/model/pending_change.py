"""The changes of a VM that are saved, but have not taken effect yet."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason

SSH_KEYS, PASSWORD = "ssh_keys", "password"
"""The parts of `user_data` that a booted guest gets through its agent, as names in `fields`."""
FIRST_BOOT_ONLY_OPTION = "--first-boot-only, or first_boot_only in a task"


class ChangeState(StrEnum):
    """Why a change has not taken effect."""

    APPLYING = "applying"  # the node is at work, or will retry after a transient error
    FAILED = "failed"
    WAITING = "waiting"  # for the guest, an unreachable node, or another operation
    MOVING = "moving"  # a disk moves to another pool in the background
    RESTART_REQUIRED = "restart_required"


class PendingChange(Value, frozen=True):
    """A change that has not taken effect. `fields` names the settings, as far as they are known."""

    state: ChangeState = ChangeState.APPLYING
    fields: tuple[str, ...] = ()
    message: str = ""

    @property
    def is_failure(self) -> bool:
        """Whether a caller that waits for this change must fail.

        Logins that wait count, because the guest still accepts a withdrawn key or password.
        """
        has_logins = SSH_KEYS in self.fields or PASSWORD in self.fields
        is_waiting = self.state is ChangeState.WAITING
        return self.state is ChangeState.FAILED or (is_waiting and has_logins)

    def as_error(self, vm: str) -> BlixardError:
        """Return the error for a failed change of the named VM."""
        return BlixardError(
            Code.FAILED_PRECONDITION, f"VM {vm}: {self.message}", reason=Reason.CHANGE_FAILED
        )
