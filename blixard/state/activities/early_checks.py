"""Refuses a command because of a drill or a live copy, before the command's own rule runs."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import DRILLS_LEVEL, LIVE_COPY_LEVEL

_LEVELS = {Activity.DRILL: DRILLS_LEVEL, Activity.LIVE_COPY: LIVE_COPY_LEVEL}


def check(state: ClusterState, command: c.Command) -> None:
    """Raise `Refused` if an activity of `CHECKED_FIRST` refuses the command."""
    for vm, action in _requested_actions(state, command.body):
        if vm is not None:
            known = [activity for activity in CHECKED_FIRST if command.level >= _LEVELS[activity]]
            vm_activities.check(state, vm, action, only=known)


def _requested_actions(
    state: ClusterState, body: c.Body
) -> Iterator[tuple[VmRecord | None, Action]]:
    match body:
        case c.ChangeVm() if vm := state.vms.get(body.uuid):
            is_requested = {
                Action.CHANGE: True,
                Action.GROW_ROOT_DISK: body.disk_bytes > vm.disk_bytes,
                Action.CHANGE_VOLUMES: body.spec.disks != vm.spec.disks,
                Action.TRANSFER: body.tenant not in {UNSET, vm.owner},
            }
            yield from ((vm, action) for action in is_requested if is_requested[action])
        case c.DeleteVm() if vm := state.vms.get(body.uuid):
            has_failed_to_begin = vm.restoring and vm.report.state is VmState.FAILED
            if not (vm.deleting or has_failed_to_begin):
                yield vm, Action.DELETE
        case c.ChangeVolume() if volume := state.volumes.get(body.name):
            if body.size_mib != volume.size_mib:
                yield state.vm_by_volume(volume.name), Action.GROW_VOLUME
        case c.CreateVmSnapshot():
            yield state.vms.get(body.uuid), Action.TAKE_SNAPSHOT
        case c.CreateVm() if body.vm.clone_of is not UNSET:
            yield state.vms.get(body.vm.clone_of), Action.CLONE
