"""The rules for clones: whose disk may be copied, and what its VM may not do meanwhile.

What the source has to keep to is decided here and not by whoever copies, so that it also holds
over a crash in the middle of the copy. It stays on its node, with the disks and the snapshots that
it has. For a plain copy of its file it also stays off; with `cloning` its guest is free.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import Cloning, VmRecord
from blixard.model.vm import Power, SnapshotState, VmState
from blixard.model.volume import VolumeState
from blixard.state import permits, vm_table
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

OFF = frozenset({VmState.STOPPED, VmState.FAILED})


def _why_no_disk(source: VmRecord) -> str:
    if source.deleting:
        return f"VM {source.name} is being deleted"
    if source.moving is not UNSET:
        return f"VM {source.name} is on its way to another node"
    if source.clone_of is not UNSET:
        return f"VM {source.name} has no disk of its own yet: it is being cloned itself"
    if source.report.state is VmState.CREATING or source.restoring is not UNSET:
        return f"VM {source.name} has no disk yet: wait until it is made"
    return ""


def why_not_as(state: ClusterState, source: VmRecord, cloning: Cloning) -> str:
    """Why the disks of a VM cannot be copied in this way as things are; '' where they can."""
    if reason := _why_no_disk(source) or ("" if cloning.snapshot else why_saved(source)):
        return reason
    if source.reverting_to is not None:
        return f"VM {source.name} is being reverted to snapshot {source.reverting_to.snapshot}"
    states = {one.name: one.state for one in source.kept_snapshots}
    for name, one in states.items():
        if one in {SnapshotState.CREATING, SnapshotState.DELETING}:
            return f"snapshot {name} of VM {source.name} is {one}: wait until that is done"
    if cloning.snapshot and states.get(cloning.snapshot) is not SnapshotState.READY:
        return f"VM {source.name} has no snapshot {cloning.snapshot} that is ready"
    has = {disk.volume for disk in source.spec.disks}
    for name in cloning.volumes.values():
        if name not in has:
            return f"VM {source.name} no longer has volume {name}"
        if (volume := state.volumes[name]).state is not VolumeState.READY:
            return f"volume {name} of VM {source.name} is {volume.state}, not ready"
    return ""


def why_not_cloned(source: VmRecord) -> str:
    """Why the root disk of a VM is not all of it, or not at rest; '' where it is."""
    if reason := _why_no_disk(source):
        return reason
    if source.state not in OFF:
        return f"VM {source.name} is {source.state}: stop it first, so that nothing writes its disk"
    if reason := why_saved(source):
        return reason
    if source.reverting_to is not None:
        return f"VM {source.name} is being reverted to snapshot {source.reverting_to.snapshot}"
    if source.spec.disks:
        names = ", ".join(disk.volume for disk in source.spec.disks)
        return (
            f"VM {source.name} has the volumes {names}, and its root disk alone can be copied: "
            "detach them first"
        )
    return ""


def why_saved(vm: VmRecord) -> str:
    """Why a VM's disk says nothing by itself as things are; '' where it does."""
    if vm.report.saved is not True:
        return ""
    return (
        f"VM {vm.name} was saved with its memory, which has what its disk still lacks: start it, "
        "and stop it for a whole disk"
    )


def why_not_copied(source: VmRecord) -> str:
    """As why_not_cloned, for a copy of the disk's file as it is."""
    return why_not_cloned(source) or why_not_plain(source)


def why_not_plain(source: VmRecord) -> str:
    """Why the file of a VM's disk holds more than the disk; '' where it does not."""
    if not source.kept_snapshots:
        return ""
    names = ", ".join(one.name for one in source.kept_snapshots)
    return (
        f"VM {source.name} has the snapshots {names}, which lie in its disk and would be "
        "copied with it: delete them first"
    )


