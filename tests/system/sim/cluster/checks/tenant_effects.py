"""Checks that a tenant does not change another's recovery points, problems or failover time.

The exceptions follow "What tenants share" in docs/concepts/security-model.md.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

import pytest
from msgspec.structs import replace

from blixard.model.problem import ProblemKind
from blixard.model.replicated.backup_operations import AdvanceBackupOperation
from blixard.model.replicated.commands import Command
from blixard.reconcile.ha import leader_loop
from blixard.scheduler.ha.failover import plan_failovers
from blixard.services.problems.facts import Facts
from blixard.services.problems.rules import find_problems
from blixard.services.views.ha import vm_ha
from blixard.state.backup.coverage import recent_backups
from blixard.state.backup.drills import results_of
from blixard.state.cluster import ClusterState
from blixard.state.replication.recovery_points import recorded_points
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.system.sim.cluster.checks.base import Check
from tests.system.sim.cluster.checks.tenant_data import tenant_of

if TYPE_CHECKING:
    from tests.system.sim.cluster.world import World

_NEED_CAPACITY = {
    ProblemKind.HA_VM_UNPROTECTED,
    ProblemKind.HA_VM_DOWN,
    ProblemKind.VM_DEVICE_UNAVAILABLE,
}


class TenantEffects(Check):
    """Compares what a tenant sees before and after each command of another tenant."""

    def __init__(self, world: World, patch: pytest.MonkeyPatch, tenants: Iterable[str]) -> None:
        super().__init__(world)
        self._scopes = {tenant: Scope([tenant]) for tenant in tenants}
        patch.setattr(leader_loop, "plan_failovers", self._plan_failovers)

    def on_command(self, command: Command, before: ClusterState, after: ClusterState) -> None:
        caller = tenant_of(command.principal)
        if isinstance(command.body, AdvanceBackupOperation):
            operation = before.backup_operations[command.body.id]
            schedule = before.schedules.get(operation.schedule)
            caller = schedule.tenant if schedule else tenant_of(operation.principal)
        if caller not in self._scopes:
            return
        before = replace(before, clock_ms=after.clock_ms, age_ms=after.age_ms)
        competes = _capacity(before) != _capacity(after)
        for tenant in sorted(self._scopes.keys() - {caller}):
            old, new = (_observe(self._scopes[tenant].view(s), competes) for s in (before, after))
            for key in (key for key in old | new if old.get(key) != new.get(key)):
                if competes and key[0] == "failover time" and not (key in old and key in new):
                    continue  # The VM has lost or gained a target.
                detail = f"{type(command.body).__name__} of {caller} has changed {key[1:]} of "
                detail += f"{tenant} from {old.get(key)} to {new.get(key)}"
                self.world.fail(f"a tenant changes another's {key[0]}", detail)

    def _plan_failovers(self, state: ClusterState, *args: Any, **more: Any) -> list[Any]:
        """The leader must start the same failovers as if other tenants had no start delays."""
        planned = plan_failovers(state, *args, **more)
        for tenant in self._scopes:
            undelayed = state
            for vm in state.vms.values():
                if vm.owner == tenant and vm.spec.autostart_delay_seconds:
                    spec = replace(vm.spec, autostart_delay_seconds=0)
                    undelayed = vm_table.put(undelayed, replace(vm, spec=spec))
            for due in plan_failovers(undelayed, *args, **more) if undelayed is not state else ():
                vm = state.vms.get(getattr(due, "uuid", ""))
                if vm and vm.owner != tenant and due not in planned:
                    detail = f"{vm.name} of {vm.owner} waits for {tenant}"
                    self.world.fail("a tenant delays another's failover", detail)
        return planned


def _capacity(state: ClusterState) -> object:
    """Return the use of the memory, CPUs and devices for which all tenants compete."""
    devices = {vm.uuid: (vm.spec.devices, vm.power) for vm in state.vms.values() if vm.spec.devices}
    cores = {vm.uuid: (vm.cores, vm.power) for vm in state.vms.values() if vm.spec.dedicated_cpus}
    return state.loads, state.failover_demand, devices, cores


def _observe(view: ClusterState, competes: bool) -> dict[tuple[str, ...], object]:
    now_ms, seen = view.clock_ms, dict[tuple[str, ...], object]()
    for problem in find_problems(Facts(state=view, node="", now_ms=now_ms)):
        if not (competes and problem.kind in _NEED_CAPACITY):
            seen["problems", problem.kind, problem.subject] = problem.severity, problem.summary
    for vm in view.visible_vms():
        backups = recent_backups(view, vm), results_of(view, vm.uuid)
        seen["recovery points", vm.name] = recorded_points(view, vm, now_ms), backups
        if (ha := vm_ha(vm, view, now_ms)) and ha.target:
            seen["failover time", vm.name, ha.target] = ha.failover_seconds, ha.wait_seconds
    return seen
