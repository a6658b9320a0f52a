"""The files of a node's volumes. Operations on one volume are serialized."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from blixard.hypervisor.contract.backend import Backend, Disk
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.model.errors import BlixardError, Code
from blixard.model.volume import MIB, VolumeRecord


class VolumeFiles:
    """Creates, grows and removes the files of recorded volumes.

    Operations on one volume run in order. An attach therefore waits for a resize that began while
    the volume was detached. If a resize runs after the attach, the resize is performed through the
    VM's domain.

    :param path: returns the path of a volume's file, given the volume's UUID.
    """

    def __init__(self, backend: Backend, path: Callable[[str], Path]) -> None:
        self._backend = backend
        self._path = path
        self._serial = KeyedQueue()

    def path(self, uuid: str) -> Path:
        """Return the path of the volume with this UUID."""
        return self._path(uuid)

    def disk(self, volume: VolumeRecord, *, read_only: bool) -> Disk:
        """Return the volume as a disk of a domain."""
        return Disk(name=volume.name, path=str(self._path(volume.uuid)), read_only=read_only)

    async def ensure_exists(self, volume: VolumeRecord) -> int:
        """Create the volume's file if the volume is new, and return its actual size in MiB.

        :raises BlixardError: FAILED_PRECONDITION if a previously created file is missing or
            damaged. An empty replacement would be mistaken for the data.
        """
        return await self._serial.run(volume.uuid, self._ensure_exists(volume))

    async def grow(self, volume: VolumeRecord, attached_vm: Callable[[], str]) -> None:
        """Grow the file to the recorded size.

        :param attached_vm: called when the operation starts. Returns the UUID of the VM that has
            the volume, or ''.
        """
        await self._serial.run(volume.uuid, self._grow(volume, attached_vm))

    async def remove(self, volume: VolumeRecord) -> None:
        """Remove the file."""
        await self.discard(volume.uuid)

    async def discard(self, uuid: str) -> None:
        """Remove the file of a volume that belongs to another node or no longer exists."""
        await self._serial.run(uuid, self._backend.remove_volume(str(self._path(uuid))))

    async def _ensure_exists(self, volume: VolumeRecord) -> int:
        path = str(self._path(volume.uuid))
        try:
            size = await self._backend.volume_bytes(path)
            if size is None and volume.made:
                raise BlixardError(Code.FAILED_PRECONDITION, f"the file {path} is missing")
            if size is None:
                size = volume.size_mib * MIB
                await self._backend.create_volume(path, size)
        except BlixardError as error:
            raise _volume_error(volume, error) from error
        return size // MIB

    async def _grow(self, volume: VolumeRecord, attached_vm: Callable[[], str]) -> None:
        path = str(self._path(volume.uuid))
        try:
            await self._backend.grow_volume(path, volume.size_mib * MIB, attached_vm())
        except BlixardError as error:
            raise _volume_error(volume, error) from error


def _volume_error(volume: VolumeRecord, error: BlixardError) -> BlixardError:
    message = f"volume {volume.name}: {error.message}"
    return BlixardError(error.code, message, retry_after=error.retry_after)
