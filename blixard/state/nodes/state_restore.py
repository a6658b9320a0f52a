"""Turns the state in a state backup into the first state of the restored cluster. Pure.

``blixardd --restore`` calls `restored` directly. For etcd, that function is also part of the rule
for `PrepareRestoredState`, so a change of its result needs a new feature level.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.pool import DiskLocation
from blixard.model.replicated.notifications import Notifications
from blixard.model.replicated.records import VmRecord
from blixard.model.restore_pause import NOT_EXAMINED
from blixard.model.vm import VmState
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import with_level
from blixard.state.nodes.force_new_cluster import revoke_all_tokens
from blixard.state.nodes.restore_pause import new_pause
from blixard.state.nodes.site_losses import without_pool
from blixard.state.replay_levels import REPORT_CAUSES_LEVEL, RESTORE_PAUSE_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm.lost_disks import assume_all_created

EPOCH_MARGIN = 100_000
"""More than the number of times that a VM can have changed nodes since a state backup.

A shared pool keeps a VM's UEFI variables and TPM state by epoch, and the highest epoch counts.
"""


def restored(state: ClusterState, *, rehearsal: bool = False) -> ClusterState:
    """Return the paused state. The state of a rehearsal always gives another rehearsal."""
    # A backup that was taken during a recovery lists VMs as stopped that have yet to be started.
    pause = state.restore_pause or new_pause(state, state.clock_ms)
    pause = replace(pause, rehearsal=rehearsal or pause.rehearsal)
    # The restoring node is the only member, so it would activate the level anyway. Doing so now
    # protects the state of an older version from the daemon's first step on.
    state = with_level(revoke_all_tokens(state), RESTORE_PAUSE_LEVEL)
    state = _without_pending_work(assume_all_created(state))
    # Each node attaches to its local pools again, because a new host has empty file systems.
    pools = {
        name: pool if pool.spec.shared else replace(pool, reports={}, verified=())
        for name, pool in state.pools.items()
    }
    state = replace(state, pools=HashTrieMap(pools), restore_pause=pause)
    return _isolated(state) if pause.rehearsal else state


def _without_pending_work(state: ClusterState) -> ClusterState:
    """Forget the work that was in progress when the backup was taken.

    The cluster has probably finished that work since. Repeating a revert or a clone would overwrite
    newer data, and rolling back a migration or a disk move would delete the only copy of a disk.
    """
    volumes = {name: volume_without_work(volume) for name, volume in state.volumes.items()}
    cordons = {node: replace(cordon, operation=UNSET) for node, cordon in state.cordons.items()}
    # An off-site copy takes its state backup during a run, which must not count as failed.
    copies = {
        name: replace(copy, run=replace(copy.run, ended_ms=copy.run.ended_ms or copy.run.began_ms))
        for name, copy in state.offsite_copies.items()
    }
    state = replace(
        state,
        maintenance_lock=None,
        operations=HashTrieMap(),
        volumes=HashTrieMap(volumes),
        cordons=HashTrieMap(cordons),
        offsite_copies=HashTrieMap(copies),
    )
    return vm_table.with_all_vms(state, [_settled(vm, state.level) for vm in state.vms.values()])


def volume_without_work(volume: VolumeRecord) -> VolumeRecord:
    """Return the volume without its pending move."""
    location = volume.file_location and _at_rest(volume.location)
    return replace(volume, pool=volume.location.pool or UNSET, file_location=location, move=UNSET)


def _at_rest(location: DiskLocation) -> DiskLocation:
    return replace(location, target=None, obsolete=None)


def _settled(vm: VmRecord, level: int) -> VmRecord:
    report = replace(vm.report, power_generation=vm.power_generation)
    if report.state is not VmState.FAILED:  # A failed VM keeps its message until its next start.
        report = replace(report, message=NOT_EXAMINED)
        vm = replace(vm, unexamined=level >= REPORT_CAUSES_LEVEL or UNSET)
    if vm.location.is_shared:
        vm = replace(vm, epoch=vm.permit_epoch + EPOCH_MARGIN, recovery=UNSET)
    return vm_without_work(replace(vm, report=report))


def vm_without_work(vm: VmRecord) -> VmRecord:
    """Return the VM without the pending work that would overwrite or delete disks."""
    return replace(
        vm,
        spec=replace(vm.spec, pool=vm.location.pool),
        root_location=vm.root_location and _at_rest(vm.location),
        action=UNSET,
        revert=UNSET,
        moving=UNSET,
        clone_of=UNSET,
        cloning=UNSET,
        clone_target=UNSET,
        restoring=UNSET,
        handover=UNSET,
    )


def _isolated(state: ClusterState) -> ClusterState:
    """Remove every record through which a rehearsal could reach the original site.

    Local pools are removed too, because their paths can be network mounts. All disks are then
    recorded in the data directory, where they are missing until they are restored.
    """
    for name in sorted(state.pools):
        state = without_pool(state, name)
    state = replace(
        state, bmcs=HashTrieMap(), notifications=Notifications(), old_disks=HashTrieMap()
    )
    state = replace(state, catch_up=None, record_origins=HashTrieMap())
    vms = [replace(vm, standbys=UNSET, recovery=UNSET) for vm in state.vms.values()]
    return vm_table.with_all_vms(state, vms)
