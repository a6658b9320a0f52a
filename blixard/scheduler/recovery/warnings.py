"""Warns about a change of a VM whose recovery is not complete. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.replicated.commands import ChangeVm
from blixard.model.replicated.descriptions import DataKind
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.state.catch_up_status import needs_scan
from blixard.state.cluster import ClusterState


def request_warnings(state: ClusterState, vm: VmRecord, change: ChangeVm) -> Iterator[str]:
    """Yield a warning if the VM's record may be outdated, or if the VM has a second copy."""
    if state.catch_up is None:
        return
    if needs_scan(state, vm.node):
        yield (
            f"node {vm.node} may have a newer record of VM {vm.name}: when the node has returned, "
            "'blixard cluster recovery status' shows whether this change must be repeated"
        )
    if change.power is Power.RUNNING:
        for data in state.catch_up.undecided:
            if (data.ref.kind, data.ref.key) == (DataKind.VM, vm.uuid) and data.node in state.nodes:
                yield f"{data.node}: {data.reason}"
