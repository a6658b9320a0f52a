"""Updates the gauges for the cluster state and this host when metrics are scraped."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from contextlib import suppress

from msgspec import UNSET

from blixard.config.time_zones import zone_or_utc
from blixard.consensus.raft.membership import Standing
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationRecord, OperationState
from blixard.model.schedule import ScheduledVm
from blixard.observability.metrics import Metrics
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.scheduler.backup import due as backup_turns
from blixard.services.base.ports import Certificates
from blixard.services.cluster.certificates import described
from blixard.services.views.replication import age_seconds, is_late
from blixard.state.cluster import ClusterState
from blixard.state.replication import split_brains
from blixard.state.replication.old_disks import counted
from blixard.state.vm.disk_damage import known_damage

_DISK_SECONDS = 3.0


def update_gauges(metrics: Metrics, state: ClusterState, *, applied_index: int, here: str) -> None:
    """Update the gauges of the cluster state. :param here: the name of this node."""
    metrics.applied_index.set(applied_index)
    metrics.set_vms(Counter(vm.state.value for vm in state.vms.values()))
    metrics.node.set_vms(Counter(vm.state.value for vm in state.vms_on(here)))
    contents = {image.sha256: image.size_bytes for image in state.images.values()}
    metrics.cluster.set_images(len(state.images), sum(contents.values()))
    metrics.cluster.set_operations(
        Counter((operation.kind, operation.state) for operation in state.operations.values())
    )
    old_disks = counted(state)
    metrics.cluster.old_disks.set(len(old_disks))
    metrics.cluster.old_disk_bytes.set(sum(disk.size_bytes for disk in old_disks))
    metrics.cluster.split_brains.set(len(split_brains.unresolved(state)))
    damaged = {image.sha256 for image in state.images.values() if here in image.damaged_on}
    metrics.images_damaged.set(len(damaged))
    overdue = (op for op in state.operations.values() if op.overdue and not op.ended)
    metrics.migrations.overdue.set(sum(1 for _ in overdue))
    metrics.migrations.over(
        operation
        for operation in state.operations.values()
        if operation.ended and operation.plan is UNSET and here == _has_it(operation)
    )


def update_standbys(metrics: Metrics, state: ClusterState, here: str, now_ms: int) -> None:
    """Update the replication gauges. Every node reports all VMs, as a VM's node may be down."""
    protected = [vm for vm in state.vms.values() if vm.spec.protect.copies]
    metrics.standbys.set_vms(
        [is_late(vm, state, now_ms) for vm in protected],
        [age_seconds(vm, state, now_ms) for vm in protected],
    )
    vms = state.vms.values()
    metrics.standbys.damaged.labels("disk").set(sum(bool(known_damage(vm)) for vm in vms))
    metrics.standbys.damaged.labels("replica").set(
        sum(any(replica.is_damaged for replica in vm.kept_standbys) for vm in protected)
    )
    held = (state.vms[uuid].standby_on(here) for uuid in state.holdings.get(here, ()))
    metrics.standbys.held_bytes.set(
        sum(replica.size_bytes for replica in held if replica and replica.is_whole)
    )


def update_standing(
    metrics: Metrics, state: ClusterState, standing: Standing, clocks: Clocks
) -> None:
    """Update the leadership and clock offset gauges from this node's view."""
    metrics.node.leads.set(standing.leads)
    metrics.node.has_leader.set(bool(standing.leader))
    metrics.node.clock_offset.clear()
    for member in state.members.values():
        if (ahead_ms := clocks.ahead_ms(member.id)) is not None:
            metrics.node.clock_offset.labels(member.name).set(ahead_ms / 1000)


async def update_host(metrics: Metrics, store: ImageStore, certificates: Certificates) -> None:
    """Update certificate expiry and image store usage. A failing disk affects no other gauge."""
    with suppress(BlixardError):  # a node without listeners has no certificate
        held = described(certificates.held)
        for name, certificate in (("node", held.certificate), ("ca", held.ca)):
            metrics.node.certificate_end.labels(name).set(certificate.not_after_ms / 1000)
    used = free = math.nan
    with suppress(BlixardError, TimeoutError):
        async with asyncio.timeout(_DISK_SECONDS):
            used, free = await store.room()
    metrics.node.store_used.set(used)
    metrics.node.store_free.set(free)


async def update_schedules(metrics: Metrics, state: ClusterState, now_ms: int) -> None:
    """Update the gauges of the backup schedules."""

    def count() -> dict[str, list[ScheduledVm]]:
        return {
            name: list(
                backup_turns.standing(state, schedule, now_ms, zone_or_utc(schedule.spec.time_zone))
            )
            for name, schedule in state.schedules.items()
        }

    # Count in a thread, because each schedule may scan all VMs.
    metrics.schedules.set(await asyncio.to_thread(count) if state.schedules else {}, now_ms)


def _has_it(operation: OperationRecord) -> str:
    """Return the node that has the VM after a finished operation."""
    return operation.target if operation.state is OperationState.COMPLETED else operation.source
