"""Both nodes' steps in a migration whose target already has a replica of the VM's disks.

The target *lends* its replica: the migration writes into the replica's files, and the writes are
rolled back if the migration fails. The source sends only the changed blocks. The source's disks
become the new replica when the run permit moves. See
docs/design/migration.md#migration-onto-a-replica.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.disks.checkpoint_names import new_checkpoint_name
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord, ReplicaPlanRecord, ReplicaUse
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.volume import MIB
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.replica_gate import admit_replica
from blixard.reconcile.vm.migration_files import delete_own_chain
from blixard.replication import boot
from blixard.replication.index import ROOT_DISK_KEY, DiskFile, ReplicaCheckpoint
from blixard.replication.sending import chain_for
from blixard.scheduler.placement.onto_replica import replica_blocker
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)


async def prepare_target(
    ports: ReconcilePorts, operation: OperationRecord, vm: VmRecord, domain: Domain
) -> ReplicaPlanRecord | UnsetType:
    """Replace the empty disks of an incoming domain with this node's replica, if that is possible.

    Returns the plan for this attempt; UNSET if this node has no replica.
    """
    state = ports.state()
    if vm.standby_on(ports.node) is None:
        return UNSET
    await take_back_replica(ports, vm.uuid)  # an earlier attempt may have written to the replica
    earlier_reason = "" if operation.replica is UNSET else operation.replica.reason
    if reason := earlier_reason or replica_blocker(state, vm, ports.node):
        return ReplicaPlanRecord(reason=reason)
    paths = {ROOT_DISK_KEY: domain.overlay.path}
    paths |= {_disk_key(disk.path): disk.path for disk in domain.disks}
    read_only = {_disk_key(disk.path) for disk in domain.disks if disk.read_only}
    try:
        await admit_replica(ports, vm.uuid)
        since, files = await ports.replicas.lend(
            vm, _disk_sizes(state, vm), paths.keys() - read_only
        )
    except BlixardError as error:
        _log.warning("cannot migrate onto the replica", vm=vm.name, error=error.message)
        return ReplicaPlanRecord(reason=error.message)
    checkpoint = new_checkpoint_name(chain_for(operation.source))
    links = {paths[key]: str(file) for key, file in files.items()}
    await ports.backend.use_replica(domain, links, checkpoint)
    return ReplicaPlanRecord(since=since, checkpoint=checkpoint)


async def take_back_replica(ports: ReconcilePorts, uuid: str) -> None:
    """Roll a lent replica back after a failed attempt. The incoming domain must be removed first.

    A failure is only logged, because the next user of the replica tries again.
    """
    try:
        if await ports.replicas.is_lent(uuid):
            await admit_replica(ports, uuid)
            await ports.replicas.take_back(uuid)
    except BlixardError as error:
        _log.warning("failed to roll back a replica", uuid=uuid, error=error.message)


async def measure_changes(ports: ReconcilePorts, vm: VmRecord, since: str) -> int:
    """Return the size of the blocks of a local VM that changed since a replica's checkpoint.

    :raises BlixardError: FAILED_PRECONDITION with the reason why the replica cannot be used.
    """
    state, changes = ports.state(), await ports.backend.inspect_changes(vm.uuid, since)
    if {_disk_key(path): disk.size_bytes for path, disk in changes.items()} != _disk_sizes(
        state, vm
    ):
        raise BlixardError(
            Code.FAILED_PRECONDITION, "a change of the VM's disks has not reached the guest yet"
        )
    return sum(disk.changed_bytes for disk in changes.values())


async def expected_use(ports: ReconcilePorts, vm: VmRecord, replica: StandbyRecord) -> ReplicaUse:
    """Return how a migration of a local VM would use one of its complete replicas now."""
    since = ports.replica_checkpoints.get((vm.uuid, replica.node)) or replica.checkpoint
    try:
        size = await measure_changes(ports, vm, since)
    except BlixardError as error:
        return ReplicaUse(reason=error.message)
    return ReplicaUse(used=True, changed_bytes=size)


async def split_source(
    ports: ReconcilePorts, vm: VmRecord, plan: ReplicaPlanRecord, now_ms: int
) -> ReplicaPlanRecord:
    """Separate the changed blocks for sending, and store the source's disks as a new replica.

    Returns the plan with the record of that replica. Call `restore_source` if the VM stays here.
    """
    await admit_replica(ports, vm.uuid)
    try:
        split = await ports.backend.split_changes(vm.uuid, plan.since, plan.checkpoint)
    except BlixardError:
        await delete_own_chain(ports, vm)
        raise
    boot_state = await in_thread(lambda: boot.encode_boot_state(split.boot_state))
    sizes = _disk_sizes(ports.state(), vm)
    point = ReplicaCheckpoint(
        checkpoint=plan.checkpoint,
        taken_at_ms=now_ms,
        epoch=vm.permit_epoch,
        quiesced=False,
        image=vm.image_sha256,
        image_format=vm.image_format.value,
        boot=boot.digest(boot_state),
        disks={key: DiskFile(file="", size_bytes=size) for key, size in sizes.items()},
    )
    files = {_disk_key(path): Path(file) for path, file in split.files.items()}
    await ports.replicas.place(vm.uuid, ports.pools.id_of(vm.location.pool))
    size_bytes = await ports.replicas.create_from_disks(vm.uuid, point, files, boot_state)
    record = StandbyRecord(
        node=ports.node,
        checkpoint=point.checkpoint,
        taken_at_ms=point.taken_at_ms,
        epoch=point.epoch,
        size_bytes=size_bytes,
        volumes=point.volumes,
        pool=vm.location.pool or UNSET,
    )
    return replace(plan, reversed=record)


def _disk_sizes(state: ClusterState, vm: VmRecord) -> Mapping[str, int]:
    """Return the virtual size that each of the VM's disks should have, keyed as in `_disk_key`."""
    volumes = (state.volumes[disk.volume] for disk in vm.spec.disks)
    return {ROOT_DISK_KEY: vm.disk_bytes} | {v.uuid: v.size_mib * MIB for v in volumes}


def _disk_key(path: str) -> str:
    """Return a disk's key in a replica, which is the stem of the disk's file name."""
    return Path(path).stem
