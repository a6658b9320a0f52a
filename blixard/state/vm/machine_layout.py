"""The rule that records a VM's machine layout."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.machine_layout import ReportLayout
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits


def report(state: ClusterState, command: c.Command, body: ReportLayout) -> tuple[ClusterState, str]:
    """Record the layout. A late report must not undo a restore or a change of the CPU baseline."""
    vm = permits.require_vm(state, body.uuid)
    if vm.config_revision != body.config_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    return vm_table.put(state, replace(vm, layout=body.layout)), vm.uuid


def has_own_machine_type(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a VM has kept a machine type that differs from that of its CPU baseline."""
    baseline = state.platforms.get(vm.platform or 0)
    return bool(baseline and vm.layout and vm.layout.machine not in {"", baseline.machine})
