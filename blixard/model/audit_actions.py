"""Derives what an audit record did to its resource, whichever method caused it. Pure.

ApplyVm, for example, can create, change, stop or delete a VM. Each action has the name of the API
method that does only that. Actions are not stored, so old records have them too.
"""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.audit import AuditEvent
from blixard.model.vm_fields import BY_NAME

RENAME_VM = "RenameVm"

_DELETIONS = {"vm": "DeleteVm", "volume": "DeleteVolume", "image": "DeleteVmImage"}
_CREATIONS = {"vm": "CreateVm", "volume": "CreateVolume", "image": "UploadVmImage"}
_POWER_ACTIONS = {
    "power=running": "StartVm",
    "power=stopped": "StopVm",
    "power=paused": "PauseVm",
    "start": "StartVm",  # the steps of a drain
    "shut_down": "StopVm",
}
_REFINED_STARTS = {"action=restart": "RestartVm", "action=resume": "ResumeVm"}
_APPLY_METHODS = {"vm": "ApplyVm", "volume": "ApplyVolume", "image": "ApplyVmImage"}


def actions_of(event: AuditEvent) -> tuple[str, ...]:
    """Return the actions of a record about a VM, a volume or an image."""
    kind = event.resource.partition("/")[0]
    if kind not in _DELETIONS:
        return ()
    if event.fields == ("deleted",):
        return (_DELETIONS[kind],)
    if "created" in event.fields:
        return (_CREATIONS[kind],)
    if kind == "vm":
        return tuple(dict.fromkeys(_vm_actions(event.fields)))
    is_resize = kind == "volume" and any(change.field == "size_mib" for change in event.changes)
    return ("ResizeVolume",) if is_resize else ()


def possible_actions_of(event: AuditEvent) -> tuple[str, ...]:
    """Return the actions, or what an Apply call may have meant if its record does not say.

    A denied call has no details, nor has a creation or a deletion before version 0.6.0. A search
    for deletions should list too many of these records rather than look complete without them.
    """
    kind = event.resource.partition("/")[0]
    if event.fields or event.method.rpartition("/")[2] != _APPLY_METHODS.get(kind):
        return actions_of(event)
    if event.index and event.tenant:
        return ()
    power = ("StartVm", "StopVm") if kind == "vm" and not event.index else ()
    return (_CREATIONS[kind], _DELETIONS[kind], *power)


def _vm_actions(fields: tuple[str, ...]) -> Iterator[str]:
    for field in fields:
        if field in BY_NAME:
            yield "UpdateVm"
        elif field.startswith("name="):
            yield RENAME_VM
        elif field == "power=running":
            yield next((name for key, name in _REFINED_STARTS.items() if key in fields), "StartVm")
        elif field in _POWER_ACTIONS:
            yield _POWER_ACTIONS[field]
