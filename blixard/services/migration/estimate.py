"""Checks that a migration is feasible, and estimates its size and duration from a measurement.

The measurement comes from the VM's node. It gives the VM's disk usage, and any reason why the VM
cannot migrate live.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.migration import MIXED_POOLS, UNRESPONSIVE_FIELD
from blixard.hypervisor.host.layout import is_shared
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import (
    DataPath,
    DataPathChoice,
    MigrationWay,
    OperationRecord,
    Progress,
    ReplicaUse,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.requests.operation import ReplicaMeasurement
from blixard.model.vm import Power, SnapshotState
from blixard.scheduler.migration import estimate as migration_estimate
from blixard.scheduler.migration import vhost
from blixard.scheduler.migration.data_path import tunnel_reason
from blixard.scheduler.placement.onto_replica import replica_blocker, uses_replica
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.state.cluster import ClusterState
from blixard.state.pools import disks as pools

MEASURE_TIMEOUT_SECONDS = 5.0
"""How long a node may take to measure a VM. After that, planning continues without the result."""
_BLOCK_BYTES = 512  # the unit of st_blocks, regardless of the file system's block size


async def measure_for_migration(
    node_ctx: NodeContext, migration: OperationRecord
) -> r.MeasureVmReply | None:
    """Measure the VM of a planned migration. Return None if its node does not respond.

    :raises BlixardError: FAILED_PRECONDITION if a live migration is planned but impossible, or if
        the guest's QEMU process hangs.
    """
    vm = node_ctx.state.vms[migration.vm]
    try:
        measurement = await _request_measurement(node_ctx, vm)
    except BlixardError as error:
        message = f"VM {vm.name} cannot migrate: {error.message}"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="vm_name") from error
    if measurement is None or migration.way is not MigrationWay.LIVE:
        return measurement
    incompatible = vhost.incompatible_nodes(node_ctx.state, measurement.vhost_features)
    if why := measurement.why_not_live or incompatible.get(migration.target):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} cannot be live-migrated, only migrated offline: {why}",
            field="offline",
            reason=Reason.OFFLINE_ONLY,
        )
    return measurement


async def measure_for_batch(node_ctx: NodeContext, vm: VmRecord) -> r.MeasureVmReply | None:
    """Measure a VM for a multi-VM plan. Return None if its node does not respond.

    A multi-VM plan, such as a drain, never falls back from live to offline migration. If the VM
    cannot migrate live, the result's `why_not_live` therefore also tells the operator how to
    migrate the VM by hand.
    """
    try:
        measurement = await _request_measurement(node_ctx, vm)
    except BlixardError as error:
        return r.MeasureVmReply(why_not_live=error.message)
    if measurement is None or not measurement.why_not_live:
        return measurement
    delete = "delete the VM's snapshots, or " if _snapshot_blocker(node_ctx.state, vm) else ""
    remedy = f"{delete}migrate the VM first with: blixard vm migrate {vm.name} --offline"
    return replace(measurement, why_not_live=f"{measurement.why_not_live} ({remedy})")


async def with_data_path(node_ctx: NodeContext, migration: OperationRecord) -> OperationRecord:
    """Return a planned migration with the data path that it would use now.

    The data path is either QEMU's native TLS connection or a tunnel through the two nodes' daemons.
    The data path stays unknown if the VM's node does not respond.
    """
    if not (reason := tunnel_reason(node_ctx.state, migration)):
        vm = node_ctx.state.vms.get(migration.vm)
        reply = None if vm is None else await _request_measurement(node_ctx, vm, migration)
        if reply is None:
            return migration
        if reply.data_path is not None:
            return replace(migration, data_path=reply.data_path)
        reason = reply.why_not_native
    path = DataPath.TUNNEL if reason else DataPath.NATIVE
    return replace(migration, data_path=DataPathChoice(path=path, reason=reason))


async def _request_measurement(
    node_ctx: NodeContext, vm: VmRecord, migration: OperationRecord | None = None
) -> r.MeasureVmReply | None:
    """Query the VM's node. With `migration`, the node also probes the data path to the target.

    :raises BlixardError: only if the guest's QEMU process hangs.
    """
    request = r.MeasureVmRequest(name=vm.name)
    if migration is not None:
        request = replace(
            request, probe_target=migration.target, probe_mib_per_second=migration.mib_per_second
        )
    try:
        async with asyncio.timeout(MEASURE_TIMEOUT_SECONDS):
            if vm.node == node_ctx.node:
                return await _measure_local_vm(node_ctx, vm, request)
            reply = await node_ctx.call_peer(vm.node, request)
            assert isinstance(reply, r.MeasureVmReply)
            return reply
    except BlixardError as error:
        if error.field == UNRESPONSIVE_FIELD:
            raise
        return None
    except TimeoutError:
        return None


def with_estimate(
    state: ClusterState, migration: OperationRecord, measurement: r.MeasureVmReply | None
) -> tuple[OperationRecord, int]:
    """Return the migration with estimates filled in, and its estimated duration in seconds.

    The estimates are the size and the transfer rate, or 0 where unknown. Notes are added about
    images that the target must fetch.

    :param measurement: the result of `measure_for_migration`.
    """
    progress, expected = Progress(), migration_estimate.MigrationEstimate()
    if measurement is not None:
        disk_bytes = measurement.bytes_to(migration.target)
        total = disk_bytes + migration_estimate.memory_bytes(state, migration)
        expected = migration_estimate.estimate_migration(state, migration, total)
        progress = Progress(bytes_total=total, bytes_per_second=expected.bytes_per_second)
    notes = (*migration.notes, *migration_estimate.image_fetch_notes(state, migration))
    return replace(migration, progress=progress, notes=notes), expected.seconds


def expected_replica_use(
    state: ClusterState, migration: OperationRecord, measurement: r.MeasureVmReply | None
) -> ReplicaUse | None:
    """Return whether a migration would reuse the target's replica of the VM's disks.

    Return None if the target has no replica.
    """
    vm = state.vms.get(migration.vm)
    if vm is None or vm.standby_on(migration.target) is None:
        return None
    if reason := replica_blocker(state, vm, migration.target):
        return ReplicaUse(reason=reason)
    measured = None if measurement is None else measurement.replica_use(migration.target)
    return measured or ReplicaUse(used=True)


async def measure_vm(ctx: CallContext, request: r.MeasureVmRequest) -> r.MeasureVmReply:
    """Measure a local VM's disk usage. Called by the node that plans its migration."""
    node_ctx, vm = ctx.node_ctx, ctx.node_ctx.vm(request.name)
    if vm.node != node_ctx.node:
        raise BlixardError(Code.UNAVAILABLE, f"VM {vm.name} is on node {vm.node}")
    return await _measure_local_vm(node_ctx, vm, request)


