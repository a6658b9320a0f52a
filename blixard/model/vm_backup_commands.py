"""The commands about backups of VMs. A restore is an ImportVm whose VM is `restoring`."""

from __future__ import annotations

from blixard.model.base import Value

BACKUPS_LEVEL = 12
"""The command level from which VMs are restored, and the audit log tells of their backups."""


class NoteVmBackups(Value, frozen=True, tag="note_vm_backups"):
    """Backups were ``taken`` or are to be ``deleted``, or a store was ``initialised``.

    It changes no state, and is in the log for the audit's sake. `name` and `tenant` are those of
    their VM, which may be gone; '' where they are of several.
    """

    action: str
    store: str
    name: str
    tenant: str
    backups: tuple[str, ...]


class VmRestored(Value, frozen=True, tag="vm_restored"):
    """The files of a VM that is `restoring` are in their places."""

    uuid: str
