"""Updates the gauges for the cluster state and this host when metrics are scraped."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from contextlib import suppress

from msgspec import UNSET

from blixard.aiokit.pacing import compute
from blixard.config.time_zones import zone_or_utc
from blixard.consensus.raft.membership import RaftStatus
from blixard.images.store import ImageStore
from blixard.model.balancing import LoadEvaluation
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationRecord, OperationState
from blixard.model.replicated.health import NodeHealth
from blixard.model.schedule import ScheduledVm
from blixard.observability.metrics import Metrics
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.scheduler.backup import due as due_backups
from blixard.services.base.ports import Certificates
from blixard.services.cluster.certificates import certificate_reply
from blixard.services.problems.credentials import monitored_tokens
from blixard.services.views.ha import host_losses
from blixard.services.views.replication import is_lagging, replication_lag_seconds
from blixard.state.backup.coverage import backup_coverage
from blixard.state.cluster import ClusterState
from blixard.state.devices import inventory
from blixard.state.migration import balancing
from blixard.state.replication import split_brains
from blixard.state.replication.old_disks import disks_using_space
from blixard.state.vm.disk_damage import known_damage

_DISK_TIMEOUT_SECONDS = 3.0


def update_state_gauges(
    metrics: Metrics, state: ClusterState, *, applied_index: int, local_node: str
) -> None:
    """Update the gauges of the cluster state.

    :param local_node: the name of this node.
    """
    metrics.applied_index.set(applied_index)
    metrics.set_vms(Counter(vm.state.value for vm in state.vms.values()))
    local_vms = state.vms_on(local_node)
    metrics.node.set_vms(Counter(vm.state.value for vm in local_vms))
    copies = [vm.live_copy.status for vm in local_vms if vm.live_copy and not vm.deleting]
    metrics.node.live_copies.set(len(copies))
    metrics.node.stalled_live_copies.set(sum(bool(copy.error) for copy in copies))
    metrics.node.live_copy_remaining.set(
        sum(max(0, copy.total_bytes - copy.done_bytes) for copy in copies)
    )
    metrics.node.streaming_vms.set(sum(vm.report.streaming is True for vm in local_vms))
    _update_device_gauges(metrics, state, local_node)
    contents = {image.sha256: image.size_bytes for image in state.images.values()}
    metrics.cluster.set_images(len(state.images), sum(contents.values()))
    metrics.cluster.set_operations(
        Counter((operation.kind, operation.state) for operation in state.operations.values())
        + Counter(
            (operation.kind, operation.state) for operation in state.backup_operations.values()
        )
    )
    drilled = (vm for vm in local_vms if vm.uuid in state.drills)
    metrics.drills.set((vm, state.drills[vm.uuid].results[-1]) for vm in drilled)
    old_disks = disks_using_space(state)
    metrics.cluster.old_disks.set(len(old_disks))
    metrics.cluster.old_disk_bytes.set(sum(disk.size_bytes for disk in old_disks))
    metrics.cluster.maintenance_locked.set(state.maintenance_lock is not None)
    metrics.cluster.restore_paused.set(state.restore_pause is not None)
    metrics.cluster.deleted_vms.set(len(state.deleted_vms))
    metrics.cluster.deleted_vm_bytes.set(sum(vm.size_bytes for vm in state.deleted_vms.values()))
    metrics.cluster.split_brains.set(len(split_brains.unresolved(state)))
    damaged = {image.sha256 for image in state.images.values() if local_node in image.damaged_on}
    metrics.images_damaged.set(len(damaged))
    overdue = (op for op in state.operations.values() if op.overdue and not op.ended)
    metrics.migrations.overdue.set(sum(1 for _ in overdue))
    metrics.migrations.count_finished(
        operation
        for operation in state.operations.values()
        if operation.ended and operation.plan is UNSET and local_node == _final_node(operation)
    )


def _update_device_gauges(metrics: Metrics, state: ClusterState, node: str) -> None:
    metrics.node.devices.clear()
    for name, record in state.device_classes.items():
        total, free = inventory.count_groups(state, node, record.spec)
        metrics.node.devices.labels(name, "free").set(free)
        metrics.node.devices.labels(name, "assigned").set(total - free)


def update_replication_gauges(
    metrics: Metrics, state: ClusterState, local_node: str, now_ms: int
) -> None:
    """Update the gauges for the replication of VM disks.

    Every node reports all VMs, so that the lag stays visible when a VM's own node is down.
    """
    replicated_vms = [vm for vm in state.vms.values() if vm.spec.protect.copies]
    metrics.replication.set_vms(
        [is_lagging(vm, state, now_ms) for vm in replicated_vms],
        [replication_lag_seconds(vm, state, now_ms) for vm in replicated_vms],
    )
    vms = state.vms.values()
    metrics.replication.damaged.labels("disk").set(sum(bool(known_damage(vm)) for vm in vms))
    metrics.replication.damaged.labels("replica").set(
        sum(any(replica.is_damaged for replica in vm.kept_standbys) for vm in replicated_vms)
    )
    local_replicas = (
        state.vms[uuid].standby_on(local_node)
        for uuid in state.replicas_by_node.get(local_node, ())
    )
    metrics.replication.stored_bytes.set(
        sum(replica.size_bytes for replica in local_replicas if replica and replica.is_whole)
    )


async def update_ha_gauges(metrics: Metrics, state: ClusterState, now_ms: int) -> None:
    """Update the gauges of high availability. Every node reports the whole cluster."""
    metrics.ha.armed.set(not state.ha_disarmed)
    metrics.ha.expired_leases.set(sum(lease.has_expired for lease in state.leases.values()))
    # Use a thread, because `host_losses` simulates the failure of each host, which involves all
    # VMs.
    metrics.ha.set_losses(await compute(host_losses, state, now_ms))


def update_balancing_gauges(
    metrics: Metrics, state: ClusterState, clocks: Clocks, evaluation: LoadEvaluation | None
) -> None:
    """Update the gauges of load balancing. Only the leader has an evaluation."""
    last_hour = balancing.migrations_within(state, balancing.HOUR_MS, clocks.age_ms(state.age_ms))
    metrics.balancing.moves_last_hour.set(len(last_hour))
    metrics.balancing.set_evaluation(evaluation or LoadEvaluation())


def update_token_gauges(metrics: Metrics, state: ClusterState, now_ms: int) -> None:
    """Update the expiry of tokens. Their names are no labels, because few roles may list tokens."""
    metrics.token_expiry.clear()
    for token in monitored_tokens(state, now_ms):
        metrics.token_expiry.labels(token.id).set(token.expires_at_ms / 1000)


def update_health_gauges(metrics: Metrics, health: NodeHealth) -> None:
    """Update the gauges from this node's own check, which works without a quorum."""
    metrics.node.unhealthy.labels("hypervisor").set(bool(health.hypervisor))
    metrics.node.unhealthy.labels("data_disk").set(bool(health.data_disk))
    metrics.node.link_faults.clear()
    for link in health.link_faults or ():
        fault = "down" if link.is_down else "large_packets" if link.lost_bytes else "loss"
        metrics.node.link_faults.labels(link.peer, link.address, link.role, fault).set(1)


