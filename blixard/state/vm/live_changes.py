"""Rules that track a change of a VM from its commit until the node has applied it.

A change that needs no work on the node, such as a new label, is not tracked, and so costs no second
log entry.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.live_changes import LiveChange, ReportLiveChange
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_fields import Field, redefines
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits

_OUTSIDE_DEFINITION = {"disk_mib", "security_groups", "allow_duplicate_addresses"}
"""The fields that the node applies, although they are not part of the domain definition."""


def track(old: VmRecord, new: VmRecord, changed: Sequence[Field]) -> VmRecord:
    """Return `new` with the work that a request leaves for the VM's node.

    The node attempts earlier changes again at each revision, so their last result is discarded.
    """
    names = {
        field.name
        for field in changed
        if field.name in _OUTSIDE_DEFINITION or redefines(field, old.spec, new.spec)
    }
    if new.platform != old.platform:
        names.add("platform")
    if old.live_change:
        names.update(old.live_change.fields)
    if not names:
        return new
    new = replace(new, live_change=LiveChange(revision=new.revision, fields=tuple(sorted(names))))
    # A guest that ignores its reserved address does not use DHCP, and will not lease a new address.
    leased = {*old.report.addresses, *(old.awaited_addresses or ())}
    dhcp_macs = {nic.mac for nic in old.spec.nics if nic.address in leased}
    return with_awaited_addresses(
        new, (nic.address for nic in new.spec.nics if nic.address and nic.mac in dhcp_macs)
    )


def with_awaited_addresses(vm: VmRecord, candidates: Iterable[str]) -> VmRecord:
    """Return the VM, waiting for those reserved addresses that its running guest still lacks."""
    reserved = {nic.address for nic in vm.spec.nics} if vm.report.boot_revision else set()
    missing = reserved.difference(vm.report.addresses)
    awaited = tuple(address for address in candidates if address in missing)
    return replace(vm, awaited_addresses=awaited or UNSET)


def report(
    state: ClusterState, command: c.Command, body: ReportLiveChange
) -> tuple[ClusterState, str]:
    """Record the result of an attempt, unless the VM was changed again in the meantime."""
    vm = permits.require_vm(state, body.uuid)
    if vm.live_change is UNSET or body.revision < vm.live_change.revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    if body.state is None:
        return vm_table.put(state, replace(vm, live_change=UNSET)), vm.uuid
    change = replace(vm.live_change, state=body.state, reason=body.reason)
    return vm_table.put(state, replace(vm, live_change=change)), vm.uuid
