"""Builds the upload for `import_vm`.

A description from another hypervisor (an OVF file, a Proxmox configuration or a libvirt domain XML)
is packed with the VM's parts: its disks, UEFI variables and TPM state. A manifest is the checksum
list (``.mf``) of an OVF file. An uncompressed archive is sent without its zeros.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from blixard.aiokit.blocking import in_thread
from blixard.client.caller import Body
from blixard.client.source_files import Slice, whole_file
from blixard.client.upload import CHUNK_BYTES, FileBody, Progress
from blixard.foreign_vms import detect, sparse_upload, tar_headers, upload
from blixard.foreign_vms.machine import Machine, MachineFile, base_name, sanitize
from blixard.foreign_vms.manifest import Digests, Manifest
from blixard.model.errors import invalid
from blixard.model.formats import vm_archive

_DISK_SUFFIXES = frozenset({".vmdk", ".vdi", ".vhd", ".vhdx", ".qcow2", ".raw", ".img"})


class _Source(NamedTuple):
    """The local files of a VM to import.

    `listed` has the files that can be checked against the manifest, keyed by name.
    """

    machine: Machine
    description: Slice
    manifest: bytes | None
    parts: Mapping[MachineFile, Slice]
    listed: Mapping[str, Slice]


class Packing:
    """An upload body made of file slices and literal bytes. Each call reads from the start."""

    def __init__(self, pieces: Sequence[bytes | Slice], progress: Progress | None) -> None:
        self._pieces = pieces
        self._progress = progress

    async def __call__(self) -> AsyncIterator[bytes]:
        done, total = 0, sum(piece.size for piece in self._pieces if isinstance(piece, Slice))
        for piece in self._pieces:
            if not isinstance(piece, Slice):
                yield piece
                continue
            for at in range(0, piece.size, CHUNK_BYTES):
                data = await asyncio.to_thread(piece.read, at, CHUNK_BYTES)
                yield data
                done += len(data)
                if self._progress is not None:
                    self._progress(done, total)
            await asyncio.to_thread(piece.check_unchanged)


class SparsePacking:
    """An upload body without zeros."""

    def __init__(self, plain: Body) -> None:
        self._plain = plain

    async def __call__(self) -> AsyncIterator[bytes]:
        yield sparse_upload.MAGIC
        async for data in self._plain():
            records = sparse_upload.encode(data)
            for start in range(0, len(records), CHUNK_BYTES):
                yield records[start : start + CHUNK_BYTES]


async def body_of(
    path: Path,
    *,
    directories: Sequence[Path],
    files: Mapping[str, Path],
    dry_run: bool,
    progress: Progress | None,
    root_disk: str = "",
) -> Body:
    """Return the upload body for any supported file.

    A dry run verifies the disks locally, and sends only samples of them. A compressed archive is
    sent unchanged, and the daemon unpacks it.

    :param directories: where to look for the parts, besides the description's own directory. Only
        the base name of each path in the description is used, so an untrusted description cannot
        choose which paths are read.
    :param files: maps a part's label in the description, such as ``scsi0``, to the file to use.
    :raises BlixardError: INVALID_ARGUMENT; FAILED_PRECONDITION if a disk is in use.
    """

    def pack() -> Body:
        plain = FileBody(path, progress)
        content = Slice(path, 0, plain.size_bytes)
        if tar_headers.first_member_name(content.read(0, vm_archive.BLOCK_BYTES)) is not None:
            members = _archive_members(content)
            ovf_files = _members_with_suffix(members, ".ovf")
            if not ovf_files:
                head = _verified_export_head(members) if dry_run else None
                return head or SparsePacking(plain)
            source = _source_from_archive(path, ovf_files[0], members, root_disk)
        elif path.suffix.lower() in _DISK_SUFFIXES:
            raise invalid("path", f"{path} is a disk, not a VM: {detect.BARE_DISK_REMEDY}")
        elif path.suffix.lower() in detect.SUFFIXES or _is_text(content):
            machine = detect.read(_read_small_file(content), root_disk)
            source = _source_from_directory(
                content, machine, _find_files(path, machine, directories, files)
            )
        else:
            return plain
        _verify(source, include_parts=dry_run)
        packing = Packing(tuple(_pack_source(source, dry_run)), progress)
        return packing if dry_run else SparsePacking(packing)

    return await in_thread(pack)


def _archive_members(archive: Slice) -> dict[str, Slice]:
    """Return the files in a tar archive, keyed by path."""
    return {
        member.name: Slice(archive.path, member.offset, member.size)
        for member in tar_headers.members(archive.read, archive.size)
    }


def _verified_export_head(members: Mapping[str, Slice]) -> Body | None:
    """Verify the disk in an `export_vm` archive, and return a body that ends before the disk.

    A dry run uploads only this body. Return None for other archives.
    """
    name = next((name for name in members if name in vm_archive.DISKS), None)
    if name is None or vm_archive.SUMS not in members:
        return None
    disk, sums = members[name], members[vm_archive.SUMS].read(0, vm_archive.SUMS_MAX)
    expected = vm_archive.read_sums(sums).get(name)
    if expected and _digests(disk, {"sha256"}).get("sha256") != expected:
        raise vm_archive.refused(f"is damaged: the SHA-256 of {name} does not match SHA256SUMS")
    return Packing([Slice(disk.path, 0, disk.offset)], None)


def _is_text(file: Slice) -> bool:
    head = file.read(0, 512)
    is_utf16 = head.startswith((b"\xff\xfe", b"\xfe\xff"))
    return is_utf16 or (bool(head) and not any(byte < 9 for byte in head))


def _read_small_file(file: Slice) -> bytes:
    """Read a description or a manifest.

    One byte more than the limit is read, so that the parser can reject a file that is too large.
    """
    return file.read(0, detect.DESCRIPTION_MAX + 1)


def _members_with_suffix(members: Mapping[str, Slice], suffix: str) -> list[Slice]:
    return [member for name, member in members.items() if name.lower().endswith(suffix)]


def _source_from_archive(
    path: Path, description: Slice, members: Mapping[str, Slice], root_disk: str
) -> _Source:
    machine = detect.read(_read_small_file(description), root_disk)
    by_name = {base_name(name): member for name, member in members.items()}
    parts = {}
    for part in machine.parts:
        name = next((name for name in part.file_names if name in by_name), None)
        if name is None:
            why = (
                f"{path} does not contain {sanitize(part.file_name)}, the file of disk {part.label}"
            )
            raise invalid("path", f"{why}: the archive may be truncated")
        if sum(base_name(other) == name for other in members) > 1:
            raise invalid(
                "path", f"{path} contains several files named {sanitize(name)}: keep only one"
            )
        parts[part] = by_name[name]
    manifest = next(map(_read_small_file, _members_with_suffix(members, ".mf")), None)
    return _Source(machine, description, manifest, parts, by_name)


def _source_from_directory(
    description: Slice, machine: Machine, parts: Mapping[MachineFile, Slice]
) -> _Source:
    candidates = (description.path.with_suffix(suffix) for suffix in (".mf", ".MF"))
    manifest = next(
        (_read_small_file(whole_file(file)) for file in candidates if file.is_file()), None
    )
    paths = (description.path.parent / name for name in _parse_manifest(manifest).names)
    listed = {path.name: whole_file(path) for path in filter(os.path.isfile, paths)}
    return _Source(machine, description, manifest, parts, listed)


def _parse_manifest(data: bytes | None) -> Manifest:
    manifest = Manifest()
    if data is not None:
        manifest.add(data)
    return manifest


def _verify(source: _Source, *, include_parts: bool) -> None:
    """Verify the checksums of the files that are not uploaded, which the daemon cannot verify.

    :param include_parts: also verify the VM's parts. A dry run uploads only samples of the disks.
    """
    manifest = _parse_manifest(source.manifest)
    part_names = {name for part in source.parts for name in part.file_names}
    files: list[tuple[tuple[str, ...], Slice]] = [
        ((name,), file) for name, file in source.listed.items() if name not in part_names
    ]
    if include_parts:
        files += [(part.file_names, file) for part, file in source.parts.items()]
    for names, file in files:
        if algorithms := manifest.algorithms(names):
            manifest.verify(names, _digests(file, algorithms), names[0])


def _digests(file: Slice, algorithms: set[str]) -> Digests:
    digests = Digests(algorithms)
    for offset in range(0, file.size, CHUNK_BYTES):
        digests.update(file.read(offset, CHUNK_BYTES))
    return digests


def _find_files(
    path: Path, machine: Machine, directories: Sequence[Path], files: Mapping[str, Path]
) -> dict[MachineFile, Slice]:
    """Find the files of a VM's parts. Disks are required; UEFI variables and TPM state are not."""
    labels = [part.label for part in machine.parts]
    for label in files.keys() - set(labels):
        raise invalid("files", f"the VM has no {sanitize(label)}; it has {', '.join(labels)}")
    search_dirs = list(dict.fromkeys((path.parent, *directories)))
    part_files: dict[MachineFile, Slice] = {}
    owners: dict[Path, MachineFile] = {}
    for part in machine.parts:
        file = files.get(part.label) or _find_file(part, search_dirs, path.stem)
        if file is None:
            if part in machine.disks:
                raise invalid(
                    "path",
                    f"{sanitize(part.file_name)}, the file of disk {part.label}, is not in "
                    f"{', '.join(map(str, search_dirs))}: give its directory (--disks DIR), or the "
                    f"file itself (--file {part.label}=PATH)",
                )
            continue
        if (other := owners.setdefault(file.resolve(), part)) is not part:
            raise invalid(
                "path",
                f"{other.label} and {part.label} both resolve to {file}: give the file of each "
                f"(--file {part.label}=PATH)",
            )
        part_files[part] = whole_file(file)
        part_files[part].check_unchanged()
    return part_files


