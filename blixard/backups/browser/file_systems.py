"""Finds the partitions and files of a disk with The Sleuth Kit (TSK).

TSK is made for forensics, so it also reports deleted files and invents virtual files. This module
hides both. TSK reports damage as OSError.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from typing import Any, NamedTuple

import pytsk3

from blixard.model.errors import BlixardError, Code
from blixard.model.syntax.validate import shown
from blixard.model.vm_backup import FileKind, VmBackupFile, VmBackupPartition

_READ_BYTES = 1 << 20
_LINKS_MAX = 40
_LINK_BYTES_MAX = 4096
_FIRST_LOGICAL_PARTITION = 5
_FIRST_NTFS_USER_FILE = 24
_NTFS_REPARSE_POINT = 0xC0
_FILE_SYSTEMS = {
    int(getattr(pytsk3, f"TSK_FS_TYPE_{name.upper()}")): name
    for name in ("ext2", "ext3", "ext4", "ntfs", "fat12", "fat16", "fat32", "exfat")
}
_KINDS = {
    int(pytsk3.TSK_FS_META_TYPE_REG): FileKind.FILE,
    int(pytsk3.TSK_FS_META_TYPE_DIR): FileKind.DIRECTORY,
    int(pytsk3.TSK_FS_META_TYPE_LNK): FileKind.SYMLINK,
}
_VIRTUAL = {int(pytsk3.TSK_FS_META_TYPE_VIRT), int(pytsk3.TSK_FS_META_TYPE_VIRT_DIR)}


class Disk(pytsk3.Img_Info):  # type: ignore[misc]
    """A disk that TSK reads through the function `read`, which takes an offset and a length."""

    def __init__(self, read: Callable[[int, int], bytes], size_bytes: int) -> None:
        self._read, self._size_bytes = read, size_bytes
        super().__init__(url="", type=pytsk3.TSK_IMG_TYPE_EXTERNAL)

    def read(self, offset: int, size: int) -> bytes:
        return self._read(offset, size)

    def get_size(self) -> int:
        return self._size_bytes


class Inode(NamedTuple):
    """A file of any kind. Unlike TSK's objects, an Inode keeps no memory allocated in TSK."""

    name: bytes
    number: int
    kind: FileKind
    size_bytes: int
    mode: int
    uid: int
    gid: int
    modified_at: int


