"""Enforces a tenant's limits for image files, the saved memory of snapshots, and host devices."""

from __future__ import annotations

from blixard.model.errors import Code
from blixard.model.governing import ExtraAmounts
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import UndeleteVm
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import Power, SnapshotState
from blixard.model.volume import MIB
from blixard.state.access.quotas import extra_limits
from blixard.state.backup.live_copies import replaced_record
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.vm.clones import OFF_STATES

_REQUEST_FIELDS = {"image_mib": "name", "saved_memory_mib": "name", "devices": "spec.devices"}


def usage(state: ClusterState, tenant: str) -> ExtraAmounts:
    """Return a tenant's usage. Images with the same content share a file, and count once."""
    files = {i.sha256: i.size_bytes for i in state.images.values() if i.owner == tenant}
    vms = [vm for vm in state.vms.values() if vm.owner == tenant]
    retained = [vm for vm in state.retained_vms() if vm.owner == tenant]
    return ExtraAmounts(
        image_mib=sum(-(-size // MIB) for size in files.values()),
        saved_memory_mib=sum(
            _saved_mib(vm, snapshot) for vm in vms + retained for snapshot in vm.kept_snapshots
        ),
        devices=sum(map(_device_count, vms)),
    )


def check(before: ClusterState, after: ClusterState, body: c.Body) -> None:
    """Check a command's effect. Reports, failovers and starts are never refused.

    :raises Refused: RESOURCE_EXHAUSTED if the command takes the tenant above a limit.
    """
    tenant = _charged_tenant(before, after, body) if after.quotas else ""
    if not tenant or (limits := extra_limits(after, tenant)) == ExtraAmounts():
        return
    amounts = limits, usage(before, tenant), usage(after, tenant)
    for name, field in _REQUEST_FIELDS.items():
        limit, used, wanted = (getattr(each, name) for each in amounts)
        if limit and wanted > max(used, limit):
            raise Refused(
                Code.RESOURCE_EXHAUSTED,
                f"quota {name} of tenant {tenant} is {limit}: {used} used, {wanted - used} more "
                "requested",
                field="new_tenant" if isinstance(body, c.ChangeVm) and body.tenant else field,
            )


def _charged_tenant(before: ClusterState, after: ClusterState, body: c.Body) -> str:
    match body:
        case c.CreateVm() if body.vm.spec.devices:
            return body.vm.owner
        case c.ImportVm():
            return body.vm.owner
        case c.ChangeVm() if body.tenant or body.spec.devices != before.vms[body.uuid].spec.devices:
            return after.vms[body.uuid].owner
        case c.CreateVmSnapshot() | UndeleteVm():
            return after.vms[body.uuid].owner
        case c.PutImage():
            return after.images[body.image.key].owner
        case _:
            return ""


def _saved_mib(vm: VmRecord, snapshot: SnapshotRecord) -> int:
    """A requested snapshot counts unless it is certain to find the guest off."""
    has_memory = snapshot.memory
    if snapshot.state is SnapshotState.CREATING:
        is_off = vm.state in OFF_STATES if vm.settled else vm.power is Power.STOPPED
        stays_off = is_off and snapshot.after == vm.power_generation
        has_memory = not (stays_off or vm.snapshot_scope(snapshot.name).disk_only)
    return (snapshot.memory_mib or taken(vm).memory_mib) if has_memory else 0


def _device_count(vm: VmRecord) -> int:
    """A running guest can still hold a device that was removed from its spec."""
    earlier = replaced_record(vm) or vm
    return max(len(vm.spec.devices), len(vm.devices or ()), len(earlier.spec.devices))
