"""Imports a VM from another hypervisor, which arrives as a tar archive such as an OVA.

The archive contains a description: an OVF, a Proxmox configuration or libvirt domain XML. The
description refers to other files, which follow it in any order. Normally these files have their
original names. If the Blixard client built the archive, each file's name is a number: the file's
position among the files that the description refers to (see `blixard.foreign_vms.upload`). Every
checksum in an OVF manifest (the .mf file) is verified, wherever the manifest is in the archive.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator
from functools import partial

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.foreign_vms import conversion, detect, manifest, upload
from blixard.foreign_vms.machine import Machine, MachineFile, base_name, sanitize
from blixard.foreign_vms.manifest import Digests, Manifest
from blixard.foreign_vms.upload import DiskSample
from blixard.images.blobs.stored import StoredImage
from blixard.images.formats.containers import FLATTEN_HINT
from blixard.images.formats.detect import HEADER_BYTES
from blixard.model import requests as r
from blixard.model.errors import BlixardError, invalid
from blixard.model.formats.boot_state import tpm_in, variables_in
from blixard.model.formats.vm_archive import refused
from blixard.model.image import ImageFormat
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm import VmSpec
from blixard.model.volume import MIB
from blixard.scheduler.vm import identity
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.importing import foreign_disks
from blixard.services.importing.archive_reader import ArchiveReader
from blixard.services.importing.export import scratch_file
from blixard.services.importing.extra_disks import ExtraDisks
from blixard.services.importing.foreign_upload import VmDescription
from blixard.services.importing.register import VmRegistration, created_vm
from blixard.services.importing.vlans import with_vlan_networks
from blixard.services.validation.clone import import_overrides

STATE_FILE_BYTES_MAX = 64 << 20
"""The size limit for a UEFI variable store or TPM state. Proxmox allocates about 4 MiB for each."""


async def import_foreign_vm(
    ctx: CallContext,
    request: r.ImportVmRequest,
    description: VmDescription,
    reader: ArchiveReader,
    extra_disks: ExtraDisks,
) -> r.VmReply:
    """Import the VM, and warn about differences between its description and the new VM.

    A dry run checks the disks but stores nothing.
    """
    node_ctx = ctx.node_ctx
    machine = await in_thread(partial(detect.read, description.data, request.root_disk))
    spec = conversion.spec_for(
        machine, request.name or conversion.name_for(machine), node_ctx.state.macs
    )
    spec = identity.without_used_smbios(node_ctx.state, spec)
    spec = with_vlan_networks(ctx, machine, spec)
    networks = conversion.connected_networks(machine, request.networks)
    spec = replace(spec, nics=conversion.assign_networks(spec.nics, networks))
    spec = conversion.with_overrides(spec, import_overrides(request))
    registration = VmRegistration(
        ctx, spec, request.power, volumes=[disk.volume for disk in spec.disks], machine=machine
    )
    registration.check(extra_disks, machine.disks[0].size_bytes)
    checksums = _ChecksumVerifier(machine, description)
    files = _ArchiveFiles(node_ctx, machine, spec, reader, extra_disks, checksums)
    await files.read_all(dry_run=request.dry_run)
    if request.dry_run:
        vm = registration.preview(extra_disks, files.root_size_bytes())
    else:
        vm = created_vm(
            node_ctx, await registration.commit(files.root_disk(), extra_disks), spec.name
        )
    spec = vm.spec if vm.node else spec
    differences = await in_thread(
        partial(conversion.differences, machine, spec, extra_disks.boot_state)
    )
    return r.VmReply(vm=vm, warnings=(*files.warnings(), *checksums.warnings(), *differences))


class _ChecksumVerifier:
    """Verifies the files of an archive against its manifest."""

    def __init__(self, machine: Machine, description: VmDescription) -> None:
        self._machine, self._description = machine, description
        self._manifest = Manifest()
        self._hashed: list[tuple[tuple[str, ...], Digests, str]] = []
        # In an archive that the Blixard client built, the manifest comes first. In an OVA it may be
        # the last member.
        self._manifest_may_follow = machine.is_ovf and description.name != upload.DESCRIPTION
        self._manifest_bytes = 0

    async def read_manifest(self, reader: ArchiveReader, name: str, size: int) -> None:
        """Read the manifest whose header the reader has just read."""
        data = await reader.read_member(
            sanitize(name), size, manifest.BYTES_MAX - self._manifest_bytes
        )
        self._manifest_bytes += size
        await in_thread(partial(self._manifest.add, data))

    async def verify_stream(
        self, names: tuple[str, ...], display_name: str, content: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        """Yield a file's content, and raise at the end if its checksum does not match."""
        algorithms = self._manifest.algorithms(names)
        if self._manifest_may_follow and not self._manifest.present:
            algorithms.update(manifest.COMMON_ALGORITHMS)
        digests = Digests(algorithms)
        async for data in content:
            if digests:
                await in_thread(partial(digests.update, data))
            yield data
        self._manifest.verify(names, digests, display_name)
        self._hashed.append((names, digests, display_name))

    def finish(self) -> None:
        """Verify the description, and the files that came before the manifest. Blocking."""
        for hashed in self._hashed:
            self._manifest.verify(*hashed)
        if self._machine.is_ovf:
            names = self._manifest.description_names(base_name(self._description.name))
            digests = Digests(self._manifest.algorithms(names))
            digests.update(self._description.data)
            self._manifest.verify(names, digests, names[0])

    def warnings(self) -> Iterator[str]:
        """Yield a warning for each disk that the manifest does not cover."""
        for part in self._machine.parts if self._manifest.present else ():
            if not self._manifest.algorithms(part.file_names):
                yield (
                    f"{_describe_part(part)} was not verified: the .mf file has no checksum for it"
                )


