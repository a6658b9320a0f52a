"""Sends and receives the files of moving volumes, and deletes obsolete copies.

`blixard.state.vm.volume_moves` has the protocol. The file travels in the format of an offline
migration, through a tunnel of the replication transport.
"""

from __future__ import annotations

import asyncio
import shutil
import socket
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.bulk.budget import JobKind, current_job
from blixard.hypervisor.bulk.space import describe_claims
from blixard.hypervisor.disks import socket_work
from blixard.hypervisor.host.files import file_errors, make_directory
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import ForgetVolumeCopy
from blixard.model.volume import MIB, VolumeRecord, VolumeState
from blixard.reconcile.deletion.rules import Cause, must_wait
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.replication.ports import (
    AdmitCallback,
    ConnectionHandler,
    ReplicationTransport,
)
from blixard.state.pools.disks import volume_disk
from blixard.state.vm.volume_moves import has_other_files, pending_move

_log = structlog.get_logger(__name__)

SENDS_MAX = 2
"""How many volumes a node sends at a time."""
CLEANUP_RETRY_SECONDS = 5.0
_PREFIX = "volume/"
"""Begins the key of a volume's transfer, where a replica's transfer has the UUID of its VM."""


class VolumeMoves:
    """One node's part in the moves of volumes.

    Also implements `ReplicationTransport`, and passes the transfers of replicas through.
    """

    def __init__(
        self,
        ports: ReconcilePorts,
        transport: ReplicationTransport,
        *,
        mib_per_second: int,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._transport = transport
        self._bytes_per_second = mib_per_second * MIB
        self._on_failure = on_failure
        self._sends = asyncio.Semaphore(SENDS_MAX)
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._tasks: set[asyncio.Task[None]] = set()
        self._cleaning: set[str] = set()

    def connect(
        self, replica_node: str, uuid: str, epoch: int
    ) -> AbstractAsyncContextManager[socket.socket]:
        """Connect to a replica node."""
        return self._transport.connect(replica_node, uuid, epoch)

    def serve(self, admit: AdmitCallback) -> None:
        """Accept the transfers of volumes from now on, and pass all others to `admit`."""

        async def dispatch(sender: str, key: str, number: int) -> ConnectionHandler:
            return await (self._admit if key.startswith(_PREFIX) else admit)(sender, key, number)

        self._transport.serve(dispatch)

    async def close(self) -> None:
        """Stop receiving and deleting."""
        await asyncio.gather(*map(cancel_and_wait, self._tasks))

    async def send(self, volume: VolumeRecord, target: str) -> None:
        """Copy a volume's file to a node. Raises BlixardError."""
        path = self._ports.volumes.path(volume)
        async with self._sends, self._ports.bulk.job(JobKind.MOVE):
            with file_errors(f"reading {path}"):
                size_bytes = (await in_thread(path.stat)).st_blocks * 512
            key = f"{_PREFIX}{volume.name}/{volume.uuid}/{size_bytes}"
            async with self._transport.connect(target, key, volume.revision) as sock:
                await socket_work.send_file(sock, path, self._bytes_per_second)

    async def _admit(self, sender: str, key: str, revision: int) -> ConnectionHandler:
        ports, (_, name, uuid, size_bytes) = self._ports, key.split("/")

        def require_move() -> VolumeRecord:
            state = ports.state()
            volume = state.volumes.get(name)
            if volume is not None and (volume.uuid, volume.revision) == (uuid, revision):
                move = pending_move(state, volume)
                if move and (move.source, move.target) == (sender, ports.node):
                    return volume
            raise BlixardError(Code.CONFLICT, f"volume {name} is not moving to node {ports.node}")

        await ports.read_index()
        volume = require_move()
        await ports.pools.require([volume_disk(volume)])
        claim_space = partial(self._claim_space, ports.volumes.path(volume), int(size_bytes))
        async with ports.bulk.job(JobKind.MOVE):
            await asyncio.to_thread(claim_space)

        def serve(sock: socket.socket) -> None:
            work = self._receive(sock, volume, require_move, claim_space)
            self._track(spawn(work, name=f"receiver of volume {name}", on_failure=self._on_failure))

        return serve

    def _claim_space(self, path: Path, size_bytes: int) -> None:
        with file_errors(f"preparing {path.parent}"):
            make_directory(path.parent)
            usage, device = shutil.disk_usage(path.parent), path.parent.stat().st_dev
        reserve = usage.total * self._ports.state().placement_rules.free_disk_per_mille // 1000
        available = max(usage.free - reserve, 0)
        if size_bytes + (claimed := current_job().claim(device, size_bytes, available)) > available:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"node {self._ports.node} has {available // MIB} MiB available in {path.parent}, "
                f"and {-(-size_bytes // MIB)} are needed{describe_claims(claimed)}",
            )

    async def _receive(
        self,
        sock: socket.socket,
        volume: VolumeRecord,
        require_move: Callable[[], object],
        claim_space: Callable[[], None],
    ) -> None:
        with sock:
            try:
                async with self._lock(volume.uuid), self._ports.bulk.job(JobKind.MOVE):
                    require_move()
                    await asyncio.to_thread(claim_space)
                    draft = _draft_path(self._ports.volumes.path(volume))
                    install = partial(self._ports.volumes.install, volume, draft, require_move)
                    try:
                        await socket_work.receive_file(sock, draft, install)
                    finally:
                        await _remove_draft(draft)
            except BlixardError as error:
                _log.warning("failed to receive a volume", volume=volume.name, error=str(error))

    def clean_up(self, volume: VolumeRecord) -> None:
        """Delete this node's obsolete copy of a volume, if any, as soon as that is safe."""
        if self._ports.node in (volume.left_on or ()) and volume.uuid not in self._cleaning:
            self._cleaning.add(volume.uuid)
            work = self._clean_up(volume.name, volume.uuid)
            self._track(
                spawn(work, name=f"copy of volume {volume.name}", on_failure=self._on_failure)
            )

    async def _clean_up(self, name: str, uuid: str) -> None:
        ports = self._ports
        try:
            while (volume := ports.state().volumes.get(name)) and volume.uuid == uuid:
                if ports.node not in (volume.left_on or ()):
                    return
                try:
                    await self._delete_copy(volume)
                except BlixardError as error:
                    _log.warning("failed to delete an obsolete copy", volume=name, error=str(error))
                await self._wait_for_change(volume)
        finally:
            self._cleaning.discard(uuid)

    async def _wait_for_change(self, volume: VolumeRecord) -> None:
        ports = self._ports
        with suppress(TimeoutError):
            async with asyncio.timeout(CLEANUP_RETRY_SECONDS):
                async for _ in ports.watch(lambda: (ports.state().volumes,)):
                    if ports.state().volumes.get(volume.name) != volume:
                        return
                await asyncio.Event().wait()  # The node is stopping.

    async def _delete_copy(self, volume: VolumeRecord) -> None:
        ports, vm = self._ports, self._ports.state().vm_by_volume(volume.name)
        if not self._is_obsolete(volume):
            return
        # A migration or a failover of the VM to this node writes the same path under the VM's lock.
        async with self._lock(volume.uuid), ports.vm_locks.lock(vm.uuid) if vm else nullcontext():
            await ports.read_index()
            if ports.state().volumes.get(volume.name) != volume or not self._is_obsolete(volume):
                return
            for layout in (ports.pools.paths.data, *await ports.pools.available_layouts()):
                await _remove_draft(_draft_path(layout.volume(volume.uuid)))
            if volume.node != ports.node:
                await ports.volumes.discard(volume.uuid)
        await ports.propose(ForgetVolumeCopy(volume.name, volume.uuid, volume.revision))

    def _is_obsolete(self, volume: VolumeRecord) -> bool:
        """Return whether nothing needs this node's copy. The new copy must be confirmed first."""
        state, node = self._ports.state(), self._ports.node
        move = pending_move(state, volume)
        is_confirmed = volume.report.state is VolumeState.READY
        return (
            (is_confirmed or volume.deleting or volume.node == node)
            and not (move and move.target == node)
            and not has_other_files(state, volume, node)
            and not must_wait(state, node, Cause.EXPIRED)
        )

    def _lock(self, uuid: str) -> asyncio.Lock:
        return self._locks.setdefault(uuid, asyncio.Lock())

    def _track(self, task: asyncio.Task[None]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def _draft_path(path: Path) -> Path:
    return path.with_suffix(".incoming")


async def _remove_draft(draft: Path) -> None:
    with file_errors(f"removing {draft}"):
        await in_thread(partial(draft.unlink, missing_ok=True))
