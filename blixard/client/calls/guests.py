"""Client methods for guest access: console, display, command execution and file copy."""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.client import directories
from blixard.client.calls.base import Calls
from blixard.client.guest import receive
from blixard.client.upload import FileBody, Progress
from blixard.model import requests as r
from blixard.model.base import Value


def _ignore_migration(node: str) -> None:
    """Ignore a migration notice. This is the default `on_move` handler."""


class GuestCalls(Calls):
    """AsyncClient's methods for guest access."""

    async def console(
        self,
        name: str,
        *,
        follow: bool = False,
        tail_bytes: int = 0,
        on_move: Callable[[str], None] = _ignore_migration,
    ) -> AsyncGenerator[bytes, None]:
        """Stream a VM's serial console log.

        With `follow`, the stream continues until the iterator is closed. The stream follows the VM
        through migrations, and calls `on_move` with the name of each new node.
        """
        request = r.ReadVmConsoleRequest(name=name, follow=follow, tail_bytes=tail_bytes)
        async with aclosing(self._stream_items(request, r.ConsoleChunk)) as chunks:
            async for chunk in chunks:
                if chunk.moved_to:
                    on_move(chunk.moved_to)
                elif chunk.data:  # an idle stream sends empty keepalive items
                    yield chunk.data

    async def open_console(
        self,
        name: str,
        typed: AsyncIterator[bytes],
        *,
        force: bool = False,
        on_move: Callable[[str], None] = _ignore_migration,
    ) -> AsyncGenerator[bytes, None]:
        """Attach to a VM's serial console: send the `typed` input and stream the guest's output.

        The stream ends when the guest stops. To disconnect earlier, close the returned iterator:
        reaching the end of `typed` does not disconnect. `force` takes the console over from another
        session. The session follows the VM through migrations, and calls `on_move` with the name of
        each new node.
        """
        request = r.ConsoleInput(name=name, force=force)
        async with aclosing(
            self._stream_items(request, r.ConsoleChunk, inputs=_console_inputs(typed))
        ) as chunks:
            async for chunk in chunks:
                if chunk.moved_to:
                    on_move(chunk.moved_to)
                elif chunk.data:
                    yield chunk.data

    async def open_display(
        self, name: str, sent: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Connect to a VM's VNC display: send the RFB data in `sent` and stream the server's data.

        The stream ends when the VNC server disconnects. To disconnect earlier, close the returned
        iterator: reaching the end of `sent` does not disconnect.

        :raises BlixardError: CONFLICT if the VM has migrated; the viewer must then reconnect.
        """
        request = r.DisplayInput(name=name)
        async with aclosing(
            self._stream_items(request, r.DisplayChunk, inputs=_display_inputs(sent))
        ) as chunks:
            async for chunk in chunks:
                yield chunk.data

    def exec_vm(
        self,
        name: str,
        command: Sequence[str],
        *,
        stdin: bytes = b"",
        environment: Mapping[str, str] | None = None,
        timeout_seconds: int = 0,
    ) -> AsyncGenerator[r.ExecInVmReply, None]:
        """Run a program in a guest, and stream its output followed by its exit status.

        Closing the iterator kills the program. `timeout_seconds` 0 uses the daemon's default of one
        minute.
        """
        request = r.ExecInVmRequest(
            name=name,
            command=tuple(command),
            stdin=stdin,
            environment=dict(environment or {}),
            timeout_seconds=timeout_seconds,
        )
        return self._stream_items(request, r.ExecInVmReply)

    async def copy_to_vm(
        self,
        source: str | os.PathLike[str],
        name: str,
        path: str,
        *,
        mode: int | None = None,
        progress: Progress | None = None,
    ) -> r.CopyToVmReply:
        """Copy a local file into a guest.

        The file is created atomically. If `mode` is None, it gets the local file's mode.

        :raises BlixardError: INVALID_ARGUMENT for field ``path`` if the local file is unreadable.
        """
        body = await asyncio.to_thread(FileBody, Path(source), progress)
        request = r.CopyToVmRequest(
            name=name,
            path=path,
            mode=body.mode if mode is None else mode,
            size_bytes=body.size_bytes,
        )
        return await self._upload_call(request, r.CopyToVmReply, body)

    async def copy_from_vm(
        self,
        name: str,
        path: str,
        target: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        progress: Progress | None = None,
    ) -> r.CopyFromVmReply:
        """Copy a file from a guest to a local file.

        The local file appears only after its hash is verified.

        :raises BlixardError: for field ``path``: INVALID_ARGUMENT if the local file cannot be
            written, ALREADY_EXISTS if it exists.
        """
        items = self._stream_items(r.CopyFromVmRequest(name=name, path=path), r.CopyFromVmReply)
        async with aclosing(items):
            return await receive(items, Path(target), overwrite=overwrite, progress=progress)

    async def copy_directory_to_vm(
        self,
        source: str | os.PathLike[str],
        name: str,
        path: str,
        *,
        progress: Progress | None = None,
    ) -> directories.DirectoryCopy:
        """Copy a local directory's contents into a guest directory, whose other files are kept.

        :raises BlixardError: INVALID_ARGUMENT for field ``path`` if the source is unreadable.
        """
        work_dir = Path(await in_thread(tempfile.mkdtemp, undo=shutil.rmtree))
        try:
            archive = work_dir / "archive"
            contents = await in_thread(lambda: directories.pack(Path(source), archive))
            body = await asyncio.to_thread(FileBody, archive, progress)
            request = r.CopyToVmRequest(name=name, directory=path, size_bytes=body.size_bytes)
            reply = await self._upload_call(request, r.CopyToVmReply, body)
        finally:
            await in_thread(lambda: shutil.rmtree(work_dir))
        return replace(contents, verified=reply.verified)

    async def copy_directory_from_vm(
        self,
        name: str,
        path: str,
        target: str | os.PathLike[str],
        *,
        progress: Progress | None = None,
    ) -> directories.DirectoryCopy:
        """Copy the contents of a guest's directory into a local directory, keeping other files.

        Nothing is written outside `target`, and links that could lead outside it are skipped.

        :raises BlixardError: INVALID_ARGUMENT for field ``directory`` if `path` is not a directory.
            Also raises the errors of `blixard.client.directories.unpack`.
        """
        local = Path(target)
        work_dir = await in_thread(lambda: directories.workplace(local), undo=shutil.rmtree)
        try:
            archive = work_dir / "archive"
            items = self._stream_items(
                r.CopyFromVmRequest(name=name, directory=path), r.CopyFromVmReply
            )
            async with aclosing(items):
                reply = await receive(items, archive, overwrite=False, progress=progress)
            await in_thread(lambda: archive.chmod(0o600))
            contents = await in_thread(lambda: directories.unpack(archive, work_dir, local))
        finally:
            await in_thread(lambda: shutil.rmtree(work_dir))
        return replace(contents, verified=reply.verified)


async def _console_inputs(typed: AsyncIterator[bytes]) -> AsyncGenerator[Value, None]:
    async for data in typed:
        yield r.ConsoleInput(data=data)


async def _display_inputs(sent: AsyncIterator[bytes]) -> AsyncGenerator[Value, None]:
    async for data in sent:
        yield r.DisplayInput(data=data)
