"""Decides which data a disk may have after a request, or after a documented failure.

The rules follow docs/concepts/failure-model.md. They take from the log only what was requested and
when, and never ask the product which copy of a disk is good.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from blixard.model.replicated import commands as c
from blixard.model.replicated.catch_up import CatchUp
from blixard.model.replicated.live_copy import CancelLiveCopy
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import SnapshotState, VmState
from blixard.model.vm_recovery import KeepOldDisk, RebuildVm, RecoverVm, ReturnToOldDisk
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import access_blocker
from tests.system.sim.cluster.checks.versions import BLANK, IMAGE, Versions

LEASE_SECONDS = 30
Saved = Mapping[str, Iterable[int]]
"""The versions that a copy of a VM may have, by volume name. The root disk's name is ''."""


class Backup(NamedTuple):
    """A backup, with the version of each disk that its node has read. An omitted disk is BLANK."""

    id: str
    name: str
    uuid: str
    manifest: Path
    versions: list[int]
    volumes: list[str]


class AcceptedLosses:
    """Updates the allowed versions. `destroyed` has the keys of the disks that may be missing."""

    def __init__(self, versions: Versions, now: Callable[[], float]) -> None:
        self._versions, self._now = versions, now
        self.backups: dict[str, Backup] = {}
        self.checkpoint_times: dict[str, float] = {}
        self.destroyed: set[str] = set()
        self.left_out_of_backups: set[str] = set()
        """The names of the volumes that any request has left out of backups."""
        self.restored_from: dict[str, str] = {}
        """The backup of each VM's latest restore."""
        self.restored_versions: dict[str, int] = {}
        """The version that its latest restore has given to each disk."""
        self.kept_stagings: list[tuple[str, str]] = []
        """The node and ID of the replaced files of each live restore whose host was lost."""
        self.orphaned: set[str] = set()
        """The disks that a removed node was creating or deleting, or that no node could reach."""
        self.reinstalled: set[str] = set()
        """The nodes that have lost the descriptions of the replicas in their pools."""
        self._requested_at: dict[object, float] = {}
        self._saved: dict[object, Saved] = {}
        self._reverts: dict[str, dict[str, Iterable[int]]] = {}
        self._written_at: dict[str, float] = {}

    def on_write(self, vm: str, key: str, version: int) -> None:
        """Require a new version, unless a pending revert replaces it."""
        self._written_at[vm] = self._now()
        self._versions.allow(key, {version, *self._reverts.get(vm, {}).get(key, ())})

    def versions_in(self, old_disk: str) -> set[int]:
        """Return the versions that a VM's disks had when they became an old disk."""
        return set().union(*self._saved.get(old_disk, {}).values())

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        if isinstance(command.body, CatchUp):
            self._catch_up(before, after)
            return
        for key in after.old_disks.keys() - before.old_disks.keys():
            if isinstance(command.body, KeepOldDisk):  # A restore has noted its former disks.
                self._catch_up(before, after)
            elif vm := before.vms.get(after.old_disks[key].vm):
                self._saved[key] = self._since(before, vm, self._now())
        if isinstance(command.body, c.ImportVm) and command.body.vm.restoring:
            self._note_former_disks(before, after.vms[command.body.vm.uuid])
            self._restore(command.body)  # first, because a restored disk has never been blank
        for volume in after.volumes.values() if after.volumes is not before.volumes else ():
            if not self._versions.allowed(volume.uuid):
                self._versions.allow(volume.uuid, self._first_versions(command, after, volume.name))
        for vm in after.vms.values() if after.vms is not before.vms else ():
            self.left_out_of_backups.update(d.volume for d in vm.spec.disks if not d.is_backed_up)
            if (earlier := before.vms.get(vm.uuid)) is None:
                self._requested_at[vm.uuid] = self._now()
                self._versions.allow(vm.uuid, self._versions.allowed(vm.uuid) or {IMAGE})
            elif earlier is not vm:
                self._follow_snapshots(after, earlier, vm)
                if earlier.node != vm.node:
                    self._abandon_live_copy(before, earlier, vm)
                if vm.moving and not earlier.moving:
                    self._requested_at[vm.moving] = self._now()
        self._apply_request(command.body, before, after)
        for node in before.nodes.keys() - after.nodes.keys():
            self._remove_node(node, before, after)

    def _abandon_live_copy(self, before: ClusterState, earlier: VmRecord, vm: VmRecord) -> None:
        """Apply the limits in docs/guides/restore.md to a VM that has left its node."""
        if copy := earlier.live_copy:
            self.kept_stagings.append((earlier.node, copy.replaced_id))
            left_behind = {*copy.volumes} - {disk.volume for disk in vm.spec.disks}
            self.destroyed.update(before.volumes[name].uuid for name in left_behind)
        elif earlier.restoring and not earlier.restoring.backup:  # a pending cancellation
            self.kept_stagings.append((earlier.node, earlier.restoring.id))

    def _catch_up(self, before: ClusterState, after: ClusterState) -> None:
        """A catch-up loses nothing. A copy that it sets aside can have any earlier data."""
        for key in after.old_disks.keys() - before.old_disks.keys():
            old = after.old_disks[key]
            keys = {old.vm: "", **old.volumes}
            self._saved.setdefault(key, {keys[k]: self._versions.since(k, 0) for k in keys})

    def _apply_request(self, body: c.Body, before: ClusterState, after: ClusterState) -> None:
        match body:
            case CancelLiveCopy() if before.vms[body.uuid].live_copy.is_takeover:
                self.destroyed.update(disk_keys(after, after.vms[body.uuid]).values())
            case CancelLiveCopy() if before.vms[body.uuid].live_copy.replaced:
                self._replace(after, body.uuid, self._saved["replaced", body.uuid])
            case c.CloneMade() if before.vms[body.uuid].clone_of:
                self._clone(before, before.vms[body.uuid])
            case c.RevertVm():
                self._revert(after, after.vms[body.uuid], self._saved[body.uuid, body.snapshot])
            case RecoverVm() if not before.vms[body.uuid].location.is_shared:
                vm = before.vms[body.uuid]
                self._fail_over(before, after, vm, is_automatic=bool(body.expired_renewal))
            case RebuildVm():
                self._versions.allow(body.uuid, {IMAGE})
            case ReturnToOldDisk() if before.old_disks[body.old_disk].is_root_only:
                self._versions.allow(body.uuid, self._saved[body.old_disk][""])
            case ReturnToOldDisk():
                self._replace(after, body.uuid, self._saved[body.old_disk])
            case c.ResolveOperation():
                vm = before.vms[before.operations[body.id].vm]
                self._replace(before, vm.uuid, self._since(before, vm, self._requested_at[body.id]))
            case ReplaceLostDisk() if not (body.volume or body.firmware_state):
                self._versions.allow(body.uuid, {IMAGE, BLANK})

    def _first_versions(self, command: c.Command, state: ClusterState, volume: str) -> list[int]:
        if not command.method.endswith("RestoreVmDisk"):
            return [BLANK]
        restores = (found for found in state.backup_operations.values() if found.volume == volume)
        return [version for found in restores for version in self.backups[found.backup].versions]

    def _note_former_disks(self, before: ClusterState, vm: VmRecord) -> None:
        if (pending := vm.live_copy or vm.restoring) and pending.former:
            self._saved[pending.former.id] = self._since(before, before.vms[vm.uuid], self._now())

    def _restore(self, body: c.ImportVm) -> None:
        backup = self.backups[body.vm.restoring.backup]
        root, *volumes = backup.versions
        # A restore in place leaves the volumes that backups leave out as they are.
        spared = {disk.volume for disk in body.vm.spec.disks} - {v.name for v in body.volumes}
        pairs = zip(backup.volumes, volumes, strict=True)
        volumes = [version for name, version in pairs if name not in spared]
        self._saved["replaced", body.vm.uuid] = {"": self._versions.allowed(body.vm.uuid)}
        self._versions.allow(body.vm.uuid, {root})
        self.restored_from[body.vm.uuid] = body.vm.restoring.backup
        self.restored_versions[body.vm.uuid] = root
        for volume, version in zip(body.volumes, volumes, strict=False):
            self.restored_versions[volume.uuid] = version
            is_complete = len(body.volumes) == len(volumes)
            self._versions.allow(volume.uuid, {version} if is_complete else volumes)

    def _clone(self, state: ClusterState, clone: VmRecord) -> None:
        """A clone has the source's data of some moment between the request and its completion."""
        if clone.cloning and clone.cloning.snapshot:
            saved = self._saved[clone.clone_of, clone.cloning.snapshot]
        else:
            saved = self._since(state, state.vms[clone.clone_of], self._requested_at[clone.uuid])
        sources = {"": ""} | (clone.cloning.volumes if clone.cloning else {})
        self._replace(state, clone.uuid, {name: saved[old] for name, old in sources.items()})

    def _follow_snapshots(self, state: ClusterState, earlier: VmRecord, vm: VmRecord) -> None:
        states = {snapshot.name: snapshot.state for snapshot in earlier.snapshots or ()}
        for snapshot in vm.snapshots or ():
            key = vm.uuid, snapshot.name
            if snapshot.name not in states:
                self._requested_at[key] = self._now()
            elif states[snapshot.name] is SnapshotState.CREATING:
                self._saved[key] = self._since(state, vm, self._requested_at[key])
        if not vm.reverting_to:
            self._reverts.pop(vm.uuid, None)

    def _revert(self, state: ClusterState, vm: VmRecord, saved: Saved) -> None:
        pending = self._reverts.setdefault(vm.uuid, {})
        for name, key in disk_keys(state, vm).items():
            pending[key] = {*pending.get(key, ()), *saved.get(name, ())}
            self._versions.allow(key, self._versions.allowed(key).union(pending[key]))

    def _remove_node(self, node: str, before: ClusterState, after: ClusterState) -> None:
        """The VMs that survive the loss of their node continue from an old disk or a replica."""
        for vm in before.vms_on(node):
            is_cut_off = all(access_blocker(before, [vm.location.pool], n) for n in after.nodes)
            is_unfinished = vm.report.state is VmState.CREATING or vm.location.obsolete
            if vm.uuid not in after.vms and (is_unfinished or is_cut_off):
                self.orphaned.add(vm.uuid)
            if (moved := after.vms.get(vm.uuid)) is None or vm.location.is_shared:
                continue
            if moved.returning_to:
                self._replace(after, vm.uuid, self._saved[moved.returning_to])
            else:
                self._fail_over(before, after, vm, is_automatic=False)

    def _fail_over(
        self, state: ClusterState, after: ClusterState, vm: VmRecord, *, is_automatic: bool
    ) -> None:
        """A failover loses the writes since the replica's checkpoint, and HA limits that loss."""
        if (replica := vm.standby_on(after.vms[vm.uuid].node)) is None or vm.deleting:
            return
        oldest = self.checkpoint_times[replica.checkpoint]
        if is_automatic:
            limit = vm.spec.allowed_loss_seconds + LEASE_SECONDS
            oldest = max(oldest, self._written_at.get(vm.uuid, 0) - limit)
        saved = dict(self._since(state, vm, oldest))
        self._replace(state, vm.uuid, saved)
        for name in (disk.volume for disk in vm.spec.disks if not disk.is_replicated):
            is_in_replica = state.volumes[name].uuid in replica.volumes
            saved[name] = {BLANK, *(saved[name] if is_in_replica else ())}
        self._replace(after, vm.uuid, saved)

    def _since(self, state: ClusterState, vm: VmRecord, time: float) -> Saved:
        return {name: self._versions.since(key, time) for name, key in disk_keys(state, vm).items()}

    def _replace(self, state: ClusterState, uuid: str, saved: Saved) -> None:
        for name, key in disk_keys(state, state.vms[uuid]).items():
            if name in saved:
                self._versions.allow(key, saved[name])


def disk_keys(state: ClusterState, vm: VmRecord) -> dict[str, str]:
    """Return the keys of a VM's disks, by volume name."""
    names = (*(disk.volume for disk in vm.spec.disks), *(vm.detaching or ()))
    return {"": vm.uuid} | {n: state.volumes[n].uuid for n in names if n in state.volumes}