async def _measure_local_vm(
    node_ctx: NodeContext, vm: VmRecord, request: r.MeasureVmRequest
) -> r.MeasureVmReply:
    directory = node_ctx.vm_directory(vm.uuid)
    may_hang = pools.node_blocker(node_ctx.state, vm, vm.node)
    disks = () if may_hang else node_ctx.disk_paths.disks(vm).values()
    copied = [path for path in disks if path.parent != directory and not is_shared(path)]
    size = await asyncio.to_thread(_allocated_bytes, directory, copied)
    replicas = [
        ReplicaMeasurement(
            node=replica.node, use=await node_ctx.guest_ports().migrations.replica_use(vm, replica)
        )
        for replica in vm.kept_standbys
        if uses_replica(node_ctx.state, vm, replica.node)
    ]
    blocker = await node_ctx.hypervisor().live_migration_blocker(vm.uuid)
    reply = r.MeasureVmReply(
        disk_bytes=size,
        why_not_live=blocker or _snapshot_blocker(node_ctx.state, vm),
        replicas=tuple(replicas),
    )
    if vhost.has_uncommon_features(node_ctx.state, vm.node):
        features = await node_ctx.hypervisor().guest_vhost_features(vm.uuid)
        reply = replace(reply, vhost_features=features)
    if not request.probe_target:
        return reply
    migrations = node_ctx.guest_ports().migrations
    choice = await migrations.plan_data_path(
        vm.uuid, request.probe_target, request.probe_mib_per_second
    )
    return replace(reply, why_not_native=choice.reason, data_path=choice)


def _snapshot_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why the VM's snapshots prevent a live migration; '' if they do not."""
    has_snapshots = any(each.state is not SnapshotState.FAILED for each in vm.kept_snapshots)
    if not has_snapshots or vm.power is Power.STOPPED:
        return ""
    kinds = {disk.location.is_shared for disk in pools.disks_of(state, vm)}
    return MIXED_POOLS if len(kinds) > 1 else ""


def _allocated_bytes(directory: Path, volumes: Iterable[Path]) -> int:
    """Return the bytes allocated to the files, ignoring files that have disappeared."""
    total = 0
    for path in (*_list_files(directory), *volumes):
        try:
            total += path.stat().st_blocks * _BLOCK_BYTES
        except OSError:
            continue
    return total


def _list_files(directory: Path) -> tuple[Path, ...]:
    try:
        return tuple(directory.iterdir())
    except OSError:
        return ()