class _ArchiveFiles:
    """The members of the archive other than the description."""

    def __init__(
        self,
        node_ctx: NodeContext,
        machine: Machine,
        spec: VmSpec,
        reader: ArchiveReader,
        extra_disks: ExtraDisks,
        checksums: _ChecksumVerifier,
    ) -> None:
        self._node_ctx, self._machine, self._reader, self._extra_disks = (
            node_ctx,
            machine,
            reader,
            extra_disks,
        )
        self._checksums = checksums
        self._volumes = dict(zip(machine.disks[1:], spec.disks, strict=True))
        self._expected = dict(enumerate(machine.parts))
        self._received: set[str] = set()
        self._root: StoredImage | None = None
        self._sizes: dict[MachineFile, int] = {}
        self._warnings: dict[MachineFile, str] = {}

    async def read_all(self, *, dry_run: bool) -> None:
        """Read the archive to its end.

        :raises BlixardError: if the archive is incomplete or damaged.
        """
        while (member := await self._reader.next_member()) is not None:
            path, size = member
            name = base_name(path)
            sampled = dry_run and name.endswith(upload.SAMPLE_SUFFIX)
            part = self._find_part(name.removesuffix(upload.SAMPLE_SUFFIX) if sampled else name)
            if part is None:
                await self._read_other_file(name, size)
            elif sampled:
                data = await self._reader.read_member(sanitize(name), size, upload.SAMPLE_BYTES_MAX)
                self._inspect(part, DiskSample.decode(data))
            elif part not in self._machine.disks:
                await self._read_state_file(part, size)
            elif not dry_run:
                await self._store_disk(part, size)
            elif size and not self._sizes and not await self._reader.peek(1):
                self._expected[self._machine.parts.index(part)] = part
                break  # in a dry run, the archive may end after the first disk's header
            else:
                self._inspect(part, await self._sample_disk(part, size))
        await self._reader.skip_trailer()
        await in_thread(self._checksums.finish)
        for part in self._expected.values():
            if part not in self._machine.disks:
                continue
            if not dry_run or self._sizes:
                raise refused(
                    f"is missing {sanitize(part.file_name)}, the file of disk {part.label}"
                )
            if part.backing_file:
                raise _backing_file_error(part)

    def root_disk(self) -> StoredImage:
        """Return the stored root disk. Available after `read_all`, except in a dry run."""
        assert self._root is not None, "an archive without a root disk was rejected"
        return self._root

    def root_size_bytes(self) -> int:
        """Return the root disk's real size if known, otherwise the size in the description."""
        root = self._machine.disks[0]
        return self._sizes.get(root) or root.size_bytes

    def warnings(self) -> Iterator[str]:
        """Yield warnings about problems that were found in the disk files themselves."""
        for part in self._machine.disks:
            if part in self._warnings:
                yield self._warnings[part]
            if 0 < (size := self._sizes.get(part, 0)) <= part.size_bytes - MIB:
                yield (
                    f"disk {part.label} uses the actual size of its file's content, "
                    f"{format_bytes(size)}, instead of {format_bytes(part.size_bytes)} from the "
                    "description"
                )

    def _find_part(self, name: str) -> MachineFile | None:
        indexes = [n for n, part in self._expected.items() if name in {str(n), *part.file_names}]
        if len(indexes) > 1:
            raise refused(
                f"contains {sanitize(name)}, which matches {len(indexes)} files in the description"
            )
        if not indexes:
            if name in self._received:
                raise refused(f"contains several files named {sanitize(name)}: keep only one")
            return None
        self._received.add(name)
        return self._expected.pop(indexes[0])

    def _verified_content(self, part: MachineFile, size: int) -> AsyncIterator[bytes]:
        content = self._reader.stream_member(sanitize(part.file_name), size)
        return self._checksums.verify_stream(part.file_names, _describe_part(part), content)

    async def _read_other_file(self, name: str, size: int) -> None:
        if name.lower().endswith(".mf"):
            await self._checksums.read_manifest(self._reader, name, size)
            return
        content = self._reader.stream_member(sanitize(name), size)
        async for _ in self._checksums.verify_stream((name,), name, content):
            pass

    async def _sample_disk(self, part: MachineFile, size: int) -> DiskSample:
        head = tail = b""
        async for data in self._verified_content(part, size):
            head += data[: upload.HEAD_BYTES - len(head)]
            tail = (tail + data[-upload.TAIL_BYTES :])[-upload.TAIL_BYTES :]
        return DiskSample(size, head, tail)

    def _inspect(self, part: MachineFile, sample: DiskSample) -> None:
        if sample.size:
            self._record_disk_info(part, sample.head, foreign_disks.inspect_disk(part, sample))
        # A dry run accepts an empty file, so that a user can try out a description before the disks
        # have been copied.
        elif part.backing_file:
            raise _backing_file_error(part)
        else:
            self._sizes[part] = 0
            self._warnings[part] = (
                f"{_describe_part(part)} is an empty file, which the actual import will reject"
            )

    def _record_disk_info(self, part: MachineFile, head: bytes, size_bytes: int) -> None:
        self._sizes[part] = size_bytes
        if size_bytes and part in self._volumes:
            self._extra_disks.set_size(self._volumes[part].volume, size_bytes)
        if apparent := foreign_disks.apparent_format(part, head):
            self._warnings[part] = (
                f"disk {part.label} is raw according to the description and is copied byte for "
                f"byte, although its first bytes look like another format ({apparent})"
            )

    async def _store_disk(self, part: MachineFile, size: int) -> None:
        head = await self._reader.peek(min(size, HEADER_BYTES))
        stored = await foreign_disks.store_disk(
            self._node_ctx, part, size, head, self._verified_content(part, size)
        )
        self._record_disk_info(part, head, stored.virtual_size_bytes)
        if part is self._machine.disks[0]:
            self._root = stored
            return
        async with self._extra_disks.create_volume(self._volumes[part].volume) as fd:
            await foreign_disks.copy_to_file(self._node_ctx, stored, fd, ImageFormat.QCOW2)

    async def _read_state_file(self, part: MachineFile, size: int) -> None:
        too_large = refused(
            f"contains a disk where {part.label} is expected: {sanitize(part.file_name)}"
        )
        if part.format == ImageFormat.RAW:
            if size > STATE_FILE_BYTES_MAX:
                raise too_large
            data = b"".join([block async for block in self._verified_content(part, size)])
        else:
            content = self._verified_content(part, size)
            stored = await foreign_disks.store_disk(self._node_ctx, part, size, b"", content)
            if stored.virtual_size_bytes > STATE_FILE_BYTES_MAX:
                raise too_large
            async with scratch_file(self._node_ctx) as file:
                await foreign_disks.copy_to_file(
                    self._node_ctx, stored, file.fileno(), ImageFormat.RAW
                )
                data = await in_thread(partial(os.pread, file.fileno(), STATE_FILE_BYTES_MAX, 0))
        state = self._extra_disks.boot_state
        if part is self._machine.variables:
            self._extra_disks.boot_state = replace(state, variables=variables_in(data))
        else:
            self._extra_disks.boot_state = replace(state, tpm=tpm_in(data))


def _describe_part(part: MachineFile) -> str:
    return f"{sanitize(part.file_name)} ({part.label})"


def _backing_file_error(part: MachineFile) -> BlixardError:
    return invalid(
        "",
        f"{_describe_part(part)} has the backing file {part.backing_file}; {FLATTEN_HINT}, and "
        f"pass that file with --file {part.label}=PATH",
    )