def update_leadership_gauges(
    metrics: Metrics, state: ClusterState, status: RaftStatus, clocks: Clocks
) -> None:
    """Update the leadership and clock offset gauges from this node's view."""
    metrics.node.is_leader.set(status.is_leader)
    metrics.node.has_leader.set(bool(status.leader))
    metrics.node.clock_offset.clear()
    for member in state.members.values():
        if (ahead_ms := clocks.ahead_ms(member.id)) is not None:
            metrics.node.clock_offset.labels(member.name).set(ahead_ms / 1000)


async def update_host_gauges(
    metrics: Metrics, store: ImageStore, certificates: Certificates
) -> None:
    """Update the gauges for certificate expiry and image store usage.

    If the disk fails or hangs, the usage gauges are set to NaN and no error is raised.
    """
    with suppress(BlixardError):  # a node without listeners has no certificate
        reply = certificate_reply(certificates.current)
        for name, certificate in (("node", reply.certificate), ("ca", reply.ca)):
            metrics.node.certificate_expiry.labels(name).set(certificate.not_after_ms / 1000)
    used = free = math.nan
    with suppress(BlixardError, TimeoutError):
        async with asyncio.timeout(_DISK_TIMEOUT_SECONDS):
            used, free = await store.usage()
    metrics.node.store_used.set(used)
    metrics.node.store_free.set(free)


async def update_schedule_gauges(metrics: Metrics, state: ClusterState, now_ms: int) -> None:
    """Update the gauges of the backup schedules."""

    def collect_statuses() -> dict[str, list[ScheduledVm]]:
        return {
            name: list(
                due_backups.schedule_statuses(
                    state, schedule, now_ms, zone_or_utc(schedule.spec.time_zone)
                )
            )
            for name, schedule in state.schedules.items()
        }

    def count_unscheduled() -> int:
        statuses = (backup_coverage(state, vm) for vm in state.vms.values())
        return sum(not status.scheduled for status in statuses if status)

    # Count in a thread, because each schedule may scan all VMs.
    metrics.schedules.unscheduled_vms.set(await compute(count_unscheduled))
    metrics.schedules.set(await compute(collect_statuses) if state.schedules else {}, now_ms)


def _final_node(operation: OperationRecord) -> str:
    """Return the node that has the VM after a finished operation."""
    return operation.target if operation.state is OperationState.COMPLETED else operation.source
