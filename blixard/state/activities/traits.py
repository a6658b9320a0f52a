"""Declares how each activity is recognized, what it reserves, and how it ends."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.live_copy import LiveCopyKind
from blixard.model.operation import OperationKind
from blixard.model.replicated.records import VmRecord
from blixard.model.verification import VerificationState
from blixard.model.vm import SnapshotState, VmState
from blixard.state.activities.kinds import Activity, Disks, Effect, Fate, NodeActivity, Resource
from blixard.state.cluster import ClusterState
from blixard.state.indexes.on_demand import awaited_roots
from blixard.state.pools.disks import moving_disk


class Traits(NamedTuple):
    """The properties of an activity of a VM.

    :param reserves: returns the keys of the reserved resources, and none without the activity.
    :param field: the field of `VmRecord` that has to be cleared to end the activity when the VM
        leaves its disks behind, unless every failover clears that field.
    """

    is_active: Callable[[ClusterState, VmRecord], bool]
    reserves: Mapping[Resource, Callable[[VmRecord], Iterable[str]]]
    disks: Disks
    effects: tuple[Effect, ...]
    at_shutdown: Fate
    at_removal: Fate
    field: str = ""


def pending_clones(state: ClusterState, source: VmRecord) -> list[VmRecord]:
    """Return the clones that are still copying the disks of `source`.

    Failed clones are excluded, so that they do not keep the source off forever.
    """
    clones = (state.vms[uuid] for uuid, other in state.clones.items() if other == source.uuid)
    return [vm for vm in clones if vm.report.state is VmState.CREATING and not vm.deleting]


def changing_snapshots(vm: VmRecord) -> list[tuple[str, SnapshotState]]:
    """Return the name and the state of each snapshot that is being taken or deleted."""
    changing = {SnapshotState.CREATING, SnapshotState.DELETING}
    return [(kept.name, kept.state) for kept in vm.kept_snapshots if kept.state in changing]


def is_rebuilding(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the paths of a rebuilt VM still hold its former root disk."""
    if vm.root_epoch is UNSET or vm.recovering:
        return False
    return (vm.uuid, vm.node) in awaited_roots(state.old_disks)


def awaits_rebuilt_root(vm: VmRecord) -> bool:
    """Return whether the VM's node has yet to report the new root disk of a rebuild."""
    return vm.root_disk_created is False and vm.root_epoch is not UNSET


def _is_verifying(state: ClusterState, vm: VmRecord) -> bool:
    verification = vm.recovery.verification if vm.recovery else UNSET
    return verification is not UNSET and verification.state is VerificationState.RUNNING


def _is_backing_up(state: ClusterState, vm: VmRecord) -> bool:
    return any(
        operation.vm == vm.uuid
        and operation.kind is OperationKind.BACKUP_VM
        and not operation.ended
        for operation in state.backup_operations.values()
    )


def _source_backup(vm: VmRecord) -> Iterable[str]:
    if (copy := vm.live_copy) and copy.status.kind is LiveCopyKind.RESTORE and not vm.deleting:
        return [f"{copy.parameters.get('store')}/{copy.parameters.get('backup')}"]
    return ()


def _replaced_pools(vm: VmRecord) -> Iterable[str]:
    if vm.live_copy and (replaced := vm.live_copy.replaced):
        return [replaced.pool, *(volume.location.pool for volume in replaced.volumes)]
    return ()


def _recovered_volumes(vm: VmRecord) -> Iterable[str]:
    return [disk.volume for disk in vm.spec.disks] if vm.recovering else ()


