"""Tracks VM placements that are proposed but not yet applied.

Many VMs can be created concurrently, and each is placed using the newest applied state. Without
this tracking, they would all go to the node that is least loaded at that moment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TypeVar

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementSpec
from blixard.model.record import VmRecord
from blixard.model.taken import taken_of_host
from blixard.model.vm import Power
from blixard.state.cluster import ClusterState
from blixard.state.indexes import affinity_groups
from blixard.state.indexes.node_load import NOTHING, Load
from blixard.state.tables import vms as vm_table

T = TypeVar("T")

_ANYWHERE = PlacementSpec()


class Coming:
    """Holds the pending load per node, and the pending VMs that have placement rules."""

    def __init__(self) -> None:
        self._loads: dict[str, Load] = {}
        self._placed: dict[str, VmRecord] = {}

    def decided(self, decide: Callable[[ClusterState], T], state: ClusterState) -> T:
        """Run `decide` on a state that includes the pending placements.

        If that fails, decide again without them: the failure may be caused by a placement that is
        already applied, and so counted twice, or that will be rejected.
        """
        if self._loads:
            with suppress(BlixardError):
                return decide(self._ahead(state))
        return decide(state)

    def _ahead(self, state: ClusterState) -> ClusterState:
        """Return the state with the load and affinity groups of pending VMs, but not the VMs."""
        placed = state.groups
        for vm in self._placed.values():
            placed = affinity_groups.moved(placed, None, vm, state.operations)
        return replace(vm_table.with_loads(state, {}, self._loads), groups=placed)

    @contextmanager
    def counted(self, state: ClusterState, body: c.Body) -> Iterator[None]:
        """Count the VM that a command places on a node, until it is applied or rejected."""
        if (vm := _brought(state, body)) is None:
            yield
            return
        size = taken_of_host(vm)
        load = Load(size.memory_mib, size.vcpus)
        if vm.power is Power.STOPPED:
            load = Load(off_mib=size.memory_mib)
        self._add(vm.node, load, 1)
        if vm.spec.placement != _ANYWHERE:
            self._placed[vm.uuid] = vm
        try:
            yield
        finally:
            self._add(vm.node, load, -1)
            self._placed.pop(vm.uuid, None)

    def _add(self, node: str, load: Load, sign: int) -> None:
        have = self._loads.get(node, NOTHING)
        now = Load(
            memory_mib=have.memory_mib + sign * load.memory_mib,
            vcpus=have.vcpus + sign * load.vcpus,
            off_mib=have.off_mib + sign * load.off_mib,
        )
        if now == NOTHING:
            del self._loads[node]
        else:
            self._loads[node] = now


def _brought(state: ClusterState, body: c.Body) -> VmRecord | None:
    """Return the VM that a command places on a node, with `node` set to that node."""
    match body:
        case c.CreateVm() | c.ImportVm():
            return body.vm
        case c.BeginMigration() if (vm := state.vms.get(body.operation.vm)) is not None:
            return replace(vm, node=body.operation.target)
        case _:
            return None
