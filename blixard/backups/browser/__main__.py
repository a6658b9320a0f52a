"""Runs the browser, the sandboxed process that parses the file systems in a backup.

The command is `python -m blixard.backups.browser FD [UID GID]`. FD is the socket to the daemon.

The process starts as the daemon's user, because other users may lack permission to read Blixard's
Python files. The process switches to the sandbox user (UID and GID) before it receives any data.
"""

from __future__ import annotations

import os
import socket
import sys
import tarfile
from collections.abc import Iterator
from typing import NoReturn, TypeVar

import msgspec

from blixard.backups.browser import messages as m
from blixard.backups.browser.disk import StoredFile
from blixard.backups.browser.file_systems import Disk, FileSystem, Inode, find_partitions
from blixard.backups.browser.qcow2 import Qcow2Reader
from blixard.dataplane.sidecar.confinement import confine, switch_user
from blixard.fileio.nbd import receive_exactly
from blixard.model.errors import BlixardError, Code
from blixard.model.syntax.validate import shown
from blixard.model.vm_backup import FileKind, VmBackupFile, VmBackupPartition

T = TypeVar("T")

_DATA_BYTES = 256 << 10
_LISTING_BYTES = 1 << 20
_TAR_TYPES = {
    FileKind.FILE: tarfile.REGTYPE,
    FileKind.DIRECTORY: tarfile.DIRTYPE,
    FileKind.SYMLINK: tarfile.SYMTYPE,
}
_ALTERNATIVE = "restore the disk with 'blixard vm backup restore-disk', and attach it to a VM"


class _Browser:
    def __init__(self, daemon: socket.socket) -> None:
        self._daemon, self._job = daemon, _receive(daemon, m.Job)
        self._omitted = 0

    def run(self) -> NoReturn:
        try:
            self._run_job()
        except BlixardError as error:
            self._exit(m.Failed(error.code, error.message, error.field))
        except (OSError, ValueError, MemoryError) as error:
            self._fail(error)
        self._exit(m.Done(self._omitted))

    def _run_job(self) -> None:
        job, found = self._job, find_partitions(self._open_disk())
        partitions = tuple(partition for partition, _ in found)
        chosen = _choose(partitions, job.partition)
        file_system = dict(found)[chosen]
        if file_system is None:
            # The file system is unsupported. Listing "/" still succeeds, so that the user can see
            # the other partitions and choose among them.
            if job.wants_content or job.path != "/":
                raise _unsupported_error(chosen, partitions)
            self._send(m.Found(partitions, chosen.number, VmBackupFile(kind=FileKind.OTHER)))
            return
        inode = file_system.find(job.path)
        is_directory = inode.kind is FileKind.DIRECTORY
        children = self._list(file_system, inode) if is_directory and not job.wants_content else ()
        if job.wants_content and inode.kind is FileKind.OTHER:
            message = f"{shown(job.path)} is a special or unreadable file: {_ALTERNATIVE}"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="path")
        self._send(m.Found(partitions, chosen.number, file_system.describe(inode), tuple(children)))
        if job.wants_content:
            self._send_data(
                self._archive(file_system, inode) if is_directory else file_system.content(inode)
            )

    def _open_disk(self) -> Disk:
        read_image = StoredFile(self._fetch, is_image=True).read
        if self._job.image_format == "qcow2":
            read_image = Qcow2Reader(read_image).read
        base = read_image if self._job.image_format else None
        disk = StoredFile(self._fetch, is_image=False, read_base=base)

        def read(offset: int, length: int) -> bytes:
            try:
                return disk.read(offset, length)
            except Exception as error:
                # Fail the job here instead of raising. After an exception, The Sleuth Kit (the file
                # system parser) would skip the unreadable data, and report an incomplete result.
                self._fail(error)

        return Disk(read, self._job.disk_bytes)

    def _list(self, file_system: FileSystem, directory: Inode) -> list[VmBackupFile]:
        children, files, size = file_system.children(directory), [], 0
        for file in map(file_system.describe, children):
            size += len(msgspec.msgpack.encode(file))
            if size > _LISTING_BYTES:
                break
            files.append(file)
        self._omitted = len(children) - len(files)
        return files

    def _archive(self, file_system: FileSystem, directory: Inode) -> Iterator[bytes]:
        """Yield a tar archive whose paths are relative to the directory."""
        pending, visited = [(b".", directory)], set()
        while pending:
            path, inode = pending.pop()
            # A damaged file system can list a directory twice, or even inside that same directory,
            # which would cause an endless loop.
            if inode.kind is FileKind.OTHER or inode.number in visited:
                self._omitted += 1
                continue
            yield _tar_header(file_system, path, inode)
            if inode.kind is FileKind.DIRECTORY:
                visited.add(inode.number)
                children = reversed(file_system.children(inode))
                pending += [(path + b"/" + child.name, child) for child in children]
            elif inode.kind is FileKind.FILE:
                yield from file_system.content(inode)
                yield bytes(-inode.size_bytes % tarfile.BLOCKSIZE)
        yield bytes(2 * tarfile.BLOCKSIZE)

    def _send_data(self, parts: Iterator[bytes]) -> None:
        buffer = bytearray()
        for part in parts:
            buffer += part
            while len(buffer) >= _DATA_BYTES:
                self._send(m.Data(bytes(buffer[:_DATA_BYTES])))
                del buffer[:_DATA_BYTES]
        if buffer:
            self._send(m.Data(bytes(buffer)))

    def _fetch(self, request: m.ReadBlocks) -> m.Blocks:
        self._send(request)
        return _receive(self._daemon, m.Blocks)

    def _send(self, message: object) -> None:
        self._daemon.sendall(m.encode(message))

    def _fail(self, error: Exception) -> NoReturn:
        message = f"the disk's file system cannot be read ({str(error)[:200]}): {_ALTERNATIVE}"
        self._exit(m.Failed(Code.FAILED_PRECONDITION, message, "disk"))

    def _exit(self, last_message: object) -> NoReturn:
        self._send(last_message)
        os._exit(0)


