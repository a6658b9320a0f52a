"""Raft commands for VM backups. A restore is an ImportVm whose VM has `restoring` set."""

from __future__ import annotations

from blixard.model.base import Value

BACKUPS_LEVEL = 12
"""Feature level from which VMs can be restored, and the audit log records their backups."""


class NoteVmBackups(Value, frozen=True, tag="note_vm_backups"):
    """Audits that backups were ``taken`` or will be ``deleted``, or a store was ``initialised``.

    The command changes no state. `name` and `tenant` identify the VM, which may no longer exist;
    they are '' if the backups belong to several VMs.
    """

    action: str
    store: str
    name: str
    tenant: str
    backups: tuple[str, ...]


class VmRestored(Value, frozen=True, tag="vm_restored"):
    """Reports that the files of a VM that is `restoring` are in place."""

    uuid: str
