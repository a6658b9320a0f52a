"""Builds the summaries of VMs and of the cluster that the Watch RPC sends. Does no I/O."""

from __future__ import annotations

from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.ha import HaMode
from blixard.model.placement import PlacementSpec
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import Protection
from blixard.services.views import records
from blixard.services.views.ha import cluster_blocker
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import describe_move, disks_of
from blixard.state.replication import split_brains
from blixard.state.replication.old_disks import disks_using_space
from blixard.state.vm.crashes import pending_crash

_UNCONSTRAINED = PlacementSpec()


def vm_summary(record: VmRecord, state: ClusterState) -> r.VmSummary:
    """Return the summary of a VM.

    The summary contains no elapsed times, because they would change every second.
    """
    spec, status = record.spec, records.status(record, state)
    return r.VmSummary(
        uuid=record.uuid,
        name=record.name,
        tenant=record.owner,
        description=spec.description,
        labels=spec.labels,
        node=record.node,
        state=status.state,
        power=record.power,
        message=status.message,
        since_ms=status.since_ms,
        created_at_ms=record.created_at_ms,
        revision=record.revision,
        vcpus=spec.vcpus,
        memory_mib=spec.memory_mib,
        disk_mib=spec.disk_mib,
        image=record.image,
        addresses=status.addresses,
        reboot_required=status.reboot_required,
        disk_damage=status.disk_damage,
        backup=status.backup,
        on_shared_pool=record.location.is_shared,
        operation=record.moving or "",
        replication=_replication_summary(record, status.protection),
        ha=None if status.ha is None else r.HaSummary(status.ha.state, status.ha.message),
        uses=_used_resources(record),
    )


def _used_resources(record: VmRecord) -> tuple[str, ...]:
    spec = record.spec
    used = {
        *(f"network/{nic.network}" for nic in spec.nics),
        *(f"security_group/{name}" for name in spec.security_groups),
        *(f"device_class/{name}" for name in spec.devices),
        *(f"image/{key}" for key, _ in record.images if key != record.image),
    }
    return tuple(sorted(used))


def is_volatile(record: VmRecord, state: ClusterState) -> bool:
    """Return whether a VM's summary can change with time, or with any part of the state.

    If the result is False, the summary depends only on the VM's record and on the records that
    `indirectly_changed_vms` compares. Update one of the two functions when `records.status` gets a
    new input.
    """
    spec = record.spec
    return bool(
        spec.protect.copies
        or record.standbys
        or spec.ha is not HaMode.NONE
        or spec.placement != _UNCONSTRAINED
        or record.moving is not UNSET
        or pending_crash(record)
        or (record.recovery and record.recovery.detached_volumes)
        or (state.pools and any(map(describe_move, disks_of(state, record))))
    )


def cluster_summary(state: ClusterState, leader: str) -> r.ClusterSummary:
    """Return the summary of the cluster."""
    return r.ClusterSummary(
        cluster_id=state.cluster_id,
        leader=leader,
        ha_armed=not state.ha_disarmed,
        ha_message=cluster_blocker(state),
        old_disks=len(disks_using_space(state)),
        split_brains=len(split_brains.unresolved(state)),
    )


def _replication_summary(
    record: VmRecord, replication: Protection | None
) -> r.ReplicationSummary | None:
    if replication is None:
        return None
    return r.ReplicationSummary(
        wanted=record.spec.protect.copies,
        complete=sum(replica.is_whole for replica in record.kept_standbys),
        late=replication.late,
        taken_at_ms=replication.taken_at_ms,
        message=replication.message,
    )
