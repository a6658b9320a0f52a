"""Finds the problems of storage pools, images and old disks. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from msgspec import UNSET

from blixard.model.ha import HaMode
from blixard.model.pool import PoolFencing, PoolRecord
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.requests import DiskSpace, DiskSpaceKind, ListDiskSpaceRequest
from blixard.model.syntax.sizes import format_bytes
from blixard.model.tenant import SHARED
from blixard.model.unused_data import HAS_DRIVE_OF, former_disks
from blixard.model.vm_recovery import OldDiskCause, OldDiskRecord
from blixard.model.volume import MIB
from blixard.services.problems.facts import ASK_ADMINISTRATOR, Facts
from blixard.services.problems.text import join_names, join_reasons
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.pools import disks, power_fencing, space_users
from blixard.state.replication.last_copies import disks_at_risk_reason, is_needed
from blixard.state.replication.old_disk_contents import ROOT, disk_pools
from blixard.state.replication.old_disks import disks_using_space
from blixard.state.replication.split_brains import TWO_WRITERS
from blixard.state.vm import empty_pools, volume_moves

FREE_SPACE_MIN = 0.1
LARGEST_SHOWN = 3
_SPACE_USER_NAMES = {
    DiskSpaceKind.ROOT_DISK: "the root disk of VM {0.vm}",
    DiskSpaceKind.VOLUME: "volume {0.name}",
    DiskSpaceKind.REPLICA: "the replica of VM {0.vm}",
}
"""Snapshots are omitted, because the space of their disks includes them."""


def describe_low_space(size_mib: int, free_mib: int) -> str:
    """Describe the free space of a file system that is nearly full; otherwise return ''."""
    if free_mib >= size_mib * FREE_SPACE_MIN:
        return ""
    return f"{format_bytes(free_mib * MIB)} of {format_bytes(size_mib * MIB)} free"


def users_of_low_space(state: ClusterState) -> list[space_users.SpaceUser]:
    """Return the disks and replicas whose storage is nearly full. Usually visits no VM."""
    low_pools = {
        (name, node)
        for name, pool in state.pools.items()
        for node, report in pool.reports.items()
        if describe_low_space(report.size_mib, report.free_mib)
    }
    low_data, low_replicas = set(), set()
    for node, room in state.rooms.items():
        if describe_low_space(room.disk_mib, room.free_mib):
            low_data.add(node)
        if describe_low_space(*(room.replica_disk or (room.disk_mib, room.free_mib))):
            low_replicas.add(node)
    if not (low_pools or low_data or low_replicas):
        return []

    def is_low(entry: DiskSpace) -> bool:
        if entry.pool:
            return (entry.pool, entry.node) in low_pools
        return entry.node in (low_replicas if entry.kind is DiskSpaceKind.REPLICA else low_data)

    users = space_users.select(state, ListDiskSpaceRequest(kinds=tuple(_SPACE_USER_NAMES)))
    return [user for user in users if is_low(user.entry)]


def describe_largest(facts: Facts, *, node: str = "", pool: str = "") -> str:
    """Return the end of a problem's detail that names the largest data, or ''.

    Give either a pool, or a node for the data outside its pools.
    """
    sizes = [
        (_SPACE_USER_NAMES[entry.kind].format(entry), entry.used_bytes)
        for entry in facts.disk_space
        if entry.pool == pool and node in {"", entry.node}
    ]
    room = facts.state.rooms.get(node)
    # If only the replica directory is full, images and old disks are on another file system.
    if pool or (room and describe_low_space(room.disk_mib, room.free_mib)):
        sizes += (*_image_sizes(facts, node), *_old_disk_sizes(facts, node, pool))
    sizes.sort(key=lambda named: (-named[1], named[0]))
    largest = [f"{name} ({format_bytes(size)})" for name, size in sizes[:LARGEST_SHOWN] if size]
    return f"; largest: {', '.join(largest)}" if largest else ""


def _image_sizes(facts: Facts, node: str) -> Iterator[tuple[str, int]]:
    if "image" in facts.hidden_types:
        return
    held = sorted(key for key, image in facts.state.images.items() if node in image.holders)
    # Images with the same content share one file.
    files = {facts.state.images[key].sha256: key for key in held}
    yield from ((f"image {key}", facts.state.images[key].size_bytes) for key in files.values())


def _old_disk_sizes(facts: Facts, node: str, pool: str) -> Iterator[tuple[str, int]]:
    if "old-disk" in facts.hidden_types:
        return
    for disk in disks_using_space(facts.state):
        # The record has only the total size, so an old disk in several pools counts for none.
        if node not in {"", disk.node} or set(disk_pools(facts.state, disk).values()) != {pool}:
            continue
        report = facts.state.pools[pool].reports.get(disk.node) if pool else None
        if not pool or (report and describe_low_space(report.size_mib, report.free_mib)):
            yield f"old disk {disk.id} of VM {disk.name}", disk.size_bytes


def pools(facts: Facts) -> Iterator[Problem]:
    """Report the problems of the pools that the caller may use."""
    state = facts.state
    if not state.pools:
        return
    in_use = {(vm.location.pool, vm.node) for vm in state.visible_vms()}
    in_use.update((volume.location.pool, volume.node) for volume in state.volumes.values())
    ha_vms = (vm for vm in state.visible_vms() if vm.spec.ha is HaMode.RESTART)
    ha_pools = {disk.location.pool for vm in ha_vms for disk in disks.disks_of(state, vm)}
    for pool in state.pools.values():
        if facts.tenants is None or any(map(pool.spec.admits, facts.tenants)):
            # The last report of an unreachable node says nothing about the pool's current state.
            nodes = [node for node in pool.reports if not unreachable_since(state, node)]
            empty_nodes = empty_pools.empty_nodes(state, pool)
            others = [node for node in nodes if node not in empty_nodes]
            former = [node for node in empty_nodes if former_disks(disks.problem_on(pool, node))]
            yield from _empty(facts, pool, empty_nodes, former, in_use)
            yield from _unavailable(facts, pool, others, in_use)
            yield from _unsafe(facts, pool, nodes, has_ha_vms=pool.spec.name in ha_pools)
            yield from _degraded(facts, pool, nodes)
            yield from _low_space(facts, pool, nodes)


def _empty(
    facts: Facts,
    pool: PoolRecord,
    nodes: list[str],
    former: list[str],
    in_use: set[tuple[str, str]],
) -> Iterator[Problem]:
    """Report the storage that needs an acceptance. The nodes in `former` have found disks there."""
    if not nodes:
        return
    name, storage = pool.spec.name, "export" if pool.spec.shared else "drive"
    commands = dict.fromkeys(f"'{empty_pools.accept_command(pool, node)}'" for node in nodes)
    has_disks = any((name, node) in in_use for node in nodes)
    drives = (
        f"on {node}, {problem.partition('. ')[0]}, whose disks are listed as unused once accepted"
        for node in nodes
        if HAS_DRIVE_OF in (problem := disks.problem_on(pool, node))
    )
    contents = [
        f"on {node}, the former {storage} has {former_disks(disks.problem_on(pool, node))}"
        for node in former
    ]
    summary = f"pool {name} is empty on {join_names(nodes)}"
    details = [f"{pool.spec.path} does not contain the pool's files", *drives, *contents]
    remedy = (
        f"if the pool's file system still exists, mount it. If the {storage} was replaced, run "
        f"{' and '.join(commands)}, which records the disks that were there as lost"
    )
    if former == nodes:
        summary, details = f"pool {name} has a former {storage} on {join_names(nodes)}", contents
        remedy = (
            f"to use that {storage} again, run {' and '.join(commands)}, which records only the "
            f"disks that it lacks as lost. Otherwise mount the {storage} that was accepted last"
        )
    yield Problem(
        kind=ProblemKind.POOL_EMPTY,
        subject=f"pool/{name}",
        severity=Severity.CRITICAL if has_disks else Severity.WARNING,
        summary=summary,
        detail="; ".join(details),
        remedy=facts.privileged(remedy),
        node=nodes[0] if len(nodes) == 1 and not pool.spec.shared else "",
        tenant=pool.spec.tenant,
    )


def _unavailable(
    facts: Facts, pool: PoolRecord, nodes: list[str], in_use: set[tuple[str, str]]
) -> Iterator[Problem]:
    name = pool.spec.name
    reasons = {node: reason for node in nodes if (reason := disks.problem_on(pool, node))}
    if not reasons:
        return
    has_disks = any((name, node) in in_use for node in reasons)
    repair = "mount or repair the pool's file system there"
    if not pool.spec.capabilities.files:
        repair = "repair Ceph or the network to Ceph"
    yield Problem(
        kind=ProblemKind.POOL_UNAVAILABLE,
        subject=f"pool/{name}",
        severity=Severity.CRITICAL if has_disks else Severity.WARNING,
        summary=f"pool {name} is unavailable on {join_names(reasons)}",
        detail=join_reasons(reasons),
        remedy=facts.privileged(f"{repair}, then check 'blixard pool show {name}'"),
        tenant=pool.spec.tenant,
    )


def _unsafe(
    facts: Facts, pool: PoolRecord, nodes: list[str], *, has_ha_vms: bool
) -> Iterator[Problem]:
    causes, remedies = {}, set()
    for node in nodes:
        verdict = power_fencing.verdict(facts.state, pool, node)
        if verdict.fencing is PoolFencing.UNSAFE:
            causes[node], _, remedy = verdict.reason.partition(": ")
            remedies.add(remedy)
    if causes:
        yield Problem(
            kind=ProblemKind.POOL_UNSAFE_FOR_HA,
            subject=f"pool/{pool.spec.name}",
            severity=Severity.WARNING if has_ha_vms else Severity.INFO,
            summary=f"pool {pool.spec.name} is unsafe for automatic failover",
            detail=join_reasons(causes),
            remedy=facts.privileged("; ".join(sorted(remedies))),
            tenant=pool.spec.tenant,
        )


def _degraded(facts: Facts, pool: PoolRecord, nodes: list[str]) -> Iterator[Problem]:
    if warnings := {node: text for node in nodes if (text := pool.reports[node].warning)}:
        yield Problem(
            kind=ProblemKind.POOL_DEGRADED,
            subject=f"pool/{pool.spec.name}",
            severity=Severity.CRITICAL,
            summary=f"guests may stall in pool {pool.spec.name}",
            detail=join_reasons(warnings),
            remedy=facts.privileged("run 'ceph health detail', and repair Ceph"),
            tenant=pool.spec.tenant,
        )


def _low_space(facts: Facts, pool: PoolRecord, nodes: list[str]) -> Iterator[Problem]:
    storage = "the file system" if pool.spec.capabilities.files else "the Ceph pool"
    if low := {
        node: free
        for node in nodes
        if (free := describe_low_space(pool.reports[node].size_mib, pool.reports[node].free_mib))
    }:
        yield Problem(
            kind=ProblemKind.POOL_SPACE_LOW,
            subject=f"pool/{pool.spec.name}",
            severity=Severity.WARNING,
            summary=f"pool {pool.spec.name} is nearly full",
            detail=join_reasons(low) + describe_largest(facts, pool=pool.spec.name),
            remedy=facts.privileged(
                f"enlarge {storage}, move disks to another pool, or look for data that you no "
                f"longer need in 'blixard unused list --pool {pool.spec.name}'"
            ),
            tenant=pool.spec.tenant,
        )


def damaged_images(facts: Facts) -> Iterator[Problem]:
    """Report the images of which a node has a damaged replica."""
    intact = {image.sha256 for image in facts.state.images.values() if image.sources}
    for image in facts.state.images.values():
        if image.damaged_on:
            is_repairable, nodes = image.sha256 in intact, join_names(image.damaged_on)
            yield Problem(
                kind=ProblemKind.IMAGE_DAMAGED,
                subject=f"image/{image.key}",
                severity=Severity.WARNING if is_repairable else Severity.CRITICAL,
                summary=f"image {image.key} is damaged on {nodes}",
                remedy=facts.privileged(
                    f"check the disks of {nodes}. The image is repaired from another node"
                    if is_repairable
                    else "import the same file again, under the same name and version"
                ),
                tenant=image.owner,
            )


def taken_catalog_names(facts: Facts) -> Iterator[Problem]:
    """Report the tenants' images that keep the catalogue from using one of its names."""
    for key in sorted(facts.catalog):
        image = facts.state.images.get(key)
        if image is not None and image.owner != SHARED:
            yield Problem(
                kind=ProblemKind.CATALOG_NAME_TAKEN,
                subject=f"image/{key}",
                severity=Severity.INFO,
                summary=f"image {key} of tenant {image.owner} has a name of the image catalogue",
                detail="other tenants cannot get the vendor's file under this name",
                remedy=facts.privileged(
                    "if this is the vendor's file, import it again for the tenant shared. "
                    "Otherwise import it under another name, and delete this image when no VM "
                    "uses it"
                ),
                tenant=image.owner,
            )