def _find_file(part: MachineFile, directories: Sequence[Path], proxmox_id: str) -> Path | None:
    """Find the file of one part in `directories`, or return None.

    :param proxmox_id: the ID of a Proxmox VM. Proxmox keeps a VM's files in the directory
        images/ID.
    """
    subdirectories = ("", proxmox_id, f"images/{proxmox_id}") if proxmox_id.isdecimal() else ("",)
    matches: dict[str, Path] = {}
    for name in part.file_names:
        files = filter(
            os.path.exists, (place / sub / name for place in directories for sub in subdirectories)
        )
        matches = matches or {os.path.realpath(file): file for file in files}
    if len(matches) > 1:
        raise invalid(
            "path",
            f"{part.label} could be {' or '.join(map(str, matches.values()))}: choose one (--file "
            f"{part.label}=PATH)",
        )
    return next(iter(matches.values()), None)


def _pack_source(source: _Source, dry_run: bool) -> Iterator[bytes | Slice]:
    """Yield the archive in the format that `blixard.foreign_vms.upload` describes."""
    members: dict[str, bytes | Slice | None] = {
        upload.DESCRIPTION: source.description,
        upload.MANIFEST: source.manifest,
    }
    for index, part in enumerate(source.machine.parts):
        if dry_run and part in source.machine.disks:
            members[f"{index}{upload.SAMPLE_SUFFIX}"] = _sample_disk(source.parts[part]).encode()
        else:
            members[str(index)] = source.parts.get(part)
    for name, content in members.items():
        if content is None:
            continue
        size = content.size if isinstance(content, Slice) else len(content)
        yield vm_archive.header(name, size, 0)
        if isinstance(content, Slice):
            yield content
        else:  # send chunks, and never an empty chunk, which would end the upload
            yield from (content[at : at + CHUNK_BYTES] for at in range(0, size, CHUNK_BYTES))
        if padding := vm_archive.padding(size):
            yield bytes(padding)
    yield vm_archive.END


def _sample_disk(disk: Slice) -> upload.DiskSample:
    tail = disk.read(max(0, disk.size - upload.TAIL_BYTES), upload.TAIL_BYTES)
    return upload.DiskSample(disk.size, disk.read(0, upload.HEAD_BYTES), tail)
