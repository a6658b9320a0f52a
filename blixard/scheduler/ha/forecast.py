"""Shares the simulated failovers between views, metrics and arming.

Each result equals that of :mod:`blixard.scheduler.ha.failover` for the same state and time. The
costly part is the choice of targets, which is reused while its inputs are the same, however old it
is. Time affects a target only through `_TimeInputs`, which are compared on every use.

Any thread may call this module. There is no lock for which the event loop could wait: each entry is
stored in one assignment, and at worst two threads compute the same entry.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from blixard.model.replicated.records import VmRecord
from blixard.scheduler.ha.brakes import vm_brake
from blixard.scheduler.ha.failover import Assignment, assign, assign_vm, ha_vms_on
from blixard.scheduler.ha.forecast_inputs import have_same_hosts, have_same_vms
from blixard.scheduler.ha.timings import HaTimings
from blixard.state.cluster import ClusterState
from blixard.state.failover import newest_replicas
from blixard.state.ha.requirements import is_within_max_loss, loss_ms

TIMINGS = HaTimings()
"""A forecast reads only the limit on how often a VM may fail over, which is not configurable."""
INLINE_VMS_MAX = 25
"""A control loop plans the failover of more VMs in a thread. Each takes about a millisecond."""
STATES_KEPT = 6
"""Several states are in use at once: the newest, tenants' views and the results of dry runs."""


class _TimeInputs(NamedTuple):
    """A VM's brake, and the nodes whose replica is recent enough, newest first."""

    brake: str = ""
    replica_nodes: tuple[str, ...] = ()


_TIMELESS = _TimeInputs()


@dataclass(frozen=True)
class _Results:
    by_vm: dict[str, tuple[_TimeInputs, Assignment]] = field(default_factory=dict)
    by_host: dict[tuple[str, bool], tuple[dict[str, _TimeInputs], list[Assignment]]] = field(
        default_factory=dict
    )


class _RecentResults:
    """Holds the results for the most recently used states."""

    def __init__(self) -> None:
        self._entries: tuple[tuple[ClusterState, _Results], ...] = ()

    def clear(self) -> None:
        self._entries = ()

    def for_state(self, state: ClusterState) -> _Results:
        entries = self._entries
        if entries and entries[0][0] is state:
            return entries[0][1]
        matching = (
            results
            for known, results in entries
            if have_same_hosts(known, state) and have_same_vms(known, state)
        )
        found = next(matching, None) or _Results()
        others = (entry for entry in self._entries if entry[1] is not found)
        self._entries = ((state, found), *others)[:STATES_KEPT]
        return found


_recent = _RecentResults()


def clear() -> None:
    """Forget all results, for a measurement or for a test that replaces a rule."""
    _recent.clear()


def forecast_vm(state: ClusterState, vm: VmRecord, failed_at_ms: int) -> Assignment:
    """Return the result of `assign_vm`: the failover of this VM alone."""
    if state.vms.get(vm.uuid) is not vm:  # A dry run asks about a record that it has made up.
        return _assign_vm(state, vm, failed_at_ms)
    by_vm, inputs = _recent.for_state(state).by_vm, _time_inputs(state, vm, failed_at_ms)
    if (known := by_vm.get(vm.uuid)) is not None and known[0] == inputs:
        return _with_current_lag(state, known[1], inputs, failed_at_ms)
    assignment = _assign_vm(state, vm, failed_at_ms)
    by_vm[vm.uuid] = inputs, assignment
    return assignment


def forecast_host(
    state: ClusterState, node: str, failed_at_ms: int, *, if_armed: bool = False
) -> list[Assignment]:
    """Return the result of `assign`: the failover of all VMs of a node."""
    if not (vms := ha_vms_on(state, node)):
        return []
    if_armed = if_armed and not all(vm.is_armed for vm in vms)
    by_host = _recent.for_state(state).by_host
    inputs = {vm.uuid: _time_inputs(state, vm, failed_at_ms) for vm in vms}
    if (known := by_host.get((node, if_armed))) is not None and known[0] == inputs:
        return [
            _with_current_lag(state, assignment, inputs[assignment.vm.uuid], failed_at_ms)
            for assignment in known[1]
        ]
    assignments = assign(
        state,
        node,
        failed_at_ms=failed_at_ms,
        age_ms=state.age_ms,
        timings=TIMINGS,
        if_armed=if_armed,
    )
    by_host[node, if_armed] = inputs, assignments
    return list(assignments)


class Period(NamedTuple):
    """The times at which a forecast has the same targets, unless the state changes.

    `from_ms` and `last_ms` are times of the failure. `end_age_ms` is an age of the state.
    """

    from_ms: float = math.inf
    last_ms: float = math.inf
    end_age_ms: float = math.inf

    def includes(self, failed_at_ms: int, age_ms: int) -> bool:
        """Return whether the forecast applies at these times."""
        return self.from_ms <= failed_at_ms <= self.last_ms and age_ms < self.end_age_ms


def period_of(vms: Iterable[VmRecord], failed_at_ms: int, age_ms: int) -> Period:
    """Return the period that ends when a replica becomes too old, or a brake is released."""
    last_ms = end_age_ms = math.inf
    for vm in vms:
        for replica in vm.kept_standbys:
            limit_ms = replica.taken_at_ms + vm.spec.allowed_loss_seconds * 1000
            if limit_ms >= failed_at_ms:
                last_ms = min(last_ms, limit_ms)
        for failover_age_ms in vm.failover_ages_ms or ():
            if (released_ms := failover_age_ms + TIMINGS.failover_window_ms) > age_ms:
                end_age_ms = min(end_age_ms, released_ms)
    return Period(failed_at_ms, last_ms, end_age_ms)


def _assign_vm(state: ClusterState, vm: VmRecord, failed_at_ms: int) -> Assignment:
    return assign_vm(state, vm, failed_at_ms=failed_at_ms, age_ms=state.age_ms, timings=TIMINGS)


def _time_inputs(state: ClusterState, vm: VmRecord, failed_at_ms: int) -> _TimeInputs:
    if not (vm.standbys or vm.failover_ages_ms):
        return _TIMELESS
    replicas = newest_replicas(state, vm)
    return _TimeInputs(
        vm_brake(vm, state.age_ms, TIMINGS),
        tuple(found.node for found in replicas if is_within_max_loss(vm, found, failed_at_ms)),
    )


def _with_current_lag(
    state: ClusterState, known: Assignment, inputs: _TimeInputs, failed_at_ms: int
) -> Assignment:
    vm = state.vms[known.vm.uuid]
    if vm.standbys and not (vm.location.is_shared or known.finishes_migration):
        if not inputs.replica_nodes:  # The reason states the lag, and no target is examined.
            return _assign_vm(state, vm, failed_at_ms)
        if replica := vm.standby_on(known.target):
            return known._replace(vm=vm, loss_ms=loss_ms(vm, replica, failed_at_ms))
    return known if vm is known.vm else known._replace(vm=vm)
