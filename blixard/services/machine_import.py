"""A VM from another hypervisor's machine, which arrives as a tar archive. An OVA is one.

The description comes first: an OVF, a configuration of Proxmox or a domain's XML. Then, in any
order, the files that it names, each under its name or its place in `Machine.parts`. An OVF's list
of checksums counts for the files after it. Other members are passed over.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import PurePosixPath

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.images.published import Published
from blixard.images.stored import StoredImage
from blixard.machines import fitting, ovf, reading
from blixard.machines.machine import Machine, Part, words
from blixard.model import requests as r
from blixard.model.boot_state import tpm_in, variables_in
from blixard.model.errors import BlixardError, invalid
from blixard.model.image import ImageFormat
from blixard.model.vm import VmSpec
from blixard.model.vm_archive import refused
from blixard.services.archive_reader import ArchiveReader
from blixard.services.checks_clone import import_changes
from blixard.services.core import Core, Request
from blixard.services.vm_cargo import Cargo
from blixard.services.vm_export import scratch
from blixard.services.vm_landing import Landing, made_by
from blixard.vm.flatten import flatten

SMALL_MAX = 64 << 20
"""Of a volume with variables or a TPM's state: storage gives Proxmox 4 MiB or so for each."""
MEMBERS_MAX = 256


async def import_machine(
    ctx: Request, request: r.ImportVmRequest, reader: ArchiveReader, cargo: Cargo
) -> r.VmReply:
    """The VM, and what differs as warnings. A dry run reads no further than to the first disk."""
    core = ctx.core
    first = await reader.member()
    assert first is not None, "its name was seen"
    machine = await in_thread(
        partial(reading.read, await reader.whole(*first, reading.DESCRIPTION_MAX))
    )
    spec = fitting.spec_for(machine, request.name or fitting.name_for(machine), core.state.macs)
    spec = replace(spec, nics=fitting.on_networks(spec.nics, request.networks))
    spec = replace(spec, **import_changes(request))
    landing = Landing(ctx, spec, request.power, volumes=[one.volume for one in spec.disks])
    landing.check(cargo, machine.disks[0].size_bytes)
    files = _Files(core, machine, spec, reader, cargo)
    await files.take_in(disks=not request.dry_run)
    if request.dry_run:
        vm = landing.foresee(cargo, machine.disks[0].size_bytes)
        return r.VmReply(vm=vm, warnings=fitting.differences(machine, vm.spec, cargo.boot_state))
    made = made_by(core, await landing.commit(files.root_disk(), cargo), spec.name)
    differences = fitting.differences(machine, made.spec if made.node else spec, cargo.boot_state)
    return r.VmReply(vm=made, warnings=(*differences, *files.unchecked))


class _Files:
    """The members after the description."""

    def __init__(
        self, core: Core, machine: Machine, spec: VmSpec, reader: ArchiveReader, cargo: Cargo
    ) -> None:
        self._core, self._machine, self._reader, self._cargo = core, machine, reader, cargo
        self._volumes = dict(zip(machine.disks[1:], spec.disks, strict=True))
        self._due = dict(enumerate(machine.parts))
        self._sums: dict[str, tuple[str, str]] = {}
        self._root: StoredImage | None = None
        self.unchecked: tuple[str, ...] = ()

    async def take_in(self, *, disks: bool) -> None:
        """To the archive's end, or without `disks` to the first one."""
        for _ in range(MEMBERS_MAX):
            member = await self._reader.member()
            if member is None:
                return await self._reader.drain()
            name, size = member
            part = self._part_named(name)
            if part is None:
                await self._other(name, size)
            elif part not in self._machine.disks:
                await self._state(part, size)
            elif disks:
                await self._disk(part, size)
            else:
                return None
        raise refused(f"has more than {MEMBERS_MAX} members")

    def root_disk(self) -> StoredImage:
        """:raises BlixardError: INVALID_ARGUMENT unless all disks have come."""
        for part in self._due.values():
            if part in self._machine.disks:
                raise refused(f"lacks {words(part.file_name)}, the file of disk {part.label}")
        assert self._root is not None, "it is one of them"
        return self._root

    def _part_named(self, name: str) -> Part | None:
        base = PurePosixPath(name).name
        places = [n for n, part in self._due.items() if base in {str(n), part.file_name}]
        if len(places) > 1:
            raise refused(f"has {words(base)}, which is the name of {len(places)} files")
        return self._due.pop(places[0]) if places else None

    async def _other(self, name: str, size: int) -> None:
        if not name.lower().endswith(".mf"):
            async for _ in self._reader.content(name, size):
                pass
            return
        self._sums = ovf.sums(await self._reader.whole(name, size, reading.DESCRIPTION_MAX))
        if len(self._due) < len(self._machine.parts):
            self.unchecked = (f"{words(name)} came after a disk, which is not checked by it",)

    async def _disk(self, part: Part, size: int) -> None:
        stored = await self._store(part, size)
        if part is self._machine.disks[0]:
            self._root = stored
            return
        async with self._cargo.volume(self._volumes[part].volume) as fd:
            await self._write_out(stored, fd, ImageFormat.QCOW2)

    async def _state(self, part: Part, size: int) -> None:
        if part.format == ImageFormat.RAW:
            data = await self._reader.whole(words(part.file_name), size, SMALL_MAX)
        else:
            stored = await self._store(part, size)
            if stored.virtual_size_bytes > SMALL_MAX:
                raise refused(f"has a disk where {part.label} belongs: {words(part.file_name)}")
            async with scratch(self._core) as file:
                await self._write_out(stored, file.fileno(), ImageFormat.RAW)
                data = await in_thread(partial(os.pread, file.fileno(), SMALL_MAX, 0))
        state = self._cargo.boot_state
        if part is self._machine.variables:
            self._cargo.boot_state = replace(state, variables=variables_in(data))
        else:
            self._cargo.boot_state = replace(state, tpm=tpm_in(data))

    async def _store(self, part: Part, size: int) -> StoredImage:
        """Every disk passes through the store, which judges and converts strangers' files."""
        declared = part.format if part.format in tuple(ImageFormat) else ""
        with _about(part):
            upload = await self._core.images.begin(
                size=size, declared_format=declared, published=Published()
            )
            async with upload:
                async for data in self._checked(part, size):
                    await upload.write(data)
                return await upload.commit()

    async def _checked(self, part: Part, size: int) -> AsyncIterator[bytes]:
        algorithm, expected = self._sums.get(part.file_name, ("", ""))
        hashed = hashlib.new(algorithm) if algorithm else None
        async for data in self._reader.content(words(part.file_name), size):
            if hashed is not None:
                await in_thread(partial(hashed.update, data))
            yield data
        if hashed is not None and hashed.hexdigest() != expected:
            why = f"it is damaged: its {algorithm.upper()} is not the one in the .mf file"
            raise invalid("source", why)

    async def _write_out(self, stored: StoredImage, fd: int, to: ImageFormat) -> None:
        async def always(done: int, total: int) -> bool:
            return True  # the call's end cancels it

        size, format_ = stored.virtual_size_bytes, stored.format.value
        async with self._core.images.hold(stored.sha256) as path:
            await flatten(path, size, fd, proceed=always, format_=format_, own=True, to=to.value)


@contextmanager
def _about(part: Part) -> Iterator[None]:
    """Name the file in what the store says of it."""
    try:
        yield
    except BlixardError as error:
        if error.field not in {"source", "format", "size"}:
            raise
        message = f"{words(part.file_name)} ({part.label}): {error.message}"
        raise BlixardError(error.code, message, retry_after=error.retry_after) from error
