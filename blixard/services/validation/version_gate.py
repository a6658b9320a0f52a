"""Rejects requests that a node with an older version would not understand. Does no I/O.

During a rolling upgrade, an upgraded node may forward a call to an older leader, which would
silently ignore unknown fields. An upgraded leader rejects the same requests with the same message.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from blixard.model import command as c
from blixard.model import hardware, quiesce
from blixard.model.errors import BlixardError, Code
from blixard.model.schedule import SCHEDULES_LEVEL
from blixard.model.standby import PROTECT_LEVEL
from blixard.model.vm import VmSpec
from blixard.model.vm_recovery import RECOVERY_LEVEL
from blixard.services.base.call import Call
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import why_not_yet

_METHODS = {
    "ClusterService/RaisePlatform": c.PLATFORM_LEVEL,
    "VmService/MigrateVm": c.MOVING_LEVEL,
    "OperationService/CancelOperation": c.MOVING_LEVEL,
    "OperationService/ResolveOperation": c.MOVING_LEVEL,
    "VmService/RestoreVmDisk": c.INTEGRITY_LEVEL,
    "VmService/RecoverVm": RECOVERY_LEVEL,
    "NodeService/DeleteOldDisk": RECOVERY_LEVEL,
    "BackupScheduleService/SetBackupSchedule": SCHEDULES_LEVEL,
    "BackupScheduleService/DeleteBackupSchedule": SCHEDULES_LEVEL,
    "NodeService/CordonNode": c.PLACEMENT_LEVEL,
    "NodeService/UncordonNode": c.PLACEMENT_LEVEL,
    "NodeService/DrainNode": c.PLACEMENT_LEVEL,
    "NodeService/ReturnVms": c.PLACEMENT_LEVEL,
    "ClusterService/BalanceCluster": c.PLACEMENT_LEVEL,
}
_FIELDS = {
    "platform": c.PLATFORM_LEVEL,
    "checksum": c.SOURCE_LEVEL,
    "new_tenant": c.TEAMS_LEVEL,
    "delegated": c.TEAMS_LEVEL,
    "home": c.PLACEMENT_LEVEL,
    "from_snapshot": c.CLONING_LEVEL,
    "backup_limits": c.INTEGRITY_LEVEL,
    "new_labels": c.INTEGRITY_LEVEL,
    "drop_labels": c.INTEGRITY_LEVEL,
}
_SPEC = {
    "autostart": c.AUTOSTART_LEVEL,
    "autostart_order": c.AUTOSTART_LEVEL,
    "autostart_delay_seconds": c.AUTOSTART_LEVEL,
    "placement": c.PLACEMENT_LEVEL,
    **dict.fromkeys(hardware.FIELDS, c.HARDWARE_LEVEL),
    "protect": PROTECT_LEVEL,
    **dict.fromkeys(quiesce.FIELDS, c.INTEGRITY_LEVEL),
}
_EMPTY = VmSpec()


def check_known(state: ClusterState, call: Call) -> None:
    """Raise FAILED_PRECONDITION, with the field, if a call uses a feature that some nodes lack."""
    for field, level in _said(call):
        if reason := why_not_yet(state, level):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=field)


def _said(call: Call) -> Iterator[tuple[str, int]]:
    """Yield each version-gated field of a call ('' for the method) with its feature level."""
    if level := _METHODS.get(call.method.key):
        yield "", level
    request: Any = call.request
    for name, level in _FIELDS.items():
        if getattr(request, name, None):
            yield name, level
    spec = getattr(request, "spec", None)
    if not isinstance(spec, VmSpec):
        return
    for name, level in _SPEC.items():
        if getattr(spec, name) != getattr(_EMPTY, name):
            yield f"spec.{name}", level
    for number, nic in enumerate(spec.nics):
        if nic.address:
            yield f"spec.nics[{number}].address", c.ADDRESSES_LEVEL
        if nic.forwards:
            yield f"spec.nics[{number}].forwards", c.FORWARDS_LEVEL
