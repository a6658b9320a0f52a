"""Tracks VM placements that are proposed but not yet applied.

Many VMs can be created concurrently, and each is placed using the newest applied state. Without
this tracking, concurrent VMs would all go to the node that is least loaded at that moment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TypeVar

from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken_of_host
from blixard.model.vm import Power
from blixard.state.cluster import ClusterState
from blixard.state.indexes import affinity_groups
from blixard.state.indexes.node_load import ZERO_LOAD, Load
from blixard.state.tables import vms as vm_table

T = TypeVar("T")

_UNCONSTRAINED = PlacementSpec()


class PendingPlacements:
    """Holds the pending load per node, and the pending VMs that have placement rules."""

    def __init__(self) -> None:
        self._loads: dict[str, Load] = {}
        self._constrained_vms: dict[str, VmRecord] = {}

    def copy(self) -> PendingPlacements:
        """Return the current placements, for a decision in another thread."""
        other = PendingPlacements()
        other._loads, other._constrained_vms = dict(self._loads), dict(self._constrained_vms)
        return other

    def decide_with_pending(self, decide: Callable[[ClusterState], T], state: ClusterState) -> T:
        """Run `decide` on a state that includes the pending placements.

        If `decide` fails, it runs again without the pending placements, because counting them can
        overstate the load. A pending placement may still be rejected, and a placement that has just
        been applied is briefly counted twice: in the state and as pending.
        """
        if self._loads:
            with suppress(BlixardError):
                return decide(self._with_pending(state))
        return decide(state)

    def _with_pending(self, state: ClusterState) -> ClusterState:
        """Return the state with the pending VMs added to the node loads and affinity groups.

        The records of the pending VMs are not added.
        """
        groups = state.groups
        for vm in self._constrained_vms.values():
            groups = affinity_groups.update_index(groups, None, vm, state.operations)
        return replace(vm_table.with_loads(state, {}, self._loads), groups=groups)

    @contextmanager
    def track(self, state: ClusterState, body: c.Body) -> Iterator[None]:
        """Track the command's VM as pending, until the command is applied or rejected."""
        if (vm := _placed_vm(state, body)) is None:
            yield
            return
        size = taken_of_host(vm)
        load = Load(size.memory_mib, size.vcpus)
        if vm.power is Power.STOPPED:
            load = Load(stopped_mib=size.memory_mib)
        self._add_load(vm.node, load, 1)
        if vm.spec.placement != _UNCONSTRAINED:
            self._constrained_vms[vm.uuid] = vm
        try:
            yield
        finally:
            self._add_load(vm.node, load, -1)
            self._constrained_vms.pop(vm.uuid, None)

    def _add_load(self, node: str, load: Load, sign: int) -> None:
        old_load = self._loads.get(node, ZERO_LOAD)
        new_load = Load(
            memory_mib=old_load.memory_mib + sign * load.memory_mib,
            vcpus=old_load.vcpus + sign * load.vcpus,
            stopped_mib=old_load.stopped_mib + sign * load.stopped_mib,
        )
        if new_load == ZERO_LOAD:
            del self._loads[node]
        else:
            self._loads[node] = new_load


def _placed_vm(state: ClusterState, body: c.Body) -> VmRecord | None:
    """Return the VM that a command places on a node, with `node` set to that node."""
    match body:
        case c.CreateVm() | c.ImportVm():
            return replace(body.vm, node=body.vm.clone_target or body.vm.node)
        case c.BeginMigration() if (vm := state.vms.get(body.operation.vm)) is not None:
            return replace(vm, node=body.operation.target)
        case _:
            return None
