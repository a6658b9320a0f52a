"""Keeps a VM's current SSH keys and password when one of its own backups replaces its disks."""

from __future__ import annotations

from functools import cache
from typing import NamedTuple

from msgspec import UNSET, UnsetType

from blixard.cloud_init import logins
from blixard.model.replicated.logins import LoginChange, LoginRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.security.secretbox import SecretBox
from blixard.state.vm.logins import after_restore


class RestoredLogins(NamedTuple):
    """The user-data and the logins of the restored VM, and the warnings."""

    user_data: str
    record: LoginRecord | UnsetType = UNSET
    warnings: tuple[str, ...] = ()


class LoginKeeper:
    """Compares the logins of a backup with those of the VM that the restore replaces.

    :param saved: the backup's user-data, or None if the request omits it.
    """

    def __init__(self, secrets: SecretBox, saved: str | None, backup_at_ms: int) -> None:
        self._secrets, self._saved, self._backup_at_ms = secrets, saved, backup_at_ms
        self._read = cache(logins.read)

    def plan(self, vm: VmRecord) -> RestoredLogins:
        """Return what the restored VM gets. The first call parses user-data, and can take long."""
        if self._saved is None and vm.logins is UNSET:
            return RestoredLogins("")
        sealed = vm.sealed_user_data
        text = self._secrets.open(sealed, user_data_of(vm.uuid)) if sealed else vm.spec.user_data
        if not vm.has_booted and text:  # The first boot applies the user-data.
            return RestoredLogins(text)
        saved_text = text if self._saved is None else self._saved
        saved, current = self._read(saved_text), self._read(text)
        accounts = vm.logins.accounts if vm.logins else saved.accounts
        before, after = (
            each.digests(accounts, self._secrets.fingerprint) for each in (saved, current)
        )
        if vm.logins is UNSET and before.keys and not after.keys:
            # Nobody has withdrawn these keys, and their removal could lock everyone out.
            warning = f"VM {vm.name} has no stored SSH key, so it gets the backup's keys"
            return RestoredLogins(saved_text, warnings=(warning,))
        if vm.logins is UNSET and not text:
            return RestoredLogins(saved_text)
        change = LoginChange(accounts, before, after)
        return RestoredLogins(text, after_restore(vm, change, self._backup_at_ms))
