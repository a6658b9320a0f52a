"""Finds the old disks from which this node can take the blocks of a VM's new replica."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

from blixard.hypervisor.disks import old_disks
from blixard.model.errors import BlixardError
from blixard.reconcile.ports import ReconcilePorts
from blixard.replication.index import ROOT_DISK_KEY
from blixard.state.replication.old_disks import newest_old_disk

SET_ASIDE_SECONDS = 20.0
"""How long a transfer waits for a node that has just returned to set its old disks aside."""


async def old_disk_bases(ports: ReconcilePorts, uuid: str) -> dict[str, Path]:
    """Return the files of the VM's newest old disk by disk key, unless the node has a replica."""
    vm = ports.state().vms.get(uuid)
    replica = None if vm is None else vm.standby_on(ports.node)
    if replica is None or replica.is_whole:
        return {}
    with suppress(TimeoutError, BlixardError):
        async with asyncio.timeout(SET_ASIDE_SECONDS):
            async for _ in ports.watch():
                if (old := newest_old_disk(ports.state(), uuid, ports.node)) is None:
                    break
                if not old.awaited:
                    await ports.pools.require_local_layouts(old.paths)  # A pool's mount may hang.
                    files = old_disks.identify(old.id, old.paths, old.volumes)
                    return {volume or ROOT_DISK_KEY: path for volume, path in files.items()}
    return {}
