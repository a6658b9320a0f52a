"""Compares a state that has caught up with the state that was lost.

`DataCheck` goes on demanding every write. Only a request whose node had not finished it may be
forgotten, and a VM or volume that was deleted may come back without its disks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.replicated.commands import Command
from blixard.model.vm import VmState
from blixard.state.activities.vm_activities import activities
from blixard.state.cluster import ClusterState
from blixard.state.pools.orphans import recorded_disks
from tests.system.sim.cluster.checks.base import Check
from tests.system.sim.cluster.checks.losses import disk_keys

if TYPE_CHECKING:
    from tests.system.sim.cluster.world import World


class CatchUpCheck(Check):
    """Create the check at the moment at which the logs are lost."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        world.data.notice_repairs()
        self.lost = lost = world.state
        vms = lost.vms.values()
        self._unfinished = {vm.uuid for vm in vms if vm.report.state is VmState.CREATING}
        self._unfinished |= {volume.uuid for volume in lost.volumes.values() if not volume.made}
        self._kept = {uuid for uuid, disk in recorded_disks(lost).items() if not disk.deleting}
        self._kept -= {key for vm in vms if vm.drill for key in disk_keys(lost, vm).values()}
        self._replaced = {uuid for vm in vms if vm.restoring for uuid in vm.restoring.volumes}
        self._boots = {
            (vm.node, vm.uuid): world[vm.node].domains.records[vm.uuid].boots
            for vm in vms
            if world[vm.node].domains.is_executing(vm.uuid) and vm.settled
            if world[vm.node].domains.records[vm.uuid].state is not DomainState.STOPPING
            if not activities(lost, vm)
        }
        for vm in vms:
            if vm.uuid in self._unfinished or vm.restoring or vm.recovering:
                for key in disk_keys(lost, vm).values():
                    world.data.versions.allow_previous(key)

    def on_command(self, command: Command, before: ClusterState, after: ClusterState) -> None:
        for vm in after.vms.values():  # A restore that continues deletes the replaced volumes.
            self._replaced.difference_update(vm.restoring.volumes if vm.restoring else ())
        deleted = recorded_disks(after).keys() - self._kept - self._replaced
        self.world.data.losses.destroyed.update(deleted)

    def excuse_fenced_guests(self) -> None:
        """When its lease ends, a node kills the armed guests with shared disks or host devices."""
        for node, uuid in list(self._boots):
            if self.lost.vms[uuid].is_fenced_by_kill and self.world[node].guard.is_fencing(uuid):
                del self._boots[node, uuid]

    def verify(self) -> None:
        """Check the state after all hosts have returned."""
        world, state = self.world, self.world.state
        required = self._kept - self._unfinished - world.data.losses.destroyed
        for uuid in required - recorded_disks(state).keys():
            world.fail("a record is not back", recorded_disks(self.lost)[uuid].description)
        for (node, uuid), boots in self._boots.items():
            domains = world[node].domains
            if uuid not in domains.active() or domains.records[uuid].boots != boots:
                world.fail("a recovery has ended a guest", self.lost.vms[uuid].name)
        for uuid, transfers in self.lost.backup_transfers.items():
            if uuid not in self._kept:
                for forgotten in transfers[len(state.backup_transfers.get(uuid, ())) :]:
                    world.ownership.forget_transfer(uuid, forgotten.source)
