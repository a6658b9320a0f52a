"""Decides which node has the newest data if a migration's source lost power at the switchover.

In this situation, the target has received the complete guest, but the source never got the
confirmation. The source's hypervisor may then have resumed its own guest. If that guest wrote to
its disks, the target lacks those writes, so the source's disks must be kept. If the source's disks
have not been written since the transfer, the target's copy is equally new and also has the guest's
memory.
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from blixard.model.operation import MigrationWay, OperationRecord
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import is_off
from blixard.state.pools.disks import has_shared_disk


async def has_ended_after_transfer(
    ports: ReconcilePorts, operation: OperationRecord, vm: VmRecord
) -> bool:
    """Return whether the source's guest is off and has written nothing since its transfer.

    The disks' modification times are compared with the time at which the target reported the
    guest's arrival. The target reports after one second, but the source's hypervisor resumes its
    guest only after several seconds without a confirmation. Any write by a resumed guest is
    therefore newer than the report.
    """
    if operation.arrived is not True or operation.way is not MigrationWay.LIVE:
        return False
    if has_shared_disk(ports.state(), vm):
        # A shared disk's modification time comes from the file server, and cannot prove that the
        # guest has written nothing. The guest therefore boots again on this node.
        return False
    observed = await ports.backend.observe(vm.uuid)
    if observed is None or not is_off(observed):
        return False
    disks = list(ports.pools.paths.disks(vm).values())
    disks += await asyncio.to_thread(ports.files(vm.uuid).overlays)
    # The modification times come from this host's clock. If that clock is behind the cluster's
    # clock, a write after the report would look older than the report.
    behind_ms = max(0.0, ports.state().clock_ms - time.time() * 1000)
    return await asyncio.to_thread(_last_write_ms, disks) + behind_ms < operation.since_ms


def _last_write_ms(disks: list[Path]) -> float:
    return max(disk.stat().st_mtime for disk in disks) * 1000