def _receive(daemon: socket.socket, kind: type[T]) -> T:
    (length,) = m.LENGTH.unpack(receive_exactly(daemon, m.LENGTH.size))
    return msgspec.msgpack.decode(receive_exactly(daemon, length), type=kind)


def _choose(partitions: tuple[VmBackupPartition, ...], number: int) -> VmBackupPartition:
    matches = [partition for partition in partitions if number in {0, partition.number}]
    if not matches:
        message = f"the disk has no partition {number} ({_describe(partitions)})"
        raise BlixardError(Code.NOT_FOUND, message, field="partition")
    return max(matches, key=lambda partition: partition.size_bytes)


def _unsupported_error(
    chosen: VmBackupPartition, partitions: tuple[VmBackupPartition, ...]
) -> BlixardError:
    message = (
        f"partition {chosen.number} has no ext2, ext3, ext4, NTFS or FAT file system "
        f"({_describe(partitions)}): choose another partition, or {_ALTERNATIVE}"
    )
    return BlixardError(Code.FAILED_PRECONDITION, message, field="partition")


def _describe(partitions: tuple[VmBackupPartition, ...]) -> str:
    kinds = (f"{each.number} {each.file_system or 'unsupported'}" for each in partitions)
    return f"partitions: {', '.join(kinds)}"


def _tar_header(file_system: FileSystem, path: bytes, inode: Inode) -> bytes:
    header = tarfile.TarInfo(path.decode(errors="surrogateescape"))
    header.type, header.mode, header.mtime = _TAR_TYPES[inode.kind], inode.mode, inode.modified_at
    header.uid, header.gid = inode.uid, inode.gid
    if inode.kind is FileKind.FILE:
        header.size = inode.size_bytes
    elif inode.kind is FileKind.SYMLINK:
        header.linkname = file_system.link_target(inode).decode(errors="surrogateescape")
    return header.tobuf(tarfile.GNU_FORMAT, "utf-8")


def main() -> None:
    """Drop privileges, and run one job."""
    fd, *identity = map(int, sys.argv[1:])
    if identity:
        switch_user(*identity)
    confine()
    _Browser(socket.socket(fileno=fd)).run()


if __name__ == "__main__":
    main()
