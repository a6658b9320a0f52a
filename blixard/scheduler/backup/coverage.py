"""Warns about the changes that end the scheduled backups of a VM. Pure."""

from __future__ import annotations

from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.state.backup.coverage import active_schedules
from blixard.state.backup.schedules import covered_vms
from blixard.state.cluster import ClusterState

_NAMES_SHOWN = 5


def vm_change_warnings(state: ClusterState, old: VmRecord, new: VmRecord) -> tuple[str, ...]:
    """Warn if new labels, a new name or a new tenant take a VM out of its last schedule."""
    left = active_schedules(state, old)
    if not left or active_schedules(state, new):
        return ()
    selections = "; ".join(sorted({_selection(state.schedules.get(name), old) for name in left}))
    return (
        f"no schedule backs up VM {new.name} after this change ({selections}): to continue the "
        "backups, change the VM or a schedule",
    )


def schedule_change_warnings(after: ClusterState, old: ScheduleRecord | None) -> tuple[str, ...]:
    """Warn about the VMs that have no schedule after `old` was changed, paused or deleted."""
    if old is None or old.spec.paused:
        return ()
    names = sorted(vm.name for vm in covered_vms(after, old) if not active_schedules(after, vm))
    if not names:
        return ()
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return (
        f"no schedule backs up {', '.join(names[:_NAMES_SHOWN])}{more} after this change: see "
        "'blixard vm list --no-backup-schedule'",
    )


def _selection(schedule: ScheduleRecord | None, vm: VmRecord) -> str:
    """Describe how a schedule selects the VM. None is a schedule that the caller cannot see."""
    if schedule is None:
        return "a schedule for all tenants selects the VM by its previous name or labels"
    if schedule.spec.labels:
        selected = "the VMs with " + ",".join(sorted(map("=".join, schedule.spec.labels.items())))
    else:
        selected = "all VMs" if schedule.spec.all_vms else f"the name {vm.name}"
    scope = f" in tenant {schedule.tenant}" if schedule.tenant else ""
    return f"schedule {schedule.name} selects {selected}{scope}"
