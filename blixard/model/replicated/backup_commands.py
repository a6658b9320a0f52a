"""Raft commands for VM backups.

A restore begins with the command ImportVm, whose VM record has the field `restoring` set.
"""

from __future__ import annotations

from blixard.model.base import Value


class NoteVmBackups(Value, frozen=True, tag="note_vm_backups"):
    """Records an action on backups in the audit log.

    `action` is ``taken`` or ``deleted`` for backups, ``read`` for the restore of a disk, ``read
    DISK:PARTITION:PATH`` for a single file, or ``initialised`` for a store. A deletion is recorded
    before it happens. The command changes no state. `name` and `tenant` identify the VM, which may
    no longer exist; they are '' if the backups belong to several VMs. The action ``released`` ends
    the renewal of object lock.
    """

    action: str
    store: str
    name: str
    tenant: str
    backups: tuple[str, ...]


class VmRestored(Value, frozen=True, tag="vm_restored"):
    """Reports that the files of a VM that is `restoring` are in place."""

    uuid: str
