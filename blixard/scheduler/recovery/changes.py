"""Puts a verdict of the catch-up into words. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from operator import attrgetter

from blixard.model.replicated.catch_up import CatchUp, Verdict
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.content import volumes_of

_PARTS: Mapping[str, Callable[[VmRecord], object]] = {
    "name": attrgetter("name"),
    "tenant": attrgetter("owner"),
    "settings": attrgetter("spec", "user_data_fingerprint", "platform", "home"),
    "root disk": attrgetter("location.pool", "disk_bytes", "image_sha256"),
    "snapshots": attrgetter("kept_snapshots"),
    "power state": attrgetter("power"),
}


def describe(state: ClusterState, command: CatchUp) -> str:
    """Return what a command changes. The text is never empty for an adopted VM."""
    described, node = command.description, command.description.node
    vm = described.deleted.vm if described.deleted else described.vm
    if command.verdict is Verdict.ACKNOWLEDGE:
        return ""
    if vm and command.verdict is not Verdict.ADOPT:
        return f"the {command.verdict} disks of VM {vm.name} on {node} are kept as an old disk"
    if vm:
        return _describe_vm(state, command, vm)
    if old_disk := described.old_disk:
        return f"old disk {old_disk.id} of VM {old_disk.name} is on {node}" * (not old_disk.awaited)
    if described.shared:
        return (
            "pools, networks, images, security groups, policies and quotas are brought up to date"
        )
    (volume,) = described.volumes
    return f"volume {volume.name} on {volume.node} has its newer record"


def _describe_vm(state: ClusterState, command: CatchUp, vm: VmRecord) -> str:
    if command.description.deleted:
        return f"VM {vm.name} was deleted, and its disks are retained on {vm.node}"
    if (current := state.vms.get(vm.uuid)) is None:
        how = "undeleted" if vm.uuid in state.deleted_vms else "created"
        return f"VM {vm.name} was {how}, and was found on {vm.node}"
    if current.node != vm.node:
        return f"VM {vm.name} has moved from {current.node} to {vm.node}"
    parts = [name for name, part in _PARTS.items() if part(current) != part(vm)]
    volumes = (volumes_of(state, current), command.description.volumes)
    if len({tuple(volume.uuid for volume in each) for each in volumes}) > 1:
        parts.append("volumes")
    if parts:
        return f"VM {vm.name} on {vm.node} has changed: {', '.join(parts)}"
    earlier = command.expect_origin.change if command.expect_origin else ""
    return earlier or f"VM {vm.name} on {vm.node} has a newer record with the same settings"
