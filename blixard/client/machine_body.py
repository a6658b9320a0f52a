"""What `import_vm` sends: an archive as it is, or a machine's description and files as one."""

from __future__ import annotations

import asyncio
import os
import stat
import tarfile
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from blixard.aiokit.blocking import in_thread
from blixard.client.caller import Body
from blixard.client.upload import CHUNK_BYTES, FileBody, Progress
from blixard.machines import reading
from blixard.machines.machine import Machine, Part, words
from blixard.model import vm_archive
from blixard.model.errors import BlixardError, Code, invalid

_MEMBERS_MAX = 256


class Slice(NamedTuple):
    """Bytes of a file or a block device."""

    path: Path
    offset: int
    size: int

    def read(self, at: int, count: int) -> bytes:
        """Blocks. :raises BlixardError: where they are not there."""
        count = min(count, self.size - at)
        try:
            with self.path.open("rb") as file:
                file.seek(self.offset + at)
                data = file.read(count)
        except OSError as error:
            raise _unreadable(self.path, error) from error
        if len(data) < count:
            message = f"{self.path} is cut short, or shrank while it was read"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="path")
        return data


class Packing:
    """Slices, and the bytes between them, as an upload's body; each call reads from the start."""

    def __init__(self, pieces: Sequence[bytes | Slice], progress: Progress | None) -> None:
        self._pieces = pieces
        self._progress = progress

    async def __call__(self) -> AsyncIterator[bytes]:
        done, total = 0, sum(one.size for one in self._pieces if isinstance(one, Slice))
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


async def body_of(
    path: Path,
    *,
    directories: Sequence[Path],
    files: Mapping[str, Path],
    dry_run: bool,
    progress: Progress | None,
) -> Body:
    """The body for a file of any kind; for a dry run without the disks, which are looked for.

    :param directories: where a description's files may lie, other than beside it. Only their names
        count: a stranger's description does not choose what is read here.
    :param files: the file of a part, by its label.
    :raises BlixardError: INVALID_ARGUMENT.
    """

    def pack() -> Body:
        plain = FileBody(path, progress)
        whole = Slice(path, 0, plain.size_bytes)
        members = _members(path)
        if members is None and _is_text(whole):
            machine = reading.read(whole.read(0, reading.DESCRIPTION_MAX + 1))
            found = _beside(path, machine, directories, files)
            manifest = path.with_suffix(".mf")
            sums = _whole(manifest) if manifest.is_file() else None
            return Packing(tuple(_packed(machine, whole, sums, found, dry_run)), progress)
        described = _first(members or {}, ".ovf")
        if members is not None and described is not None:
            machine = reading.read(described.read(0, reading.DESCRIPTION_MAX + 1))
            found, sums = _inside(path, machine, members), _first(members, ".mf")
            return Packing(tuple(_packed(machine, described, sums, found, dry_run)), progress)
        disks = [one.offset for name, one in (members or {}).items() if name in vm_archive.DISKS]
        return Packing([Slice(path, 0, disks[0])], None) if dry_run and disks else plain

    return await in_thread(pack)


def _members(path: Path) -> dict[str, Slice] | None:
    """The plain files in a tar archive, by their last names; None for a file that is none."""
    found: dict[str, Slice] = {}
    try:
        with tarfile.open(path, "r:") as archive:
            for _, one in zip(range(_MEMBERS_MAX), archive, strict=False):
                name = PurePosixPath(one.name).name
                if one.isreg() and not one.issparse() and not name.startswith("._"):  # of macOS
                    found[name] = Slice(path, one.offset_data, one.size)
    except tarfile.TarError:
        return found or None  # what is cut short is said where it is read
    except OSError as error:
        raise _unreadable(path, error) from error
    return found


def _is_text(file: Slice) -> bool:
    head = file.read(0, 512)
    wide = head.startswith((b"\xff\xfe", b"\xfe\xff"))
    return wide or (bool(head) and not any(byte < 9 for byte in head))


def _first(members: Mapping[str, Slice], suffix: str) -> Slice | None:
    return next((one for name, one in members.items() if name.lower().endswith(suffix)), None)


def _inside(path: Path, machine: Machine, members: Mapping[str, Slice]) -> dict[Part, Slice]:
    for part in machine.parts:
        if part.file_name not in members:
            why = f"{path} lacks {words(part.file_name)}, the file of disk {part.label}"
            raise invalid("path", f"{why}: is it cut short?")
    return {part: members[part.file_name] for part in machine.parts}


def _beside(
    path: Path, machine: Machine, directories: Sequence[Path], files: Mapping[str, Path]
) -> dict[Part, Slice]:
    """The files of a machine. All disks have one; variables and a TPM's state may have none."""
    labels = [part.label for part in machine.parts]
    for label in files.keys() - set(labels):
        raise invalid("files", f"the machine has no {words(label)}, but {', '.join(labels)}")
    places = list(dict.fromkeys((path.parent, *directories)))
    found: dict[Part, Slice] = {}
    owners: dict[Path, Part] = {}
    for part in machine.parts:
        file = files.get(part.label) or _look_for(part, places, path.stem)
        if file is None:
            if part in machine.disks:
                raise invalid(
                    "path",
                    f"{words(part.file_name)}, the file of disk {part.label}, is not in "
                    f"{', '.join(map(str, places))}: name its directory (--disks DIR), or the "
                    f"file itself (--file {part.label}=PATH)",
                )
            continue
        if (other := owners.setdefault(file.resolve(), part)) is not part:
            raise invalid(
                "path",
                f"{other.label} and {part.label} would both be {file}: name the file of each "
                f"(--file {part.label}=PATH)",
            )
        found[part] = _whole(file)
    return found


def _look_for(part: Part, places: Sequence[Path], number: str) -> Path | None:
    """:param number: of a VM of Proxmox, whose storage keeps its files in images/NUMBER."""
    below = ("", number, f"images/{number}") if number.isdecimal() else ("",)
    candidates = (place / sub / part.file_name for place in places for sub in below)
    there = {os.path.realpath(one): one for one in candidates if os.path.exists(one)}  # noqa: PTH110
    if len(there) > 1:
        raise invalid(
            "path",
            f"{part.label} may be {' or '.join(map(str, there.values()))}: say which "
            f"(--file {part.label}=PATH)",
        )
    return next(iter(there.values()), None)


def _whole(path: Path) -> Slice:
    try:
        mode = path.stat().st_mode
        if not (stat.S_ISREG(mode) or stat.S_ISBLK(mode)):
            raise invalid("path", f"{path} is neither a regular file nor a block device")
        with path.open("rb") as file:
            return Slice(path, 0, file.seek(0, os.SEEK_END))
    except OSError as error:
        raise _unreadable(path, error) from error


def _packed(
    machine: Machine,
    description: Slice,
    sums: Slice | None,
    found: Mapping[Part, Slice],
    dry_run: bool,
) -> Iterator[bytes | Slice]:
    """The archive that blixard.services.machine_import reads."""
    members = [("machine.conf", description), ("machine.mf", sums)]
    for place, part in enumerate(machine.parts):
        if not (dry_run and part in machine.disks):
            members.append((str(place), found.get(part)))
    for name, content in members:
        if content is not None:
            yield vm_archive.header(name, content.size, 0)
            yield content
            if padding := vm_archive.padding(content.size):  # an empty frame would end the body
                yield bytes(padding)
    yield vm_archive.END


def _unreadable(path: Path, error: OSError) -> BlixardError:
    return invalid("path", f"cannot read {path}: {error.strerror}")
