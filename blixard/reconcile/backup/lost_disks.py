"""Looks for a stopped VM's disks on demand, because the periodic check can be minutes away."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.backup.ports import BackupPorts
from blixard.state.vm.clones import OFF_STATES


async def refresh_lost_disks(ports: BackupPorts, vm: VmRecord, seconds: float = 10.0) -> None:
    """Record the lost disks of a local VM that is off. A check that fails changes nothing."""
    if vm.node == ports.node and vm.report.state in OFF_STATES:
        with suppress(BlixardError, TimeoutError):
            async with asyncio.timeout(seconds):
                await ports.find_lost_disks(vm.uuid)
