"""Reads a restored VM's files from a backup store, and stages them until they are committed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TypeVar

import structlog
from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.backups import contents
from blixard.backups.manifest import LIST_SPAN, Body, Content
from blixard.backups.packs import Damaged
from blixard.backups.together import each
from blixard.backups.visit import Store, Visit
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.checkpoints import READ_BYTES_MAX
from blixard.hypervisor.disks.staging import STALE_SECONDS, Staging, stale
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import translate_os_error
from blixard.images.blobs.errors import free_bytes
from blixard.images.blobs.stored import StoredImage
from blixard.images.blobs.verify import Progress
from blixard.model.boot_state import BootState, tpm_in
from blixard.model.errors import BlixardError, Code
from blixard.model.sizes import format_mib
from blixard.model.vm import VmSpec
from blixard.model.volume import MIB
from blixard.services.base.node_context import Core

T = TypeVar("T")

_log = structlog.get_logger(__name__)

_SURE = set(Code) - {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.INTERNAL}
"""Errors after which a proposed command is certain not to be applied."""
_under_way: set[str] = set()


class Unpacking:
    """Writes the content of a backup to this node's disk. Methods may also raise `Damaged`."""

    def __init__(self, core: Core, visit: Visit, body: Body, progress: Progress) -> None:
        self._core, self._visit, self._body, self._progress = core, visit, body, progress
        self._done_bytes = self._total_bytes = 0

    async def check(self, only: Sequence[Content] = ()) -> None:
        """Raise for known damage or a lack of disk space, before gigabytes are written.

        :param only: the contents that will be written, if not all disks.
        """
        body = self._body
        disks = only or [body.root, *(volume.content for volume in body.volumes)]
        self._total_bytes = await self._visit.run(
            lambda store: sum(contents.data_bytes(store.pieces, content) for content in disks)
        )
        rest = [body.variables, body.tpm]
        if await self._core.images.get(body.image.sha256) is None:
            rest.append(body.image.content)
        for content in rest:
            await self._visit.run(partial(_check_known_damage, content=content))
        free = await _local(partial(free_bytes, self._core.files.vms))
        if self._total_bytes > free:  # running guests would pause on a full disk
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"the backup's disks need {format_mib(-(-self._total_bytes // MIB))}, and "
                f"{self._core.node} has {format_mib(free // MIB)} free: choose another node",
                field="node",
            )

    async def image(self) -> StoredImage:
        """Import the backup's image into this node's image store, unless it is already there."""
        image, images = self._body.image, self._core.images
        if (stored := await images.get(image.sha256)) is not None:
            return stored
        self._total_bytes += image.content.size_bytes
        upload = await images.begin(
            size=None, declared_format=image.format.value, expected_sha256=image.sha256
        )
        async with upload:
            for place in range(-(-image.content.size_bytes // LIST_SPAN)):
                data = await self._visit.run(partial(_span, content=image.content, place=place))
                await upload.write(data)
                self._count(len(data))
            return await upload.commit()

    async def disks(self, staging: Staging, volumes: Sequence[str], spec: VmSpec) -> None:
        """Write the root disk, the volumes, the UEFI variables and the TPM state.

        :param volumes: the UUIDs of the restored volumes.
        """
        body, disk = self._body, staging.files.disk
        await self._disk(disk, body.root, self._overlay(disk))
        for uuid, volume in zip(volumes, body.volumes, strict=True):
            await self.volume(staging, uuid, volume.content)
        variables, tpm = [
            await self._visit.run(partial(_span, content=content, place=0))
            for content in (body.variables, body.tpm)
        ]
        if tpm_in(tpm) != tpm:
            raise Damaged("contains a TPM state that swtpm did not write")
        state = BootState(variables=variables, tpm=tpm if spec.tpm else b"")
        await _local(partial(nvram_tpm.write, staging.files, state, secure_boot=spec.secure_boot))

    async def volume(self, staging: Staging, uuid: str, content: Content) -> None:
        """Write one of the backup's volumes, as the volume with that UUID."""
        await self._disk(await _local(partial(staging.add_volume, uuid)), content, None)

    async def root_as_volume(self, staging: Staging, uuid: str) -> None:
        """Write the root disk, merged with its image, as the volume with that UUID."""
        stored = await self.image()
        path = await _local(partial(staging.add_volume, uuid))
        async with self._core.image_ports.copies.keep(stored.sha256):
            await self._core.hypervisor().volume_from_image(self._overlay(path))
        await self._disk(path, self._body.root, None, prefilled=True)

    def _overlay(self, path: Path) -> Overlay:
        body = self._body
        return Overlay(
            path=str(path),
            base_path=str(self._core.images.path(body.image.sha256)),
            base_format=body.image.format.value,
            size_bytes=body.root.size_bytes,
        )

    async def _disk(
        self, path: Path, content: Content, base: Overlay | None, *, prefilled: bool = False
    ) -> None:
        """Write a disk. If `prefilled`, the file holds image data, so zeros are written too."""
        disks = self._core.hypervisor()
        async with disks.write_disk(str(path), content.size_bytes, base=base) as writer:

            async def write(place: int) -> None:
                runs = await self._visit.run(
                    lambda store: contents.runs_of(store.pieces, content, place, READ_BYTES_MAX)
                )
                for offset, run in runs:
                    if isinstance(run, bytes):
                        await writer.write(offset, run)
                        self._count(len(run))
                    elif base is not None or prefilled:
                        await writer.zero(offset, run)

            await each(sorted(content.lists), write)

    def _count(self, done_bytes: int) -> None:
        self._done_bytes += done_bytes
        self._progress(self._done_bytes, self._total_bytes)


class Stage:
    """The `Staging` directory of a restore in progress."""

    def __init__(self, core: Core, id_: str) -> None:
        self._core = core
        self.staging = Staging(core.files.vms, id_)
        self.perhaps_named = False

    async def commit(self, propose: Callable[[], Awaitable[T]]) -> T:
        """Finish the staged files and propose their command. :raises BlixardError: if it fails."""
        await _local(self.staging.finish)
        self.perhaps_named = True
        try:
            return await propose()
        except BlixardError as error:
            self.perhaps_named = error.code not in _SURE
            raise

    async def keep_only_volumes(self) -> None:
        """Remove the directory after a commit that recorded volumes and no VM."""
        recorded = {volume.uuid for volume in self._core.machine.state.volumes.values()}
        await _local(partial(self.staging.discard, recorded))


@asynccontextmanager
async def staged(core: Core, id_: str) -> AsyncIterator[Stage]:
    """Provide an empty staging directory, removed on exit unless a command may refer to it."""
    stage = Stage(core, id_)
    _under_way.add(id_)
    try:
        await _local(stage.staging.make)
        yield stage
    finally:
        _under_way.discard(id_)
        if not stage.perhaps_named:
            await _local(stage.staging.discard)


async def remove_leftovers(core: Core) -> None:
    """Remove the files of restores that were interrupted by a crash or whose command was lost."""
    found = await _local(partial(stale, core.files.vms))
    found = [staging for staging in found if staging.id not in _under_way]
    if not found:
        return
    await core.consensus.read_index()
    state = core.machine.state
    named = {vm.restoring.id for vm in state.vms.values() if vm.restoring is not UNSET}
    volumes = {volume.uuid for volume in state.volumes.values()}
    for staging in found:
        if staging.id not in named:
            await _local(partial(staging.discard, volumes))
            _log.info("removed the files of an interrupted restore", id=staging.id)


async def keep_tidy(core: Core) -> None:
    """Run `remove_leftovers` now and then periodically."""
    while True:
        try:
            await remove_leftovers(core)
        except BlixardError as error:
            _log.warning("failed to remove the files of interrupted restores", error=str(error))
        await asyncio.sleep(STALE_SECONDS)


async def _local(call: Callable[[], T]) -> T:
    try:
        return await in_thread(call)
    except OSError as error:
        raise translate_os_error(error, "cannot stage the restored files") from error


def _check_known_damage(store: Store, content: Content) -> None:
    contents.check_known_damage(store.pieces, content)


def _span(store: Store, content: Content, place: int) -> bytes:
    return contents.span_of(store.pieces, content, place)
