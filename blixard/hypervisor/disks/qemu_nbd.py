"""Runs qemu-nbd to read and write disks while no guest is using them.

Like qemu-img, qemu-nbd runs with resource limits and as an unprivileged user (the *sandbox user*).
blixardd creates the listening socket, connects to it, and unlinks it before qemu-nbd starts. No
other process can therefore connect. qemu-nbd exits when its last connection closes, so it does not
outlive blixardd. Only `serve_to_guest` keeps its socket, for one guest's QEMU.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import shutil
import socket
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait
from blixard.fileio.descriptors import closing_fd
from blixard.fileio.qcow2 import Qcow2Header
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.checkpoints import DiskWriter, Extent, LentConnection, LentFile
from blixard.hypervisor.disks import bitmap_files, preallocation, volume_files
from blixard.hypervisor.disks.checkpoint_names import check_range
from blixard.hypervisor.disks.nbd import ALLOCATION, NbdClient, connect_unix
from blixard.hypervisor.disks.overlay import ensure_overlay, grow_overlay, read_header
from blixard.hypervisor.disks.qemu_img import (
    METADATA_BYTES,
    BlockNode,
    block_node,
    exit_error,
    json_filename,
    lend_to_sandbox,
)
from blixard.hypervisor.host.files import (
    file_errors,
    fsync_path,
    make_directory,
    translate_os_error,
)
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, RunResult, Sandbox, fd_path, image_sandbox

QEMU_NBD = "qemu-nbd"

_TIMEOUT_SECONDS = 7 * 86_400  # only a backstop: the caller controls the lifetime
_EXIT_TIMEOUT_SECONDS = 60.0
_FIRST_FREE_FD = 10
# qemu-nbd can inherit a socket only through socket activation. The socket must be descriptor 3, and
# LISTEN_PID must contain the pid of qemu-nbd.
_SOCKET_ACTIVATION_SCRIPT = 'LISTEN_FDS=1 LISTEN_PID=$$ exec "$0" "$@" 3<&0 </dev/null'


@asynccontextmanager
async def serve_disk(
    path: Path, contexts: Sequence[str], *options: str, lendable: bool = False
) -> AsyncIterator[tuple[NbdClient, ...]]:
    """Serve a qcow2 file with its base image, and yield one connection per metadata context.

    Raises FAILED_PRECONDITION if qemu-nbd fails or is not installed, RESOURCE_EXHAUSTED if the disk
    is full, and UNAVAILABLE on a timeout or if another process uses the file.

    :param lendable: whether the first connection supports `NbdClient.lend`.
    """
    header = await _require_header(path)
    program = _find_program()
    async with AsyncExitStack() as stack:
        with file_errors(f"opening {path}"):
            listener, (first, *others) = _listen_and_connect(len(contexts) + lendable)
            stack.callback(listener.close)
            spare = others.pop(0) if lendable else None
            clients = (
                NbdClient(first, str(path), spare),
                *(NbdClient(connection, str(path)) for connection in others),
            )
            for client in clients:
                stack.push_async_callback(client.close)
            base = _open_base(stack, header)
        # The sandbox user owns the file only until qemu-nbd has opened it.
        async with lend_to_sandbox(path, image_sandbox()) as lent_fd:
            fd = _duplicate_fd(stack, lent_fd)
            arguments = (
                f"--shared={len(clients) + lendable}",
                *options,
                _json_filename(fd, base, header.backing_format),
            )
            limits = _limits_for_writing(fd, header.size_bytes)
            server = _start(program, arguments, listener, [fd, *base], image_sandbox(), limits)
            stack.push_async_callback(lambda: run_uninterrupted(_stop_server(server, clients)))
            try:
                for client, context in zip(clients, contexts, strict=True):
                    await client.open("", context)
            except BlixardError:
                await _stop_and_check(server, clients, fd, path)
                raise
        yield clients
        await _stop_and_check(server, clients, fd, path)


@asynccontextmanager
async def serve_image(path: Path, format_: str) -> AsyncIterator[NbdClient]:
    """Serve a base image for reading, with the context `ALLOCATION`. Raises like `serve_disk`."""
    with file_errors(f"opening {path}"):
        opened = await in_thread(lambda: os.open(path, os.O_RDONLY | os.O_CLOEXEC), undo=os.close)
    limits = Limits(wall_seconds=_TIMEOUT_SECONDS, cpu_seconds=_TIMEOUT_SECONDS)
    with inheritable(opened) as fd:
        node, sandbox = block_node(fd, format_), image_sandbox()
        async with serve_node(
            str(path), node, [fd], ("--read-only",), sandbox=sandbox, limits=limits
        ) as client:
            yield client


@asynccontextmanager
async def serve_node(
    name: str,
    node: BlockNode,
    fds: Sequence[int],
    options: Sequence[str],
    *,
    sandbox: Sandbox,
    limits: Limits,
    lendable: bool = False,
) -> AsyncIterator[NbdClient]:
    """Serve any block node, with the context `ALLOCATION`. Raises like `serve_disk`.

    :param name: how messages refer to the disk.
    :param fds: the descriptors that `node` refers to, each from `inheritable`.
    """
    program = _find_program()
    async with AsyncExitStack() as stack:
        with file_errors(f"opening {name}"):
            listener, (connection, *spare) = _listen_and_connect(1 + lendable)
        stack.callback(listener.close)
        client = NbdClient(connection, name, *spare)
        stack.push_async_callback(client.close)
        arguments = (f"--shared={1 + lendable}", *options, json_filename(node))
        server = _start(program, arguments, listener, fds, sandbox, limits)
        stack.push_async_callback(lambda: run_uninterrupted(_stop_server(server, [client])))
        try:
            await client.open("", ALLOCATION)
        except BlixardError:
            await _stop_and_check(server, [client], fds[0], name)
            raise
        yield client
        await _stop_and_check(server, [client], fds[0], name)


@asynccontextmanager
async def serve_to_guest(
    fd: int, options: BlockNode, size_bytes: int, path: Path
) -> AsyncIterator[None]:
    """Serve an open file on a socket at `path`, for the QEMU process that owns that directory.

    The file belongs to the sandbox user afterwards. On exit, qemu-nbd is killed, because QEMU may
    still be connected. Raises OSError, and the errors of `serve_disk`.

    :param options: QEMU's options for the image, without its ``file``.
    """
    program, sandbox = _find_program(), image_sandbox()
    async with AsyncExitStack() as stack:
        if sandbox.identity is not None:
            await in_thread(partial(os.fchown, fd, sandbox.identity.uid, sandbox.identity.gid))
        fd = _duplicate_fd(stack, fd)
        listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        stack.push_async_callback(in_thread, partial(path.unlink, missing_ok=True))
        await in_thread(partial(_listen_for_guest, listener, path))
        client = NbdClient(await in_thread(partial(connect_unix, path)), str(path))
        stack.push_async_callback(client.close)
        node = options | {"file": {"driver": "file", "filename": fd_path(fd)}}
        arguments = ("--shared=2", f"--discard={options['discard']}", "--cache=unsafe")
        limits = _limits_for_writing(fd, size_bytes)
        server = _start(program, (*arguments, json_filename(node)), listener, [fd], sandbox, limits)
        stack.push_async_callback(cancel_and_wait, server)
        try:
            # Wait until the server responds, because QEMU stalls its guest during the handshake.
            await client.open("")
        except BlixardError:
            await _stop_and_check(server, [client], fd, path)
            raise
        yield


@contextmanager
def inheritable(fd: int) -> Iterator[int]:
    """Close `fd`, and yield a duplicate with a number that qemu-nbd does not use itself."""
    with closing_fd(fd):
        duplicate = fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, _FIRST_FREE_FD)
    with closing_fd(duplicate):
        yield duplicate


@asynccontextmanager
async def open_writer(
    path: Path, size_bytes: int, base: Overlay | None
) -> AsyncIterator[DiskWriter]:
    """Implement CheckpointBackend.write_disk. Bitmaps in the file record the writes."""
    try:
        await run_uninterrupted(_create_disk(path, size_bytes, base))
        async with current_job().writing(path), AsyncExitStack() as server:
            writer = _Writer(path, server)
            await writer.start_server()
            yield writer
            await writer.flush()
        await in_thread(lambda: fsync_path(path))
    except BlixardError as error:
        if error.code is Code.CONFLICT and str(path) in error.message:
            raise BlixardError(Code.UNAVAILABLE, error.message) from error
        raise


class _Writer:
    def __init__(self, path: Path, server: AsyncExitStack) -> None:
        self._path, self._server = path, server
        self._connection: NbdClient
        self._file: LentFile | None = None

    async def start_server(self) -> None:
        serving = serve_disk(self._path, ("",), "--discard=unmap", lendable=True)
        (self._connection,) = await self._server.enter_async_context(serving)

    async def write(self, offset: int, data: bytes | memoryview) -> None:
        check_range(offset, len(data), self._connection.size_bytes)
        await self._connection.write(offset, data)

    async def zero(self, offset: int, length: int) -> None:
        check_range(
            offset, length, self._connection.size_bytes, max_length=self._connection.size_bytes
        )
        await self._connection.zero(offset, length)

    async def flush(self) -> None:
        await self._connection.flush()
        if (file := self._file) is not None:  # QEMU skips the sync if it has written nothing
            with file_errors(f"writing {self._path}"):
                await in_thread(lambda: os.fsync(file.descriptor))

    async def allocate(self, extents: Sequence[Extent]) -> bool:
        with file_errors(f"writing {self._path}"):
            is_due = await in_thread(lambda: preallocation.should_preallocate(self._path, extents))
            if is_due or self._file is not None:
                # Stopping the server frees the file for qemu-io, and revokes the previous loan.
                await self.flush()
                await self._server.aclose()
                self._file = None
                if is_due:
                    self._file = await preallocation.preallocate(self._path, extents)
                if self._file is not None:
                    # This descriptor would keep the flock of a borrower that was killed.
                    self._server.callback(self._file.descriptor.release)
                await current_job().measure()
                await self.start_server()
        return self._file is not None

    @contextmanager
    def lend(self) -> Iterator[LentConnection | None]:
        with self._connection.lend() as connection:
            assert connection is not None
            yield connection._replace(file=self._file)


async def _create_disk(path: Path, size_bytes: int, base: Overlay | None) -> None:
    if base is None:
        await volume_files.create_volume(path, size_bytes)
        current_bytes = await asyncio.to_thread(volume_files.require_size, path)
    else:
        with file_errors(f"creating {path}"):
            await asyncio.to_thread(make_directory, path.parent)
            header = await asyncio.to_thread(read_header, path)
            current_bytes = size_bytes if header is None else header.size_bytes
            await ensure_overlay(
                replace(base, path=str(path), size_bytes=max(current_bytes, size_bytes))
            )
    if current_bytes < size_bytes:
        await bitmap_files.drop(path, bitmap_files.is_inconsistent)
        await grow_overlay(path, size_bytes)


async def _require_header(path: Path) -> Qcow2Header:
    header = await asyncio.to_thread(read_header, path)
    if header is None:
        raise BlixardError(Code.FAILED_PRECONDITION, f"the disk {path} is missing")
    if header.backing_path and header.backing_format not in {"raw", "qcow2"}:
        message = (
            f"{path} is not a Blixard disk: it does not specify the format of its backing file"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return header


def _listen_and_connect(count: int) -> tuple[socket.socket, list[socket.socket]]:
    """Return a listening socket and `count` connections that wait in its backlog."""
    listener = socket.socket(socket.AF_UNIX)
    with (
        tempfile.TemporaryDirectory(prefix="blixard-nbd-") as directory,
        # Bind through the directory's file descriptor, because socket paths have a low length limit
        # and TMPDIR may be long.
        closing_fd(os.open(directory, os.O_RDONLY | os.O_CLOEXEC)) as fd,
    ):
        listener.bind(f"/proc/self/fd/{fd}/door")
        listener.listen(count)
        return listener, [connect_unix(Path(directory, "door")) for _ in range(count)]


def _listen_for_guest(listener: socket.socket, path: Path) -> None:
    path.unlink(missing_ok=True)  # A daemon that was killed leaves its socket behind.
    with closing_fd(os.open(path.parent, os.O_RDONLY | os.O_CLOEXEC)) as directory:
        listener.bind(f"/proc/self/fd/{directory}/{path.name}")
        owner = os.fstat(directory)
        os.chown(path.name, owner.st_uid, owner.st_gid, dir_fd=directory, follow_symlinks=False)
    listener.listen()


def _duplicate_fd(stack: AsyncExitStack, fd: int) -> int:
    """Return a duplicate of `fd`, which is closed when `stack` closes.

    qemu-nbd receives its listening socket as descriptor 3, so the duplicate gets a higher number.
    """
    duplicate = fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, _FIRST_FREE_FD)
    stack.callback(os.close, duplicate)
    return duplicate


def _open_base(stack: AsyncExitStack, header: Qcow2Header) -> list[int]:
    if not header.backing_path:
        return []
    with closing_fd(os.open(header.backing_path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)) as fd:
        return [_duplicate_fd(stack, fd)]


def _json_filename(fd: int, base: Sequence[int], base_format: str) -> str:
    """Return a QEMU file name that opens these descriptors and ignores paths in their headers."""
    backing = block_node(base[0], base_format) if base else None
    return json_filename(block_node(fd, "qcow2", backing))


def _find_program() -> str:
    if (program := shutil.which(QEMU_NBD)) is None:
        message = f"{QEMU_NBD} is not installed on this host: install the package qemu-utils"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return program


def _limits_for_writing(fd: int, size_bytes: int) -> Limits:
    max_file_bytes = os.fstat(fd).st_size + size_bytes + size_bytes // 64 + METADATA_BYTES
    return Limits(
        wall_seconds=_TIMEOUT_SECONDS, cpu_seconds=_TIMEOUT_SECONDS, file_bytes=max_file_bytes
    )


def _start(
    program: str,
    extra_arguments: Sequence[str],
    listener: socket.socket,
    fds: Sequence[int],
    sandbox: Sandbox,
    limits: Limits,
) -> asyncio.Task[RunResult]:
    arguments = ("-c", _SOCKET_ACTIVATION_SCRIPT, program, *extra_arguments)
    run = sandbox.run("sh", arguments, fds=fds, limits=limits, stdin=listener.fileno())
    # A plain create_task is safe here: every path awaits the task, so no failure is lost.
    server = asyncio.get_running_loop().create_task(run)
    # Close the listener when qemu-nbd exits. If the listener stayed open, a client in its backlog
    # would keep waiting for a handshake that never comes.
    server.add_done_callback(lambda _: listener.close())
    return server


async def _stop_server(server: asyncio.Task[RunResult], connections: Sequence[NbdClient]) -> None:
    """Disconnect and wait for qemu-nbd, which then closes the file and stores its bitmaps."""
    for client in connections:
        await client.close()
    await asyncio.wait({server}, timeout=_EXIT_TIMEOUT_SECONDS)
    await cancel_and_wait(server)


async def _stop_and_check(
    server: asyncio.Task[RunResult], connections: Sequence[NbdClient], fd: int, path: Path | str
) -> None:
    """Stop qemu-nbd, and raise its error if it failed."""
    await run_uninterrupted(_stop_server(server, connections))
    if server.cancelled() or isinstance(server.exception(), TimeoutError):
        raise BlixardError(Code.UNAVAILABLE, f"{QEMU_NBD} did not release {path} in time")
    if isinstance(error := server.exception(), OSError):
        raise translate_os_error(error, f"starting {QEMU_NBD}") from error
    if (result := server.result()).status:
        stderr = result.stderr.decode("utf-8", "replace").replace(fd_path(fd), str(path))
        raise exit_error(QEMU_NBD, result.status, stderr)
