"""The checks that need no model of the disks. Add a new check to `INVARIANTS`."""

from __future__ import annotations

from functools import cached_property

from blixard.hypervisor.fake.store import DomainRecord
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind, OperationState, PlannedWay
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import AdvanceBackupOperation
from blixard.model.vm import VmState
from blixard.model.vm_recovery import KeepOldDisk
from blixard.schema.methods import Method
from blixard.services.base.context import CONFLICTS_MAX
from blixard.state.cluster import ClusterState
from blixard.state.vm.disk_damage import known_damage
from tests.support.cpus import contested_cpus
from tests.support.simulation.host import SimulatedHost
from tests.system.sim.cluster.checks.base import Check


class NoSplitBrain(Check):
    """A guest executes on at most one host, because no step claims falsely that a host is off."""

    def on_guest_running(self, host: SimulatedHost, record: DomainRecord) -> None:
        for other in self.world.hosts.values():
            if other is not host and other.domains.is_executing(record.domain.uuid):
                detail = f"{record.domain.name} runs on {host.name} and {other.name}"
                self.world.fail("a guest runs twice", detail)


class CoresHaveOneUser(Check):
    """No two VMs hold the same core, and the host keeps its first one."""

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        if after.vms is not before.vms and (cpus := contested_cpus(after)):
            self.world.fail("a dedicated core has two users", str(cpus))


class DrainedHostIsEmpty(Check):
    """A host may be switched off as soon as its drain has completed."""

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        if not isinstance(command.body, c.AdvancePlan) or before.operations[command.body.id].ended:
            return
        drain = after.operations[command.body.id]
        if (drain.kind, drain.state) == (OperationKind.DRAIN_NODE, OperationState.COMPLETED):
            staying = {step.vm for step in drain.plan.steps if step.way is PlannedWay.LEAVE}
            domains = self.world[drain.source].domains
            for uuid in filter(domains.is_executing, domains.records.keys() - staying):
                detail = f"{domains.records[uuid].domain.name} runs on {drain.source}"
                self.world.fail("a drain left a guest behind", detail)


class DrillsBlameOnlyDamage(Check):
    """Every simulated guest boots, so only damaged chunks can make a backup fail its drill."""

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        body = command.body
        if isinstance(body, AdvanceBackupOperation) and body.drill and not body.drill.passed:
            is_recorded = before.drills is not after.drills
            is_damaged = before.backup_operations[body.id].backup in self.world.store_damage.backups
            if is_recorded and (body.drill.restore_ms or not is_damaged):
                self.world.fail("a drill condemned a good backup", body.drill.message)


class ErrorsAreActionable(Check):
    """No request meets a bug, or a rule that rejects its handler's decision every time."""

    def on_error(self, method: Method, error: BlixardError) -> None:
        if error.code is Code.INTERNAL:
            self.world.fail("internal error", f"{method.name}: {error}")
        elif error.code is Code.CONFLICT and f"{CONFLICTS_MAX} times" in error.message:
            self.world.fail("a request can never succeed", f"{method.name}: {error}")


class LevelAwaitsAllHosts(Check):
    """A host of the previous version could not apply the commands of the new feature level."""

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        if isinstance(command.body, c.ActivateLevel) and self.world.outdated:
            self.world.fail("the feature level rises too early", ", ".join(self.world.outdated))


class RestoresKeepFormerDisks(Check):
    """A restore in place lists the intact disks that it replaces as an old disk."""

    @cached_property
    def _due(self) -> dict[str, str]:
        """The ID of the old disk that each VM's restore has yet to record."""
        return {}

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        match command.body:
            case c.ImportVm(vm=vm) if vm.restoring:
                self._due.pop(vm.uuid, None)
                old, plan = before.vms.get(vm.uuid), after.vms[vm.uuid].restoring
                # A pool that does not respond, or a host that is off, keeps its disks in place.
                if old and plan and plan.former and not (plan.host_is_off or old.location.pool):
                    is_intact = old.report.state is VmState.STOPPED and not known_damage(old)
                    if is_intact and not after.vms[vm.uuid].live_copy:
                        self._due[vm.uuid] = plan.former.id
            case KeepOldDisk(old_disk=old_disk) if self._due.get(old_disk.vm) == old_disk.id:
                del self._due[old_disk.vm]
            case c.VmRestored(uuid=uuid) if due := self._due.pop(uuid, ""):
                vm = before.vms[uuid]
                if not (vm.deleting or due in before.old_disks):
                    self.world.fail("a restore has lost the former disks", vm.name)


INVARIANTS = (
    NoSplitBrain,
    DrainedHostIsEmpty,
    CoresHaveOneUser,
    DrillsBlameOnlyDamage,
    ErrorsAreActionable,
    LevelAwaitsAllHosts,
    RestoresKeepFormerDisks,
)