def old_disks(facts: Facts) -> Iterator[Problem]:
    """Report the old disks, once their nodes have found them."""
    for disk in disks_using_space(facts.state):
        if disk.split_brain_at_ms is not UNSET:
            kind, severity = ProblemKind.SPLIT_BRAIN, Severity.CRITICAL
            summary = f"split brain: VM {disk.name} kept running on {disk.node} after its failover"
            detail = f"old disk {disk.id} has writes that the VM lacks"
            detail = TWO_WRITERS if disk.has_no_files else detail
        elif disk.origin and disk.origin.is_diverged:
            kind, severity = ProblemKind.SPLIT_BRAIN, Severity.CRITICAL
            summary = f"two copies of VM {disk.name} have diverged in a recovery"
            detail = f"old disk {disk.id} on {disk.node} may have writes that the VM lacks"
        elif not (disk.awaited or disk.deleting):
            kind, severity = ProblemKind.OLD_DISK, Severity.INFO
            summary = f"a {disk.cause} left an old disk of VM {disk.name} on {disk.node}"
            if disk.cause is OldDiskCause.REPLICA:
                summary = f"an old disk on {disk.node} has writes that VM {disk.name} lacks"
            detail = f"the files use {format_bytes(disk.size_bytes)}"
            if at_ms := disk.expires_at_ms:
                detail += f" until {datetime.fromtimestamp(at_ms / 1000, UTC):%Y-%m-%d %H:%M} UTC"
        else:
            continue
        yield Problem(
            kind=kind,
            subject=f"old-disk/{disk.id}",
            severity=severity,
            summary=summary,
            detail=detail,
            # A former tenant's view lacks the volumes that the remedy depends on.
            remedy=_old_disk_remedy(facts.state, disk)
            if facts.tenants is None
            else ASK_ADMINISTRATOR,
            node=disk.node,
            tenant=disk.owner,
        )