def copies_of(state: ClusterState, source: VmRecord, *, plain: bool = False) -> list[str]:
    """The names of the clones for which the disk of `source` is needed as it is.

    One that failed is not among them: it must not keep its source off for ever.

    :param plain: only those that need its guest to be off.
    """
    made_from = [state.vms[uuid] for uuid, other in state.clones.items() if other == source.uuid]
    made_from = [vm for vm in made_from if not plain or vm.cloning is UNSET]
    return sorted(
        vm.name for vm in made_from if vm.report.state is VmState.CREATING and not vm.deleting
    )


def why_left_alone(state: ClusterState, source: VmRecord, *, plain: bool = False) -> str:
    """Why a VM may not grow or go away now, or with `plain`, start; '' where it may."""
    names = copies_of(state, source, plain=plain)
    if not names:
        return ""
    return (
        f"the disk of VM {source.name} is being copied for {', '.join(names[:5])}: wait until "
        "that is done, or delete the clone"
    )


def why_unchanged(state: ClusterState, vm: VmRecord, body: c.ChangeVm) -> str:
    """Why a change has to wait for a copy, of this VM or for it; '' where it need not."""
    if body.spec.disks != vm.spec.disks and vm.cloning is not UNSET and vm.cloning.volumes:
        return f"the volumes of VM {vm.name} are not copied yet: wait until they are, or delete it"
    if body.disk_bytes or (body.spec.disks != vm.spec.disks and is_read(state, vm)):
        return why_left_alone(state, vm)
    return why_left_alone(state, vm, plain=True) if body.power is Power.RUNNING else ""


def is_read(state: ClusterState, source: VmRecord) -> bool:
    """Whether a clone with `cloning` needs a VM's volumes and snapshots as they are."""
    return copies_of(state, source) != copies_of(state, source, plain=True)


def check_not_read(state: ClusterState, source: VmRecord) -> None:
    """:raises Refused: FAILED_PRECONDITION while that is so."""
    if is_read(state, source):
        check_not_copied(state, source)


def awaits_copy(state: ClusterState, volume: str) -> bool:
    """Whether a volume gets its file from the clone that has it, and is not to be made empty."""
    clones = (state.vms[uuid].cloning for uuid in state.clones)
    return any(one is not UNSET and volume in one.volumes for one in clones)


def check_source(state: ClusterState, clone: VmRecord) -> None:
    """Judge a new VM that is a clone. :raises Refused: CONFLICT where its source has moved."""
    if clone.clone_of is UNSET:
        return
    source = state.vms.get(clone.clone_of)
    if source is None:
        raise Refused(Code.CONFLICT, "the VM to clone was deleted meanwhile", field="clone_of")
    how = clone.cloning
    if reason := why_not_copied(source) if how is UNSET else why_not_as(state, source, how):
        raise Refused(Code.CONFLICT, reason, field="clone_of")
    if source.node != clone.node:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the disk of VM {source.name} lies on {source.node}, not {clone.node}",
            field="clone_of",
        )


def check_not_copied(state: ClusterState, vm: VmRecord) -> None:
    """:raises Refused: FAILED_PRECONDITION while the VM's disk is being copied."""
    if reason := why_left_alone(state, vm):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")


def made(state: ClusterState, command: c.Command, body: c.CloneMade) -> tuple[ClusterState, str]:
    """Take note that a clone has its disk; its source is free again."""
    vm = permits.known(state, body.uuid)
    state = with_copies(state, vm, deleting=False)
    return vm_table.put(state, replace(vm, clone_of=UNSET, cloning=UNSET)), vm.uuid


def with_copies(state: ClusterState, clone: VmRecord, *, deleting: bool) -> ClusterState:
    """The state in which the volumes that were to be copied for a clone are their node's to look
    at, or to remove: a clone that was never made leaves no empty ones behind.
    """
    volumes = state.volumes
    for name in () if clone.cloning is UNSET else clone.cloning.volumes:
        old = volumes[name]
        volumes = volumes.insert(name, replace(old, deleting=deleting, revision=old.revision + 1))
    return state if volumes is state.volumes else replace(state, volumes=volumes)
