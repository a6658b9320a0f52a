"""Rules for clones: which VMs can be cloned, and restrictions on the source during the copy.

The state machine enforces these restrictions, so that they still hold if the copying node crashes.
The source must stay on its node and keep its disks and snapshots. There are two kinds of clone. A
plain clone copies the root disk's file, so its source must also stay off. The second kind has the
`cloning` field set in its record. Such a clone can include volumes or start from a snapshot, and
its source may keep running.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Cloning, VmRecord
from blixard.model.vm import Power, SnapshotState, VmState
from blixard.model.volume import VolumeState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, CLONE_SOURCES, Action
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import ACTIVITIES_LEVEL, LOST_DISKS_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits

OFF_STATES = frozenset({VmState.STOPPED, VmState.FAILED})


def _source_disk_blocker(source: VmRecord) -> str:
    if source.report.state is VmState.CREATING:
        return f"VM {source.name} has no disk yet: wait until the disk is created"
    return ""


def cloning_blocker(state: ClusterState, source: VmRecord, cloning: Cloning) -> str:
    """Return why the source's disks cannot be copied as `cloning` specifies, or '' if they can."""
    if (
        reason := vm_activities.blocker(state, source, Action.CLONE, ignoring=CHECKED_FIRST)
        or _source_disk_blocker(source)
        or ("" if cloning.snapshot else saved_memory_blocker(source))
    ):
        return reason
    states = {snapshot.name: snapshot.state for snapshot in source.kept_snapshots}
    if cloning.snapshot and states.get(cloning.snapshot) is not SnapshotState.READY:
        return f"VM {source.name} has no snapshot {cloning.snapshot} that is ready"
    attached = {disk.volume for disk in source.spec.disks}
    for name in cloning.volumes.values():
        if name not in attached:
            return f"VM {source.name} no longer has volume {name}"
        if name in source.snapshot_scope(cloning.snapshot).later_volumes:
            return f"snapshot {cloning.snapshot} of VM {source.name} lacks volume {name}"
        if (volume := state.volumes[name]).state is not VolumeState.READY:
            return f"volume {name} of VM {source.name} is {volume.state}, not ready"
    return ""


def disk_in_use_blocker(source: VmRecord) -> str:
    """Return why a copy of the root disk would not be a consistent, complete VM, or ''."""
    if reason := _source_disk_blocker(source):
        return reason
    if source.state not in OFF_STATES:
        return f"VM {source.name} is {source.state}: stop it first, so that nothing writes its disk"
    if reason := saved_memory_blocker(source):
        return reason
    if source.spec.disks:
        names = ", ".join(disk.volume for disk in source.spec.disks)
        return (
            f"VM {source.name} has the volumes {names}, and only its root disk can be copied: "
            "detach the volumes first"
        )
    return ""


def saved_memory_blocker(vm: VmRecord) -> str:
    """Return a reason if the VM's disk is incomplete without its saved memory, or else ''."""
    if vm.report.saved is not True:
        return ""
    return (
        f"VM {vm.name} has saved memory, so its disk may lack recent writes: start the VM, then "
        "stop it to get a consistent disk"
    )


def plain_copy_blocker(state: ClusterState, source: VmRecord) -> str:
    """Return why the root disk's file cannot be copied for a plain clone, or '' if it can."""
    return (
        vm_activities.blocker(state, source, Action.CLONE, ignoring=CHECKED_FIRST)
        or disk_in_use_blocker(source)
        or snapshots_blocker(source)
    )


def snapshots_blocker(source: VmRecord) -> str:
    """Return a reason if the VM's disk file also contains snapshots, or else ''."""
    if not source.kept_snapshots:
        return ""
    names = ", ".join(snapshot.name for snapshot in source.kept_snapshots)
    return (
        f"VM {source.name} has the snapshots {names}, which are stored in its disk and would be "
        "copied with it: delete them first"
    )


def change_blocker(state: ClusterState, vm: VmRecord, body: c.ChangeVm) -> str:
    """Return why a change must wait for a disk copy from or to this VM, or '' if it need not."""
    if body.spec.disks != vm.spec.disks and vm.cloning is not UNSET and vm.cloning.volumes:
        return f"the volumes of VM {vm.name} are not copied yet: wait until they are, or delete it"
    reason = ""
    if body.disk_bytes:
        reason = vm_activities.blocker(state, vm, Action.GROW_ROOT_DISK, only=CLONE_SOURCES)
    elif body.spec.disks != vm.spec.disks:
        reason = vm_activities.blocker(state, vm, Action.CHANGE_VOLUMES, only=CLONE_SOURCES)
    if not reason and body.power is Power.RUNNING:
        reason = vm_activities.blocker(state, vm, Action.START, ignoring=CHECKED_FIRST)
    return reason


def check_source(state: ClusterState, clone: VmRecord, tenant: str | UnsetType = UNSET) -> None:
    """Validate the source of a new VM that is a clone.

    :raises Refused: CONFLICT if the source was deleted or changed meanwhile, and
        FAILED_PRECONDITION if the source is on another node.
    """
    if clone.clone_of is UNSET:
        return
    source = state.vms.get(clone.clone_of)
    if source is None:
        raise Refused(Code.CONFLICT, "the VM to clone was deleted concurrently", field="clone_of")
    if tenant not in {UNSET, source.owner}:
        message = "the VM to clone was transferred concurrently"
        raise Refused(Code.CONFLICT, message, field="clone_of")
    cloning = clone.cloning
    if (
        reason := plain_copy_blocker(state, source)
        if cloning is UNSET
        else cloning_blocker(state, source, cloning)
    ):
        raise Refused(Code.CONFLICT, reason, field="clone_of")
    if state.level >= ACTIVITIES_LEVEL and _has_outgrown(source, clone):
        message = f"a disk of VM {source.name} was resized concurrently"
        raise Refused(Code.CONFLICT, message, field="clone_of")
    if source.node != clone.node:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the disk of VM {source.name} is on {source.node}, not {clone.node}",
            field="clone_of",
        )


def _has_outgrown(source: VmRecord, clone: VmRecord) -> bool:
    originals = clone.cloning.volumes if clone.cloning else {}
    sizes = {disk.volume: disk.size_mib for disk in source.spec.disks}
    return source.disk_bytes > clone.disk_bytes or any(
        sizes[originals[disk.volume]] > disk.size_mib
        for disk in clone.spec.disks
        if disk.volume in originals
    )


def finish_clone(
    state: ClusterState, command: c.Command, body: c.CloneMade
) -> tuple[ClusterState, str]:
    """Record that a clone has its disks, which lifts the restrictions on its source."""
    vm = permits.require_vm(state, body.uuid)
    state = release_cloned_volumes(state, vm, deleting=False)
    if command.level >= LOST_DISKS_LEVEL:
        vm = replace(vm, root_disk_created=True)
    return vm_table.put(state, replace(vm, clone_of=UNSET, cloning=UNSET)), vm.uuid


def release_cloned_volumes(state: ClusterState, clone: VmRecord, *, deleting: bool) -> ClusterState:
    """Increase the revisions of a clone's volumes, so that their node reconciles them again.

    :param deleting: also mark the volumes for deletion, so that an unfinished clone leaves no empty
        volumes behind.
    """
    volumes = state.volumes
    for name in () if clone.cloning is UNSET else clone.cloning.volumes:
        old = volumes[name]
        volumes = volumes.insert(name, replace(old, deleting=deleting, revision=old.revision + 1))
    return state if volumes is state.volumes else replace(state, volumes=volumes)
