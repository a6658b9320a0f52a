"""Presents this node's replica of a VM to the deletion gate."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.disks.old_disks import kept_path
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import make_directory
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.vm_recovery import OldDiskRecord, ReleaseReplica
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.keeping import Move
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.outcomes import raise_if_refused
from blixard.reconcile.ports import ReconcilePorts
from blixard.replication import boot, lending
from blixard.replication import index as index_file
from blixard.replication.index import ROOT_DISK_KEY, ReplicaDamagedError
from blixard.replication.replica import Replica
from blixard.state.replication.old_disk_contents import ROOT
from blixard.state.replication.old_disks import ID_CHARACTERS


async def admit_replica(ports: ReconcilePorts, uuid: str, cause: Cause = Cause.ORDERED) -> None:
    """Pass the gate before the replica is removed or overwritten. Do not hold its lock."""
    await _keep_if_diverged(ports, uuid)
    await ports.gate.admit(await _as_guest_data(ports, uuid), cause)


async def _as_guest_data(ports: ReconcilePorts, uuid: str) -> guest_data.GuestData:
    return guest_data.replica(ports.pools.paths, uuid, await ports.replicas.directories(uuid))


async def remove_replica(
    ports: ReconcilePorts,
    uuid: str,
    cause: Cause = Cause.ORDERED,
    *,
    unless: Callable[[], bool] = bool,
) -> None:
    """Call `ReplicaStore.remove`. The gate decides while no transfer can use the replica."""

    async def admit() -> None:
        await ports.gate.admit(await _as_guest_data(ports, uuid), cause)

    await _keep_if_diverged(ports, uuid)
    await ports.replicas.remove(uuid, unless=unless, before=admit)


async def _keep_if_diverged(ports: ReconcilePorts, uuid: str) -> None:
    """Turn a replica with writes that its VM lacks into an old disk. Safe to repeat."""
    if _plan(ports, uuid) is None:
        return
    async with ports.replicas.open_replica(uuid) as replica:
        await ports.read_index()  # The state may show a plan that was completed long ago.
        if (plan := _plan(ports, uuid)) is None:
            return
        await _keep(ports, replica, plan)
        raise_if_refused(await ports.propose(ReleaseReplica(uuid=uuid, id=plan.id)))


def _plan(ports: ReconcilePorts, uuid: str) -> OldDiskRecord | None:
    vm = ports.state().vms.get(uuid)
    return None if vm is None else vm.diverged_replica_on(ports.node)


async def _keep(ports: ReconcilePorts, replica: Replica, plan: OldDiskRecord) -> None:
    try:
        index = await in_thread(partial(index_file.read, replica.directory))
    except ReplicaDamagedError:
        return  # Only the index tells which file is which disk.
    if (point := index.whole) is None or (origin := plan.origin) is UNSET:
        return
    # A restored state can repeat a plan for a later replica, whose files need other paths.
    digest = hashlib.sha256(f"{plan.id} {point.checkpoint}".encode()).hexdigest()
    plan, is_damaged = replace(plan, id=digest[:ID_CHARACTERS]), False
    if plan.id not in ports.state().old_disks:  # Otherwise the files may have begun to move.
        is_damaged = not await _prepare(ports, replica)
    paths, pool = ports.pools.paths, guest_data.pool_of(ports.pools.paths, replica.directory)
    volumes = {uuid: plan.volumes.get(uuid, uuid) for uuid in point.volumes}
    names = {ROOT_DISK_KEY: ROOT, **volumes}
    vm = ports.state().vms.get(plan.vm)
    origin = replace(
        origin,
        data_at_ms=point.recovery_point_ms(None if vm is None else vm.standby_on(ports.node)),
        pools=dict.fromkeys(names.values(), pool),
        disk_bytes=point.disks[ROOT_DISK_KEY].size_bytes,
        is_damaged=is_damaged,
    )
    moves = [
        Move(
            replica.directory / disk.file, kept_path(paths.layout(pool), plan.id, names[key]), pool
        )
        for key, disk in point.disks.items()
    ]
    plan = replace(plan, volumes=volumes, origin=origin)
    await ports.gate.keep(plan, moves, ports.propose, required_pool=pool)
    if plan.id in ports.state().old_disks:
        files = VmFiles(paths.data.old_disk_directories(plan.id)[0])
        secure_boot = (vm := ports.state().vms.get(plan.vm)) is not None and vm.spec.secure_boot
        with suppress(ReplicaDamagedError):
            state = await in_thread(partial(boot.read, replica.directory, point))
            await in_thread(partial(make_directory, files.directory))
            await in_thread(partial(nvram_tpm.write, files, state, secure_boot=secure_boot))
        await ports.replicas.discard(replica)


async def _prepare(ports: ReconcilePorts, replica: Replica) -> bool:
    """Make each disk one file that no VM shares. Return False if the replica is damaged."""
    try:
        await ports.replicas.load(replica)
        await in_thread(partial(lending.unshare_disks, replica))
        await replica.merge()
    except ReplicaDamagedError:
        return False
    return True
