"""Reports a node's free disk space to the cluster whenever it has changed noticeably.

Evictable image replicas count as free space, because they are removed when space is needed.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.aiokit.watermark import Watch
from blixard.hypervisor.host.layout import Layout
from blixard.images.store import ImageStore
from blixard.model.command import INTEGRITY_LEVEL, PLACEMENT_LEVEL, Body, ReportRoom
from blixard.model.errors import BlixardError
from blixard.model.placement import RoomRecord
from blixard.model.record import Outcome
from blixard.model.volume import MIB
from blixard.reconcile.images.eviction import spare_bytes
from blixard.state.cluster import ClusterState
from blixard.state.indexes.node_load import NOTHING

_log = structlog.get_logger(__name__)

LOOK_SECONDS = 60.0
"""The maximum interval between measurements. Guests' writes cause no event."""
LEAST_SECONDS = 2.0
"""The minimum interval between measurements. Files often arrive for several VMs at once."""
NOTICEABLE_PER_MILLE = 10
"""The smallest change that is reported, in thousandths of the disk's size."""


@dataclass(frozen=True, kw_only=True)
class RoomPorts:
    """The dependencies of `RoomLoop`. `files` is the node's data directory."""

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    propose: Callable[[Body], Awaitable[Outcome]]
    images: ImageStore
    files: Path


def due(state: ClusterState, now: RoomRecord) -> ReportRoom | None:
    """Return the report to propose, or None if the recorded values are close enough."""
    recorded = state.rooms.get(now.node)
    if state.level < PLACEMENT_LEVEL:
        return None
    if state.level < INTEGRITY_LEVEL:
        now = replace(now, replica_disk=UNSET)
    if (
        recorded is not None
        and _is_close((recorded.disk_mib, recorded.free_mib), (now.disk_mib, now.free_mib))
        and _is_close(recorded.replica_disk or (0, 0), now.replica_disk or (0, 0))
    ):
        return None
    return ReportRoom(room=now)


def _is_close(said: tuple[int, int], now: tuple[int, int]) -> bool:
    """Return whether two (size, free space) pairs are close enough to need no report."""
    changed = abs(said[1] - now[1])
    return said == now or (said[0] == now[0] and changed * 1000 < now[0] * NOTICEABLE_PER_MILLE)


def replica_disk(data: Path) -> tuple[int, int] | UnsetType:
    """Return the value of `RoomRecord.replica_disk` for this data directory."""
    directory = Layout(data).standby
    if not directory.exists() or directory.stat().st_dev == data.stat().st_dev:
        return UNSET
    facts = os.statvfs(directory)
    return facts.f_blocks * facts.f_frsize // MIB, facts.f_bavail * facts.f_frsize // MIB


def measured(node: str, files: Path, images: Path, spare: int) -> RoomRecord:
    """Measure the disk of the two directories. If they are on two disks, use the one with less
    free.

    :param spare: the bytes of evictable images.
    """
    disks: dict[int, tuple[int, int]] = {}
    for directory, may_go in ((files, 0), (images, spare)):
        device, facts = directory.stat().st_dev, os.statvfs(directory)
        free = facts.f_bavail * facts.f_frsize + may_go
        disks[device] = max((free, facts.f_blocks * facts.f_frsize), disks.get(device, (0, 0)))
    free, size = min(disks.values())
    return RoomRecord(node=node, disk_mib=size // MIB, free_mib=min(free, size) // MIB)


class RoomLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: RoomPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine must have started and the image store must be
        open.
        """
        self._task = spawn(self._run(), name="room", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        goes_on = True
        while goes_on:
            here, level = self._here(), self._ports.state().level
            try:
                await self._look()
            except (BlixardError, OSError) as error:
                _log.info("failed to report free disk space", error=str(error))
            await asyncio.sleep(LEAST_SECONDS)
            with suppress(TimeoutError):
                async with asyncio.timeout(LOOK_SECONDS - LEAST_SECONDS):
                    goes_on = await self._change(here, level)

    def _here(self) -> frozenset[str]:
        """Return the VMs whose files are all on this node. The state accounts for incoming
        files.
        """
        state, node = self._ports.state(), self._ports.node
        vms, load = state.residents.get(node), state.loads.get(node, NOTHING)
        return frozenset(vms or ()) - set(load.awaited)

    async def _change(self, before: frozenset[str], level: int) -> bool:
        """Wait until VM files have arrived or left, or an upgrade has enabled the reports.

        Return False if the node is stopping.
        """
        async for _ in self._ports.watch(self._minded):
            if level < PLACEMENT_LEVEL <= self._ports.state().level or self._here() != before:
                return True
        return False

    def _minded(self) -> tuple[object, ...]:
        state, node = self._ports.state(), self._ports.node
        return state.level, state.residents.get(node), state.loads.get(node, NOTHING).awaited

    async def _look(self) -> None:
        ports = self._ports
        stored: Mapping[str, int] = {
            image.sha256: image.allocated_bytes for image in await ports.images.list()
        }
        state = ports.state()
        # Runs in a thread, because it goes through all VMs of the node for each image.
        spare = await asyncio.to_thread(spare_bytes, state, ports.node, stored)
        room = await in_thread(lambda: measured(ports.node, ports.files, ports.images.root, spare))
        with suppress(OSError):  # A failed replica disk must not block the report.
            room = replace(room, replica_disk=await in_thread(lambda: replica_disk(ports.files)))
        if body := due(ports.state(), room):
            await ports.propose(body)
