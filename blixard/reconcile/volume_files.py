"""The files of a node's volumes. Operations on one volume are serialized."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.backend import Backend, Disk
from blixard.hypervisor.host import capture_markers
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.host.live_disks import has_overlay
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.volume import MIB, VolumeRecord
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.pools.foreign_snapshots import retire_copy
from blixard.state.pools.disks import volume_disk


class VolumeFiles:
    """Creates, grows and removes the files of recorded volumes.

    Operations on one volume run in order. Attaching a volume calls `ensure_exists`, and therefore
    waits for a resize that began while the volume was detached. If a resize runs after the attach,
    the resize is performed through the VM's domain.
    """

    def __init__(self, backend: Backend, pools: PoolAccess, gate: DeletionGate) -> None:
        self._gate = gate
        self._backend = backend
        self._pools = pools
        self._serial = KeyedQueue()

    def path(self, volume: VolumeRecord) -> Path:
        """Return the path of a volume's file."""
        return self._pools.paths.disk(volume_disk(volume))

    def disk(self, volume: VolumeRecord, *, read_only: bool) -> Disk:
        """Return the volume as a disk of a domain."""
        return Disk(name=volume.name, path=str(self.path(volume)), read_only=read_only)

    async def ensure_exists(self, volume: VolumeRecord) -> int:
        """Create the volume's file if the volume is new, and return its actual size in MiB.

        :raises BlixardError: FAILED_PRECONDITION if a previously created file is missing or
            damaged. The file is not created again, because an empty volume would hide the loss of
            the data.
        """
        return await self._serial.run(volume.uuid, self._ensure_exists(volume))

    async def grow(self, volume: VolumeRecord, attached_vm: Callable[[], str]) -> None:
        """Grow the file to the recorded size.

        :param attached_vm: called when the operation starts. Returns the UUID of the VM that has
            the volume, or ''.
        """
        await self._serial.run(volume.uuid, self._grow(volume, attached_vm))

    async def discard(self, uuid: str, *, with_shared: bool = False) -> None:
        """Remove this node's files of a volume that belongs to another node or no longer exists.

        :param with_shared: include shared pools. Only for a volume that no longer exists.
        """
        paths = self._pools.paths
        layouts = await self._pools.available_layouts(with_shared=with_shared)
        files = [layout.volume(uuid) for layout in (paths.data, *layouts)]
        images = {
            name: paths.disk_layout(name).volume(uuid)
            for name, pool in (paths.state.pools.items() if with_shared else ())
            if not (pool.spec.capabilities.files or await self._pools.blocker([name]))
        }
        data = guest_data.volume_copies(paths, uuid, (*files, *images.values()))
        await self._gate.admit(data, Cause.ORDERED)
        for file in files:
            await self._serial.run(uuid, self._backend.remove_volume(str(file)))
        for name, image in images.items():
            await self._serial.run(uuid, retire_copy(self._backend, paths, name, str(image)))

    async def install(
        self, volume: VolumeRecord, received: Path, check: Callable[[], object]
    ) -> None:
        """Make a file that another node has sent this node's copy of the volume.

        :param check: raises if the move is no longer pending. A guest of this node gets the volume
            only through `ensure_exists`, which cannot run between the check and the rename.
        """
        path = self.path(volume)

        def rename() -> None:
            with file_errors(f"storing {path}"):
                capture_markers.remove(path)
                received.replace(path)
                sync_directory(path.parent)

        async def work() -> None:
            data = guest_data.volume_copies(self._pools.paths, volume.uuid, [path])
            await self._gate.admit(data, Cause.ORDERED)
            check()
            await in_thread(rename)

        await self._serial.run(volume.uuid, work())

    async def _ensure_exists(self, volume: VolumeRecord) -> int:
        path = str(self.path(volume))
        try:
            size = await self._backend.volume_bytes(path)
            if size is None and volume.made:
                raise BlixardError(
                    Code.FAILED_PRECONDITION, f"the file {path} is missing", reason=Reason.DISK_LOST
                )
            if await in_thread(partial(has_overlay, path)):
                message = f"a live copy has not completed the file {path}"
                raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOST)
            if size is None:
                size = volume.size_mib * MIB
                await self._backend.create_volume(path, size)
        except BlixardError as error:
            raise _volume_error(volume, error) from error
        return size // MIB

    async def _grow(self, volume: VolumeRecord, attached_vm: Callable[[], str]) -> None:
        path = str(self.path(volume))
        try:
            await self._backend.grow_volume(path, volume.size_mib * MIB, attached_vm())
        except BlixardError as error:
            raise _volume_error(volume, error) from error


def _volume_error(volume: VolumeRecord, error: BlixardError) -> BlixardError:
    message = f"volume {volume.name}: {error.message}"
    return BlixardError(error.code, message, retry_after=error.retry_after, reason=error.reason)
