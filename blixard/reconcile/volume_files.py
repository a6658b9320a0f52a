"""A node's volumes as files: one piece of work at a time for each."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.model.volume import MIB, VolumeRecord
from blixard.vm.backend import Backend, Disk
from blixard.vm.serial import SerialWork


class VolumeFiles:
    """What is done to the files of recorded volumes.

    The work for one volume is done in turn: whoever attaches it to a VM comes after a growth
    that began while it was free, and whoever then grows it knows the VM.

    :param path: where the file of a volume lies, by its UUID.
    """

    def __init__(self, backend: Backend, path: Callable[[str], Path]) -> None:
        self._backend = backend
        self._path = path
        self._serial = SerialWork()

    def path(self, uuid: str) -> Path:
        """The file of the volume with this UUID."""
        return self._path(uuid)

    def disk(self, volume: VolumeRecord, *, read_only: bool) -> Disk:
        """The volume as a disk of a domain."""
        return Disk(name=volume.name, path=str(self._path(volume.uuid)), read_only=read_only)

    async def make(self, volume: VolumeRecord) -> int:
        """Make the file of a new volume; the size that it has, in MiB.

        :raises BlixardError: FAILED_PRECONDITION where a file that was there is missing or
            damaged: an empty one in its place would pass for the data.
        """
        return await self._serial.run(volume.uuid, self._make(volume))

    async def grow(self, volume: VolumeRecord, holder: Callable[[], str]) -> None:
        """Give the file the recorded size.

        :param holder: asked when it is this work's turn: the UUID of the VM that has the
            volume, or ''.
        """
        await self._serial.run(volume.uuid, self._grow(volume, holder))

    async def remove(self, volume: VolumeRecord) -> None:
        """Remove the file."""
        path = str(self._path(volume.uuid))
        await self._serial.run(volume.uuid, self._backend.remove_volume(path))

    async def discard(self, uuid: str) -> None:
        """Remove the file of a volume that is another node's, or nobody's."""
        await self._serial.run(uuid, self._backend.remove_volume(str(self._path(uuid))))

    async def _make(self, volume: VolumeRecord) -> int:
        path = str(self._path(volume.uuid))
        try:
            size = await self._backend.volume_bytes(path)
            if size is None and volume.made:
                raise BlixardError(Code.FAILED_PRECONDITION, f"its file {path} is missing")
            if size is None:
                size = volume.size_mib * MIB
                await self._backend.create_volume(path, size)
        except BlixardError as error:
            raise _of(volume, error) from error
        return size // MIB

    async def _grow(self, volume: VolumeRecord, holder: Callable[[], str]) -> None:
        path = str(self._path(volume.uuid))
        try:
            await self._backend.grow_volume(path, volume.size_mib * MIB, holder())
        except BlixardError as error:
            raise _of(volume, error) from error


def _of(volume: VolumeRecord, error: BlixardError) -> BlixardError:
    message = f"volume {volume.name}: {error.message}"
    return BlixardError(error.code, message, retry_after=error.retry_after)
