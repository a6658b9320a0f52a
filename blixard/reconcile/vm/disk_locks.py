"""Delays a VM's start until no other host can write to the VM's shared disks.

Looking for the lock is much cheaper than starting QEMU and letting it fail. The check also keeps
the following steps from blocking shared threads: a file server can delay any access to a file
that a dead host has open.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import suppress
from urllib.parse import urlsplit

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host.addresses import own_addresses
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.reconcile.ceph_fencing import fence_previous_node
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.ports import ReconcilePorts
from blixard.scheduler.ha.timings import HaTimings
from blixard.state.cluster import ClusterState
from blixard.state.pools.ceph_clients import blocklisted_disks
from blixard.state.pools.disks import StoredDisk, disks_of
from blixard.state.pools.locks import (
    client_wait_message,
    lock_wait_message,
    reset_wait_message,
    shared_pools_of,
)

RETRY_SECONDS = 2.0
DEAD_CLIENT_SECONDS = 45.0
"""Ceph lists a client for 30 s after its death. A client that stays longer than this is alive."""


class _LockWaitError(BlixardError):
    """Says what a start is waiting for, unlike the lock errors of QEMU."""

    def __init__(self, message: str) -> None:
        super().__init__(
            Code.UNAVAILABLE, message, retry_after=RETRY_SECONDS, reason=Reason.DISK_LOCKED
        )


class ForeignClientCheck:
    """Refuses to start one VM while another host has one of its RBD images open.

    QEMU's file locks do the same in a directory. Ceph would instead pass the image's lock back and
    forth, and let both guests write.
    """

    def __init__(self, ports: ReconcilePorts) -> None:
        self._ports = ports
        self._request = -1
        self._refuse_at = 0.0

    async def require_none(self, vm: VmRecord) -> None:
        """Check the disks of a VM whose guest is off.

        :raises BlixardError: UNAVAILABLE while the client may be dead, then FAILED_PRECONDITION.
        """
        # An automatic failover has just fenced the writers, and no other client may hold it up.
        if vm.current_attempt and vm.report.state is VmState.CREATING:
            return
        state = self._ports.state()
        use = await describe_foreign_use(self._ports.pools, state, blocklisted_disks(state, vm))
        if not use:
            return
        if self._request != vm.power_generation:
            self._request = vm.power_generation
            self._refuse_at = time.monotonic() + DEAD_CLIENT_SECONDS
        if time.monotonic() < self._refuse_at:
            raise _LockWaitError(client_wait_message(use))
        message = (
            f"{use}, and a second writer would corrupt the disk: shut down the guest or end the "
            "program on that host, and then try again"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOCKED)


async def describe_foreign_use(
    pools: PoolAccess, state: ClusterState, disks: Iterable[StoredDisk]
) -> str:
    """Say which other host has one of these RBD images open, or return ''."""
    for disk in disks:
        pool, path = state.pools[disk.location.pool], str(pools.paths.disk(disk))
        hosts = {client.host for client in await pools.users(pool, path)}
        if hosts and (others := hosts - await in_thread(own_addresses)):
            names = " and ".join(_describe_host(state, host) for host in sorted(others))
            return f"{disk.description} is open on {names}"
    return ""


async def require_released(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Check the shared disks of a VM whose guest is off, if the guest is about to start.

    After a failover, this also fences the previous node's Ceph clients.

    :raises BlixardError: UNAVAILABLE with the reason DISK_LOCKED, while the start has to wait.
    """
    state = ports.state()
    if vm.recovering and blocklisted_disks(state, vm):
        # Fence also for a VM that stays off or is being deleted, because its volumes outlive it.
        await ports.pools.require_own(blocklisted_disks(state, vm))
        await fence_previous_node(ports, vm)
    pools = shared_pools_of(state, vm)
    if not pools or vm.deleting or vm.power is Power.STOPPED:
        return
    disks = disks_of(state, vm)
    await ports.pools.require_own(disks)
    if message := reset_wait_message(state, vm, int(time.time() * 1000), HaTimings().margin_ms):
        raise _LockWaitError(message)
    for pool in (pool for pool in pools if pool.spec.capabilities.files):
        in_pool = (disk for disk in disks if disk.location.pool == pool.spec.name)
        # The pool has just passed its probe, so a call that hangs is waiting for the other host.
        with suppress(BlixardError):
            if not any([await ports.pools.clients(disk) for disk in in_pool]):
                continue
        raise _LockWaitError(lock_wait_message(ports.pools.last_mount(pool)))


def as_lock_wait(ports: ReconcilePorts, vm: VmRecord, error: BlixardError) -> BlixardError | None:
    """Return the error to report if a step has failed on the lock of a shared disk, or None."""
    pools = shared_pools_of(ports.state(), vm)
    if error.reason != Reason.DISK_LOCKED or not pools:
        return None
    if isinstance(error, _LockWaitError):
        return error
    return _LockWaitError(lock_wait_message(ports.pools.last_mount(pools[0])))


def _describe_host(state: ClusterState, address: str) -> str:
    for member in state.members.values():
        if any(urlsplit(f"//{known}").hostname == address for known in member.addresses):
            return f"node {member.name} ({address})"
    return f"host {address}"
