"""Each node tells the cluster how much of its disk is free, where that has changed noticeably.

Copies of images that may go count as free: they make room for whatever comes.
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
from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watch
from blixard.images.store import ImageStore
from blixard.model.command import INTEGRITY_LEVEL, PLACEMENT_LEVEL, Body, ReportRoom
from blixard.model.errors import BlixardError
from blixard.model.placement import RoomRecord
from blixard.model.record import Outcome
from blixard.model.volume import MIB
from blixard.reconcile.image_room import spare_bytes
from blixard.state.cluster import ClusterState
from blixard.state.loads import NOTHING
from blixard.vm.layout import Layout

_log = structlog.get_logger(__name__)

LOOK_SECONDS = 60.0
"""How often to look: guests write without a word."""
LEAST_SECONDS = 2.0
"""No sooner than that: files often come for several VMs."""
NOTICEABLE_PER_MILLE = 10
"""A change of so much of the disk is told."""


@dataclass(frozen=True, kw_only=True)
class RoomPorts:
    """This node, the state, its images, and its data directory."""

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    propose: Callable[[Body], Awaitable[Outcome]]
    images: ImageStore
    files: Path


def due(state: ClusterState, now: RoomRecord) -> ReportRoom | None:
    """What there is to tell of a node's disk; None where the state has it about right."""
    said = state.rooms.get(now.node)
    if state.level < PLACEMENT_LEVEL:
        return None
    if state.level < INTEGRITY_LEVEL:
        now = replace(now, replica_disk=UNSET)
    if (
        said is not None
        and _is_close((said.disk_mib, said.free_mib), (now.disk_mib, now.free_mib))
        and _is_close(said.replica_disk or (0, 0), now.replica_disk or (0, 0))
    ):
        return None
    return ReportRoom(room=now)


def _is_close(said: tuple[int, int], now: tuple[int, int]) -> bool:
    """Both are the size and the free space of a disk."""
    changed = abs(said[1] - now[1])
    return said == now or (said[0] == now[0] and changed * 1000 < now[0] * NOTICEABLE_PER_MILLE)


def replica_disk(data: Path) -> tuple[int, int] | UnsetType:
    """As RoomRecord.replica_disk, for this data directory."""
    directory = Layout(data).standby
    if not directory.exists() or directory.stat().st_dev == data.stat().st_dev:
        return UNSET
    facts = os.statvfs(directory)
    return facts.f_blocks * facts.f_frsize // MIB, facts.f_bavail * facts.f_frsize // MIB


def measured(node: str, files: Path, images: Path, spare: int) -> RoomRecord:
    """The disk of these directories; of two, the one with less room.

    :param spare: so many bytes of the images may go.
    """
    disks: dict[int, tuple[int, int]] = {}
    for directory, may_go in ((files, 0), (images, spare)):
        device, facts = directory.stat().st_dev, os.statvfs(directory)
        free = facts.f_bavail * facts.f_frsize + may_go
        disks[device] = max((free, facts.f_blocks * facts.f_frsize), disks.get(device, (0, 0)))
    free, size = min(disks.values())
    return RoomRecord(node=node, disk_mib=size // MIB, free_mib=min(free, size) // MIB)


class RoomLoop:
    """Runs until closed. `on_failure` hears of a defect in the loop itself."""

    def __init__(self, ports: RoomPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin; the engine must have started, and the image store be open."""
        self._task = spawn(self._run(), name="room", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop; the next start looks anew."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    async def _run(self) -> None:
        goes_on = True
        while goes_on:
            here, level = self._here(), self._ports.state().level
            try:
                await self._look()
            except (BlixardError, OSError) as error:
                _log.info("cannot tell how much of the disk is free", error=str(error))
            await asyncio.sleep(LEAST_SECONDS)
            with suppress(TimeoutError):
                async with asyncio.timeout(LOOK_SECONDS - LEAST_SECONDS):
                    goes_on = await self._change(here, level)

    def _here(self) -> frozenset[str]:
        """The VMs that have all of their files here: what is on its way the state counts itself."""
        state, node = self._ports.state(), self._ports.node
        vms, load = state.residents.get(node), state.loads.get(node, NOTHING)
        return frozenset(vms or ()) - set(load.awaited)

    async def _change(self, before: frozenset[str], level: int) -> bool:
        """Wait until files of VMs have come or gone, or an upgrade lets room be told at last.

        False where the node stops.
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
            one.sha256: one.allocated_bytes for one in await ports.images.list()
        }
        state = ports.state()
        # Apart from the loop: it looks at all VMs of the node for each image.
        spare = await asyncio.to_thread(spare_bytes, state, ports.node, stored)
        room = await in_thread(lambda: measured(ports.node, ports.files, ports.images.root, spare))
        with suppress(OSError):  # a failed replica disk must not hide the room for VMs
            room = replace(room, replica_disk=await in_thread(lambda: replica_disk(ports.files)))
        if body := due(ports.state(), room):
            await ports.propose(body)