class FileSystem:
    """A file system that TSK has opened. `kind` is its type, such as ``ext4``."""

    def __init__(self, tsk: Any) -> None:
        self._tsk, self.kind = tsk, _FILE_SYSTEMS[int(tsk.info.ftype)]

    def find(self, path: str) -> Inode:
        """Resolve a path. Neither ``..`` nor a symbolic link can leave this file system.

        :raises BlixardError: NOT_FOUND.
        """
        trail = [self._inode(b"/", self._tsk.open_meta(self._tsk.info.root_inum))]
        pending, links = path.encode().split(b"/")[::-1], 0
        target = b""
        while pending:
            name = pending.pop()
            if name == b"..":
                trail = trail[:-1] or trail
            elif name not in {b"", b"."}:
                child = self._child(trail[-1], name)
                if child is None or links > _LINKS_MAX:
                    problem = "does not exist" if child is None else "has a loop of symbolic links"
                    message = f"{shown(path)} {problem} in this partition of the backup"
                    if child is None and target:
                        message = (
                            f"{shown(path)} leads through a symbolic link to "
                            f"{shown(target.decode(errors='replace'))}, and the resulting path "
                            "does not exist in this partition of the backup: give the target's "
                            "path within its own disk and partition"
                        )
                    raise BlixardError(Code.NOT_FOUND, message, field="path")
                if child.kind is FileKind.SYMLINK:
                    target, links = self.link_target(child), links + 1
                    pending += target.split(b"/")[::-1]
                    trail = trail[:1] if target.startswith(b"/") else trail
                else:
                    trail.append(child)
        return trail[-1]

    def children(self, directory: Inode) -> list[Inode]:
        """Return the entries of a directory, sorted by name.

        Each name is a single path component and occurs once, even in a manipulated file system.
        The names go into tar archives, where a slash or a duplicate could make tar write outside
        its target directory.
        """
        found: dict[bytes, Inode] = {}
        for entry in self._tsk.open_dir(inode=directory.number):
            name = entry.info.name.name
            if name not in {b"", b".", b".."} and b"/" not in name and self._is_visible(entry):
                found.setdefault(name, self._inode(name, entry))
        return sorted(found.values())

    def content(self, file: Inode) -> Iterator[bytes]:
        """Yield exactly `file.size_bytes` bytes of a file."""
        opened, offset = self._tsk.open_meta(file.number), 0
        while offset < file.size_bytes:
            data = opened.read_random(offset, min(_READ_BYTES, file.size_bytes - offset))
            if not data:
                raise OSError("a file is shorter than its size")
            offset += len(data)
            yield data

    def link_target(self, link: Inode) -> bytes:
        """Return the target of a symbolic link."""
        # ext4 stores a long target as the link's content, and TSK then leaves `meta.link` empty.
        target: bytes | None = self._tsk.open_meta(link.number).info.meta.link
        return (target or next(self.content(link), b""))[:_LINK_BYTES_MAX]

    def describe(self, inode: Inode) -> VmBackupFile:
        """Return the description of a file that the API returns."""
        target = self.link_target(inode) if inode.kind is FileKind.SYMLINK else b""
        return VmBackupFile(
            name=inode.name.decode(errors="replace"),
            kind=inode.kind,
            size_bytes=inode.size_bytes,
            mode=inode.mode,
            modified_at_ms=inode.modified_at * 1000,
            link_target=target.decode(errors="replace"),
        )

    def _child(self, directory: Inode, name: bytes) -> Inode | None:
        children = self.children(directory) if directory.kind is FileKind.DIRECTORY else []
        matches = [child for child in children if child.name == name]
        if not matches and not self.kind.startswith("ext"):  # Windows ignores case
            matches = [child for child in children if _fold(child.name) == _fold(name)]
        return matches[0] if matches else None

    def _is_visible(self, entry: Any) -> bool:
        name, meta = entry.info.name, entry.info.meta
        if not int(name.flags) & int(pytsk3.TSK_FS_NAME_FLAG_ALLOC):
            return False
        if meta is None:
            return True
        if self.kind == "ntfs":
            return int(meta.addr) >= _FIRST_NTFS_USER_FILE and int(meta.type) not in _VIRTUAL
        is_label = "fat" in self.kind and name.name.endswith(b"(Volume Label Entry)")
        return int(meta.type) not in _VIRTUAL and not is_label

    def _inode(self, name: bytes, file: Any) -> Inode:
        meta = file.info.meta
        # TSK does not replay the journal, so a new directory entry can refer to an inode that has
        # not been written yet.
        if meta is None or not int(meta.flags) & int(pytsk3.TSK_FS_META_FLAG_ALLOC):
            return Inode(name, 0, FileKind.OTHER, 0, 0, 0, 0, 0)
        kind = _KINDS.get(int(meta.type), FileKind.OTHER)
        if self.kind == "ntfs" and any(map(_hides_content, file)):
            kind = FileKind.OTHER
        size = meta.size if kind in {FileKind.FILE, FileKind.SYMLINK} else 0
        mode = int(meta.mode) & 0o7777
        return Inode(name, meta.addr, kind, size, mode, meta.uid, meta.gid, meta.mtime)


def find_partitions(disk: Disk) -> list[tuple[VmBackupPartition, FileSystem | None]]:
    """Return the partitions, numbered as in Linux. An unpartitioned disk counts as partition 1."""
    partitions = []
    for number, offset, size_bytes in _partition_table(disk) or [(1, 0, disk.get_size())]:
        file_system = _open_file_system(disk, offset)
        kind = "" if file_system is None else file_system.kind
        partitions.append((VmBackupPartition(number, size_bytes, kind), file_system))
    return partitions


def _open_file_system(disk: Disk, offset: int) -> FileSystem | None:
    # Try each supported type explicitly, because TSK's autodetection would also run the parsers of
    # unsupported file systems.
    for family in (
        pytsk3.TSK_FS_TYPE_EXT_DETECT,
        pytsk3.TSK_FS_TYPE_NTFS_DETECT,
        pytsk3.TSK_FS_TYPE_FAT_DETECT,
    ):
        with suppress(OSError):
            return FileSystem(pytsk3.FS_Info(disk, offset, family))
    return None


def _partition_table(disk: Disk) -> list[tuple[int, int, int]]:
    """Return the number, offset and size of each partition."""
    try:
        table = pytsk3.Volume_Info(disk)
    except OSError:
        return []
    sector_bytes, logical_numbers = table.info.block_size, count(_FIRST_LOGICAL_PARTITION)
    return sorted(
        (
            next(logical_numbers) if part.table_num > 0 else part.slot_num + 1,
            part.start * sector_bytes,
            part.len * sector_bytes,
        )
        for part in table
        if int(part.flags) == int(pytsk3.TSK_VS_PART_FLAG_ALLOC)
    )


def _hides_content(attribute: Any) -> bool:
    """Return whether an NTFS attribute keeps TSK from reading the content that Windows shows.

    That applies to encrypted files and reparse points. Junctions, deduplicated files and files with
    system compression are reparse points.
    """
    is_encrypted = int(attribute.info.flags) & int(pytsk3.TSK_FS_ATTR_ENC)
    return bool(is_encrypted) or int(attribute.info.type) == _NTFS_REPARSE_POINT


def _fold(name: bytes) -> str:
    return name.decode(errors="replace").casefold()
