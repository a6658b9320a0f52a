"""Delays a VM's start until no other host can write to the VM's shared disks.

Looking for the lock is much cheaper than starting QEMU and letting it fail. The check also keeps
the following steps from blocking shared threads: a file server can delay any access to a file
that a dead host has open.
"""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial
from pathlib import Path

from blixard.hypervisor.host import locks
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.ceph_fencing import fence_previous_node
from blixard.reconcile.ports import ReconcilePorts
from blixard.scheduler.ha.timings import HaTimings
from blixard.state.pools.ceph_clients import blocklisted_disks
from blixard.state.pools.disks import disks_of
from blixard.state.pools.locks import (
    is_wait_message,
    lock_wait_message,
    reset_wait_message,
    shared_pools_of,
)

RETRY_SECONDS = 2.0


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
        raise _wait_error(message)
    for pool in (pool for pool in pools if pool.spec.capabilities.files):
        in_pool = (disk for disk in disks if disk.location.pool == pool.spec.name)
        look = partial(_is_written, [ports.pools.paths.disk(disk) for disk in in_pool])
        # The pool has just passed its probe, so a call that hangs is waiting for the other host.
        with suppress(BlixardError):
            if not await ports.pools.examine(pool, f"locks {vm.uuid}", look):
                continue
        raise _wait_error(lock_wait_message(ports.pools.last_mount(pool)))


def as_lock_wait(ports: ReconcilePorts, vm: VmRecord, error: BlixardError) -> BlixardError | None:
    """Return the error to report if a step has failed on the lock of a shared disk, or None."""
    pools = shared_pools_of(ports.state(), vm)
    if error.reason != Reason.DISK_LOCKED or not pools:
        return None
    if is_wait_message(error.message):
        return error
    return _wait_error(lock_wait_message(ports.pools.last_mount(pools[0])))


def _is_written(disks: list[Path]) -> bool:
    try:
        return locks.is_locked(disks, locks.QEMU_WRITE_LOCK)
    except OSError:
        return False  # The next step reports the error, and QEMU checks the locks again.


def _wait_error(message: str) -> BlixardError:
    return BlixardError(
        Code.UNAVAILABLE, message, retry_after=RETRY_SECONDS, reason=Reason.DISK_LOCKED
    )
