"""The standby copies that a node keeps of other nodes' VMs, and how one becomes the VM."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.standby import boot
from blixard.standby import index as index_file
from blixard.standby.copy import Copy
from blixard.standby.disks import Disks, file_errors
from blixard.standby.index import ROOT, Damaged, Point
from blixard.vm import boot_state
from blixard.vm.checkpoints import Checkpoints
from blixard.vm.files import (
    PRIVATE_MODE,
    commit_partial,
    fsync_path,
    make_directory,
    partial_path,
    remove_directory,
)
from blixard.vm.layout import Layout

_COPY_BYTES = 1 << 20
_UUID = "-".join("?" * count for count in (8, 4, 4, 4, 12))
"""Whatever else is there, as lost+found, is not ours."""


def _nothing() -> None:
    pass


class StandbyStore:
    """All methods raise BlixardError alone.

    :param image_path: where an image lies, by its SHA-256. A root disk needs its own there.
    """

    def __init__(
        self, layout: Layout, backend: Checkpoints, image_path: Callable[[str], Path]
    ) -> None:
        self._layout = layout
        self._backend = backend
        self._image_path = image_path
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._interrupts: dict[str, Callable[[], None]] = {}

    @asynccontextmanager
    async def opened(
        self, uuid: str, *, interrupt: Callable[[], None] = _nothing
    ) -> AsyncIterator[Copy]:
        """The copy of a VM, for the block alone; yet to be loaded.

        :param interrupt: called when somebody else wants it.
        """
        self._interrupts.get(uuid, _nothing)()
        async with self._locks.setdefault(uuid, asyncio.Lock()):
            self._interrupts[uuid] = interrupt
            try:
                with file_errors("keeping the copy"):
                    yield Copy(Disks(self._layout.standby / uuid, self._backend, self._image_path))
            finally:
                del self._interrupts[uuid]

    async def uuids(self) -> set[str]:
        """The VMs of which there is anything here."""
        with file_errors("listing the copies"):
            return await in_thread(lambda: {path.name for path in self._layout.standby.glob(_UUID)})

    async def whole(self, uuid: str) -> Point | None:
        """The checkpoint that `hand_over` would give, or has given; None where there is none."""
        with file_errors("reading the copy"):
            return (await in_thread(partial(index_file.read, self._layout.standby / uuid))).whole

    async def remove(self, uuid: str, *, unless: Callable[[], bool] = bool) -> None:
        """Remove the copy of a VM. `unless` is asked when nobody else has it."""
        async with self.opened(uuid) as copy:
            if not unless():
                if await in_thread(copy.directory.exists):
                    await in_thread(partial(index_file.forget, copy.directory))
                await in_thread(partial(remove_directory, copy.directory))

    async def hand_over(self, vm: VmRecord, volumes: Collection[str]) -> Point:
        """Make the newest whole copy the VM's own root disk, volumes and boot state on this node.

        All is durable on return. After a crash or an error, call it again; once it has returned,
        it only gives the same checkpoint. Nobody can write the copy any more whose permit is not
        newer than that of `vm`.

        :param volumes: the UUIDs of those that are wanted. Others go with the copy; one that is not
            in it gets no file.
        :raises BlixardError: FAILED_PRECONDITION where there is no whole copy, it is damaged, or a
            file lies where one of its disks belongs; RESOURCE_EXHAUSTED for a full disk.
        """
        async with self.opened(vm.uuid) as copy:
            await in_thread(copy.load)
            if (point := copy.index.whole) is None:
                why = f"this node has no whole copy of VM {vm.name}"
                raise BlixardError(Code.FAILED_PRECONDITION, why)
            if copy.index.handed:
                return point
            places = {ROOT: self._layout.vm(vm.uuid).disk}
            places |= {one: self._layout.volume(one) for one in point.volumes if one in volumes}
            if copy.index.sealed is None:
                await in_thread(partial(_check_free, places.values()))
                await copy.merge()
                await in_thread(partial(boot.read, copy.directory, point))
                await copy.save(replace(copy.index, arriving=None, sealed=vm.permit_epoch))
            await in_thread(partial(self._place, vm, copy.directory, point, places))
            await copy.save(replace(copy.index, handed=True))
            return point

    def _place(self, vm: VmRecord, directory: Path, point: Point, places: dict[str, Path]) -> None:
        for key, place in places.items():
            source = directory / point.disks[key].file
            if source.exists():
                make_directory(place.parent)
                _move(source, place)
            elif not place.exists():
                raise Damaged(source, "is missing")
            fsync_path(place.parent)
        state, files = boot.read(directory, point), self._layout.vm(vm.uuid)
        boot_state.write(files, state, secure_boot=vm.spec.secure_boot)


def _check_free(places: Collection[Path]) -> None:
    for place in places:
        if place.exists():
            why = f"{place} is in the way of the copy: it is never overwritten"
            raise BlixardError(Code.FAILED_PRECONDITION, why)


def _move(source: Path, place: Path) -> None:
    """Also to another file system, where zeros become holes."""
    try:
        source.rename(place)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
    else:
        return
    partial_path(place).touch(PRIVATE_MODE)
    with source.open("rb") as old, partial_path(place).open("wb") as new:
        while data := old.read(_COPY_BYTES):
            if data.count(0) == len(data):
                new.seek(len(data), 1)
            else:
                new.write(data)
        new.truncate()
    commit_partial(place)
    source.unlink()
