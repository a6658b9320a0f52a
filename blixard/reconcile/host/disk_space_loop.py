"""Reports a node's free disk space to the cluster whenever it has changed noticeably.

Cached base images that the node does not need count as free space, because they are evicted when
space is needed.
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
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.aiokit.watermark import Watch
from blixard.hypervisor.host.layout import Layout
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError
from blixard.model.placement import RoomRecord
from blixard.model.replicated.commands import Body, ReportRoom
from blixard.model.replicated.records import Outcome
from blixard.model.volume import MIB
from blixard.reconcile.images.eviction import evictable_bytes
from blixard.state.cluster import ClusterState
from blixard.state.indexes.node_load import ZERO_LOAD

_log = structlog.get_logger(__name__)

MAX_INTERVAL_SECONDS = 60.0
"""The maximum interval between measurements. Guests fill the disk without causing an event."""
MIN_INTERVAL_SECONDS = 2.0
"""The minimum interval between measurements. Files often arrive for several VMs at once."""
REPORT_THRESHOLD_PER_MILLE = 10
"""The smallest change that is reported, in thousandths of the disk's size."""


@dataclass(frozen=True, kw_only=True)
class DiskSpacePorts:
    """The dependencies of `DiskSpaceLoop`. `data_dir` is the node's data directory."""

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    propose: Callable[[Body], Awaitable[Outcome]]
    images: ImageStore
    data_dir: Path


def pending_space_report(state: ClusterState, current: RoomRecord) -> ReportRoom | None:
    """Return the report to propose, or None if the recorded values are close enough."""
    recorded = state.rooms.get(current.node)
    if (
        recorded is not None
        and is_close((recorded.disk_mib, recorded.free_mib), (current.disk_mib, current.free_mib))
        and is_close(recorded.replica_disk or (0, 0), current.replica_disk or (0, 0))
    ):
        return None
    return ReportRoom(room=current)


def is_close(reported: tuple[int, int], current: tuple[int, int]) -> bool:
    """Return whether two (size, free space) pairs are close enough to need no report."""
    changed = abs(reported[1] - current[1])
    return reported == current or (
        reported[0] == current[0] and changed * 1000 < current[0] * REPORT_THRESHOLD_PER_MILLE
    )


def measure_replica_disk(data_dir: Path) -> tuple[int, int] | UnsetType:
    """Return (size, free space) in MiB of the file system that holds VM replicas.

    Return UNSET if the replicas are on the same file system as `data_dir`.
    """
    directory = Layout(data_dir).replicas
    if not directory.exists() or directory.stat().st_dev == data_dir.stat().st_dev:
        return UNSET
    stats = os.statvfs(directory)
    return stats.f_blocks * stats.f_frsize // MIB, stats.f_bavail * stats.f_frsize // MIB


def measure_disk_space(node: str, data_dir: Path, images_dir: Path, evictable: int) -> RoomRecord:
    """Measure the disk that holds `data_dir` and `images_dir`.

    If the directories are on different disks, return the disk with less free space.

    :param evictable: the bytes of evictable images.
    """
    disks: dict[int, tuple[int, int]] = {}
    for directory, evictable_here in ((data_dir, 0), (images_dir, evictable)):
        device, stats = directory.stat().st_dev, os.statvfs(directory)
        free = stats.f_bavail * stats.f_frsize + evictable_here
        disks[device] = max((free, stats.f_blocks * stats.f_frsize), disks.get(device, (0, 0)))
    free, size = min(disks.values())
    return RoomRecord(node=node, disk_mib=size // MIB, free_mib=min(free, size) // MIB)


class DiskSpaceLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: DiskSpacePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine and the image store must be running."""
        self._task = spawn_restarting(
            self._run, name="disk space reports", on_failure=self._on_failure
        )

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        is_running = True
        while is_running:
            local_vms = self._local_vms()
            try:
                await self._measure_and_report()
            except (BlixardError, OSError) as error:
                _log.info("failed to report free disk space", error=str(error))
            await asyncio.sleep(MIN_INTERVAL_SECONDS)
            with suppress(TimeoutError):
                async with asyncio.timeout(MAX_INTERVAL_SECONDS - MIN_INTERVAL_SECONDS):
                    is_running = await self._wait_for_change(local_vms)

    def _local_vms(self) -> frozenset[str]:
        """Return the VMs whose files are all on this node.

        VMs whose files are still arriving are omitted, because the capacity rules already reserve
        space for those files.
        """
        state, node = self._ports.state(), self._ports.node
        vms, load = state.vms_by_node.get(node), state.loads.get(node, ZERO_LOAD)
        return frozenset(vms or ()) - set(load.incoming)

    async def _wait_for_change(self, before: frozenset[str]) -> bool:
        """Wait until VM files have arrived or left. Return False if the node is stopping."""
        async for _ in self._ports.watch(self._watched):
            if self._local_vms() != before:
                return True
        return False

    def _watched(self) -> tuple[object, ...]:
        state, node = self._ports.state(), self._ports.node
        return state.vms_by_node.get(node), state.loads.get(node, ZERO_LOAD).incoming

    async def _measure_and_report(self) -> None:
        ports = self._ports
        stored: Mapping[str, int] = {
            image.sha256: image.allocated_bytes for image in await ports.images.list()
        }
        state = ports.state()
        # Runs in a thread, because it goes through all VMs of the node for each image.
        evictable = await asyncio.to_thread(evictable_bytes, state, ports.node, stored)
        space = await in_thread(
            lambda: measure_disk_space(ports.node, ports.data_dir, ports.images.root, evictable)
        )
        # If the disk for VM replicas has failed, still report the main disk.
        with suppress(OSError):
            space = replace(
                space, replica_disk=await in_thread(lambda: measure_replica_disk(ports.data_dir))
            )
        if body := pending_space_report(ports.state(), space):
            await ports.propose(body)