def _old_disk_remedy(state: ClusterState, disk: OldDiskRecord) -> str:
    """Advise no deletion while the VM may need the disk. The VM's own problem names a return."""
    if disk.awaited:
        return f"wait until node {disk.node} has ended the guest and listed the old disk's files"
    if disk.has_no_files:
        return (
            "check the guest's file systems, and restore a backup if they are damaged. Then clear "
            f"this report with 'blixard vm old-disk delete {disk.id}'"
        )
    vm = state.vms.get(disk.vm)
    if is_needed(state, disk) or (vm and disks_at_risk_reason(state, vm)):
        return "keep the old disk until the VM's current disks are known to be intact"
    is_whole = ROOT in disk_pools(state, disk) and not disk.is_damaged
    # Giving a former tenant's data to the VM's tenant is a choice that no remedy should make.
    can_return = is_whole and vm is not None and vm.owner == disk.owner
    if disk.cause is not OldDiskCause.FAILOVER:
        undo = f". To return to the disk instead, recover the VM with --old-disk {disk.id}"
        return (
            f"if the VM will not return to this disk, run 'blixard vm old-disk delete {disk.id}'"
            + (undo if can_return else "")
        )
    remedy = (
        "save the data that you need from the files in 'blixard vm old-disk list', then run "
        f"'blixard vm old-disk delete {disk.id}'"
    )
    if can_return:
        # The VM may have failed over again since it left this disk.
        left_at = datetime.fromtimestamp(disk.at_ms / 1000, UTC)
        remedy += (
            f". To undo the failover of {left_at:%Y-%m-%d %H:%M:%S} UTC and all later writes "
            f"instead, recover the VM with --old-disk {disk.id}"
        )
    return remedy


def failed_volume_moves(facts: Facts) -> Iterator[Problem]:
    """Report the detached volumes that have failed to move to another node or pool."""
    for name, volume in facts.state.volumes.items():
        if volume.deleting or name in facts.state.vms_by_volume:
            continue
        if (move := volume_moves.pending_move(facts.state, volume)) and move.error:
            detail = volume_moves.describe(volume)
            remedy = f"remove the cause, or cancel the move by moving the volume to {volume.node}"
        elif disks.move_error(disk := disks.volume_disk(volume)):
            detail = disks.describe_move(disk)
            remedy = "remove the cause and repeat the change, or restore the previous pool"
        else:
            continue
        yield Problem(
            kind=ProblemKind.VOLUME_MOVE_FAILED,
            subject=f"volume/{name}",
            severity=Severity.WARNING,
            summary=f"volume {name} has failed to move",
            detail=detail,
            remedy=remedy,
            node=volume.node,
            tenant=volume.owner,
        )