TRAITS: Mapping[Activity, Traits] = {
    Activity.DELETION: Traits(
        is_active=lambda state, vm: vm.deleting,
        reserves={},
        disks=Disks.WHOLE,
        effects=(Effect.REMOVES_VM, Effect.DISCARDS_DISKS),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.DRILL: Traits(
        is_active=lambda state, vm: vm.drill is not UNSET,
        reserves={},
        disks=Disks.WHOLE,
        effects=(Effect.REMOVES_VM,),
        at_shutdown=Fate.CANCELLED,
        at_removal=Fate.FAILS,
    ),
    Activity.LIVE_COPY: Traits(
        is_active=lambda state, vm: vm.live_copy is not UNSET,
        reserves={
            Resource.BACKUP: _source_backup,
            Resource.POOL: _replaced_pools,
            Resource.STAGING: lambda vm: [vm.live_copy.replaced_id] if vm.live_copy else (),
            Resource.VOLUME_FILE: lambda vm: vm.live_copy.volumes if vm.live_copy else (),
        },
        disks=Disks.PARTIAL,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
        field="live_copy",
    ),
    Activity.HANDOVER: Traits(
        is_active=lambda state, vm: vm.current_handover is not None,
        reserves={},
        disks=Disks.WHOLE,
        effects=(Effect.FAILS_OVER,),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.FAILOVER: Traits(
        is_active=lambda state, vm: vm.recovering and not vm.returning_to,
        reserves={Resource.VOLUME_FILE: _recovered_volumes},
        disks=Disks.PENDING,
        effects=(Effect.FAILS_OVER, Effect.RELOCATES),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.RETURN: Traits(
        is_active=lambda state, vm: bool(vm.returning_to),
        reserves={
            Resource.OLD_DISK: lambda vm: filter(None, [vm.returning_to]),
            Resource.VOLUME_FILE: _recovered_volumes,
        },
        disks=Disks.PENDING,
        effects=(Effect.FAILS_OVER, Effect.RELOCATES),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.RESTORE: Traits(
        is_active=lambda state, vm: vm.restoring is not UNSET,
        reserves={Resource.STAGING: lambda vm: [vm.restoring.id] if vm.restoring else ()},
        disks=Disks.PENDING,
        effects=(Effect.DISCARDS_DISKS, Effect.CREATES_VOLUMES),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
        field="restoring",
    ),
    Activity.REBUILD: Traits(
        is_active=is_rebuilding,
        reserves={},
        disks=Disks.PENDING,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.DISK_MOVE: Traits(
        is_active=lambda state, vm: moving_disk(state, vm) is not None,
        reserves={},
        disks=Disks.WHOLE,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.MIGRATION: Traits(
        is_active=lambda state, vm: vm.moving is not UNSET,
        reserves={},
        disks=Disks.WHOLE,
        effects=(Effect.RELOCATES,),
        at_shutdown=Fate.FAILS,
        at_removal=Fate.FAILS,
    ),
    Activity.CLONING: Traits(
        is_active=lambda state, vm: vm.clone_of is not UNSET,
        reserves={Resource.VOLUME_FILE: lambda vm: vm.cloning.volumes if vm.cloning else ()},
        disks=Disks.PENDING,
        effects=(Effect.CREATES_VOLUMES,),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.PLAIN_CLONE_SOURCE: Traits(
        is_active=lambda state, vm: any(not clone.cloning for clone in pending_clones(state, vm)),
        reserves={},
        disks=Disks.WHOLE,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.CLONE_SOURCE: Traits(
        is_active=lambda state, vm: any(clone.cloning for clone in pending_clones(state, vm)),
        reserves={},
        disks=Disks.WHOLE,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.REVERT: Traits(
        is_active=lambda state, vm: vm.reverting_to is not None,
        reserves={},
        disks=Disks.WHOLE,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.SNAPSHOT: Traits(
        is_active=lambda state, vm: bool(changing_snapshots(vm)),
        reserves={},
        disks=Disks.WHOLE,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.STREAMING: Traits(
        is_active=lambda state, vm: vm.report.streaming is True,
        reserves={},
        disks=Disks.WHOLE,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.VERIFICATION: Traits(
        is_active=_is_verifying,
        reserves={},
        disks=Disks.UNVERIFIED,
        effects=(),
        at_shutdown=Fate.RESUMES,
        at_removal=Fate.ENDS,
    ),
    Activity.BACKUP: Traits(
        is_active=_is_backing_up,
        reserves={},
        disks=Disks.WHOLE,
        effects=(),
        at_shutdown=Fate.FAILS,
        at_removal=Fate.FAILS,
    ),
}


class NodeTraits(NamedTuple):
    """The properties of an activity of a node, which reserves nothing and changes no disk."""

    at_shutdown: Fate
    at_removal: Fate


NODE_TRAITS: Mapping[NodeActivity, NodeTraits] = {
    NodeActivity.CORDON: NodeTraits(at_shutdown=Fate.RESUMES, at_removal=Fate.ENDS),
    NodeActivity.HOST_SHUTDOWN: NodeTraits(at_shutdown=Fate.ENDS, at_removal=Fate.ENDS),
    NodeActivity.RECOVERY_PAUSE: NodeTraits(at_shutdown=Fate.RESUMES, at_removal=Fate.RESUMES),
}
