"""Estimates how long the start delays of earlier VMs postpone a VM's failover. Pure."""

from __future__ import annotations

from itertools import groupby
from typing import NamedTuple

from blixard.model.replicated.records import VmRecord
from blixard.model.start_order import awaited_tenants
from blixard.scheduler.ha.failover import starting_vms, starts
from blixard.scheduler.ha.forecast import TIMINGS
from blixard.state.cluster import ClusterState


class StartDelay(NamedTuple):
    """A VM's total wait. `cause` describes the earlier VM whose delay ends last, or is ''."""

    seconds: int = 0
    cause: str = ""


def start_delays(state: ClusterState, node: str) -> dict[str, StartDelay]:
    """Return the wait of each armed VM of a node that starts after a failover, by UUID."""
    # A tenant's view hides the VMs of the default tenant, which delay that tenant's VMs too.
    vms = [vm for vm in ClusterState.vms_on(state, node) if vm.is_armed and starts(state, vm)]
    if (lease := state.leases.get(node)) is not None and lease.has_expired:
        vms += starting_vms(state, node, state.age_ms, TIMINGS)
    waits: dict[str, StartDelay] = {}
    ends: dict[str, StartDelay] = {}
    for _, group in groupby(sorted(vms, key=_order), key=_order):
        together = list(group)
        for vm in together:
            earlier = (ends.get(tenant, StartDelay()) for tenant in awaited_tenants(vm.owner))
            waits[vm.uuid] = max(earlier)
        for vm in together:
            begin = waits[vm.uuid].seconds
            if vm.node != node and vm.failover_ages_ms:
                begin = (vm.failover_ages_ms[-1] - state.age_ms) // 1000
            end = max(begin + vm.spec.autostart_delay_seconds, 0)
            if vm.owner not in ends or end > ends[vm.owner].seconds:
                cause = f"VM {vm.name}" if state.vm(vm.name) else f"a VM of tenant {vm.owner}"
                ends[vm.owner] = StartDelay(end, cause)
    return waits


def _order(vm: VmRecord) -> int:
    return vm.spec.autostart_order
