"""The record and the commands that bring changed SSH keys and passwords into a booted guest.

They hold only digests. The node takes the keys and the password from the encrypted user-data.
"""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.pending_change import PASSWORD, SSH_KEYS

DEFAULT_USER = ""
"""Stands for the image's default user, whose name only the guest may know."""


class SuppliedKey(Value, frozen=True):
    """An SSH key of `user`, as the digests of the key itself and of its whole line."""

    user: str
    key: str
    line: str


class Logins(Value, frozen=True):
    """SSH keys, and the fingerprint of the default user's password; '' for no password."""

    keys: tuple[SuppliedKey, ...] = ()
    password: str = ""

    def differences(self, other: Logins) -> set[str]:
        """Return which of `SSH_KEYS` and `PASSWORD` differ."""
        differs = {
            SSH_KEYS: set(self.keys) != set(other.keys),
            PASSWORD: self.password != other.password,
        }
        return {name for name, is_different in differs.items() if is_different}


class Accounts(Value, frozen=True):
    """The `users` that user-data creates at a first boot.

    `default_user` is the name of `DEFAULT_USER`, and `root_has_keys` tells whether root gets that
    user's keys. They are '' and None if the image decides.
    """

    users: tuple[str, ...] = (DEFAULT_USER,)
    default_user: str = ""
    root_has_keys: bool | None = None


class LoginRecord(Value, frozen=True):
    """The logins in the `stored` user-data, and those that were last `applied` to the guest.

    `uncertain` names the parts in which the guest may differ from `applied`, and `other_keys` are
    the further keys that it may have from Blixard. Disks from before the times in `applied_at_ms`
    may have the `withdrawn_keys`. `obstacle` is why the node could not apply the change at the VM's
    revision `obstacle_revision`.
    """

    accounts: Accounts
    stored: Logins
    applied: Logins
    first_boot_only: bool = False
    uncertain: tuple[str, ...] = ()
    other_keys: tuple[SuppliedKey, ...] = ()
    withdrawn_keys: tuple[SuppliedKey, ...] = ()
    applied_at_ms: dict[str, int] = {}
    obstacle: str = ""
    obstacle_revision: int = 0

    @property
    def pending(self) -> tuple[str, ...]:
        """The parts that the guest has yet to get: `SSH_KEYS`, `PASSWORD`, both or none."""
        names = {*self.uncertain, *self.stored.differences(self.applied)}
        ordered = tuple(name for name in (SSH_KEYS, PASSWORD) if name in names)
        return () if self.first_boot_only else ordered


class LoginChange(Value, frozen=True):
    """The logins of a VM's user-data `before` and `after` a change, for the guest's `accounts`."""

    accounts: Accounts
    before: Logins
    after: Logins
    first_boot_only: bool = False


class LoginProgress(StrEnum):
    """How far a node has come with a change of logins."""

    BLOCKED = "blocked"
    BEGUN = "begun"  # committed before the node changes anything in the guest
    APPLIED = "applied"


class ReportLogins(Value, frozen=True, tag="report_logins"):
    """Reports on the pending logins of a VM that is at `revision`."""

    uuid: str
    revision: int
    progress: LoginProgress
    obstacle: str = ""
