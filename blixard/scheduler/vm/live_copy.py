"""Plans the cancellation of a live copy. Pure.

A replaced VM has given up its addresses, ports, devices and other volumes, like a deleted VM. The
cancellation may be the only way back to the VM's data, so no other VM may be able to prevent it.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.live_copy import CancelLiveCopy, LiveCopy, ReturningSettings
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.vm.undelete import missing_networks, plan_undelete
from blixard.state.backup.live_copies import without_copy
from blixard.state.cluster import ClusterState
from blixard.state.indexes import macs
from blixard.state.network import security_groups
from blixard.state.network import usage as networks
from blixard.state.outcome import Refused
from blixard.state.vm import addresses, forwards


def plan_cancellation(
    state: ClusterState, vm: VmRecord, copy: LiveCopy
) -> tuple[CancelLiveCopy, tuple[str, ...]]:
    """Return the command, and a warning for everything that a replaced VM does not get back."""
    body = CancelLiveCopy(vm.uuid, copy.id)
    if copy.replaced is None:
        return body, ()
    state, earlier = without_copy(state, vm, copy.replaced)
    settings, warnings = _plan_settings(state, replace(earlier, name=vm.name))
    return replace(body, settings=settings), warnings


def _plan_settings(state: ClusterState, vm: VmRecord) -> tuple[ReturningSettings, tuple[str, ...]]:
    volumes = filter(None, (state.volumes.get(disk.volume) for disk in vm.spec.disks))
    deleted = DeletedVmRecord(vm=vm, volumes={volume.name: volume.uuid for volume in volumes})
    plan, warnings = plan_undelete(state, deleted, new_name="", without_nics=True)
    if _can_keep_interfaces(state, vm):
        plan = replace(plan, nics=vm.spec.nics, network_config=vm.spec.network_config)
    else:
        try:
            plan, warnings = plan_undelete(state, deleted, new_name="", without_nics=False)
        except BlixardError as error:
            is_missing = error.field == "without_nics"
            causes = missing_networks(state, vm) if is_missing else [error.message]
            warnings += (*causes, "the VM returns without network interfaces")
    return ReturningSettings(
        plan.nics, plan.network_config, plan.security_groups, plan.disks
    ), warnings


def _can_keep_interfaces(state: ClusterState, vm: VmRecord) -> bool:
    """Apply only the rule's checks. The planner also objects to a network that is briefly down."""
    try:
        macs.check_unique(state.macs, vm.uuid, (), vm.spec.nics)
        forwards.check(state, (), vm.spec.nics)
        if state.last_network_number:
            networks.check(state, vm, None)
        addresses.check(state, vm, ())
        security_groups.check_vm(state, vm, None)
    except Refused:
        return False
    # The rule sees the security groups of all tenants, but `state` may not.
    return not any(security_groups.is_ambiguous_mac(state, vm, nic.mac) for nic in vm.spec.nics)
