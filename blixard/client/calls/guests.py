"""What goes on with a guest: console, display, programs and files."""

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


def _ignore(node: str) -> None:
    """Who reads what a guest prints need not know where it runs."""


class GuestCalls(Calls):
    """A group of AsyncClient's calls."""

    async def console(
        self,
        name: str,
        *,
        follow: bool = False,
        tail_bytes: int = 0,
        on_move: Callable[[str], None] = _ignore,
    ) -> AsyncGenerator[bytes, None]:
        """A VM's serial log in pieces; `follow` goes on until the iterator is closed.

        It goes on where the VM goes; `on_move` is told the name of each new node.
        """
        request = r.ReadVmConsoleRequest(name=name, follow=follow, tail_bytes=tail_bytes)
        async with aclosing(self._items(request, r.ConsoleChunk)) as chunks:
            async for chunk in chunks:
                if chunk.moved_to:
                    on_move(chunk.moved_to)
                elif chunk.data:  # a quiet stream says that it lives
                    yield chunk.data

    async def open_console(
        self,
        name: str,
        typed: AsyncIterator[bytes],
        *,
        force: bool = False,
        on_move: Callable[[str], None] = _ignore,
    ) -> AsyncGenerator[bytes, None]:
        """What a VM's guest prints from now on, while it gets what is `typed`.

        Ends when the guest is off; closing the iterator hangs up. The end of `typed` does not.
        `force` takes the console over from another session. It goes on where the guest goes;
        `on_move` is told the name of each new node.
        """
        request = r.ConsoleInput(name=name, force=force)
        async with aclosing(self._items(request, r.ConsoleChunk, inputs=_inputs(typed))) as chunks:
            async for chunk in chunks:
                if chunk.moved_to:
                    on_move(chunk.moved_to)
                elif chunk.data:
                    yield chunk.data

    async def open_display(
        self, name: str, sent: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """What a VM's display says in RFB, while it gets what is `sent`.

        Ends when the display hangs up; closing the iterator hangs up. The end of `sent` does not.
        CONFLICT where the VM has moved: a viewer has to begin anew there.
        """
        request = r.DisplayInput(name=name)
        async with aclosing(self._items(request, r.DisplayChunk, inputs=_seen(sent))) as chunks:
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
        """Run a program in a guest: what it prints, and how it ended as the last item.

        Closing the iterator kills it. `timeout_seconds` 0 means the daemon's default, a minute.
        """
        request = r.ExecInVmRequest(
            name=name,
            command=tuple(command),
            stdin=stdin,
            environment=dict(environment or {}),
            timeout_seconds=timeout_seconds,
        )
        return self._items(request, r.ExecInVmReply)

    async def copy_to_vm(
        self,
        source: str | os.PathLike[str],
        name: str,
        path: str,
        *,
        mode: int | None = None,
        progress: Progress | None = None,
    ) -> r.CopyToVmReply:
        """Put a local file into a guest, where it appears whole; `mode` None: the file's own.

        :raises BlixardError: INVALID_ARGUMENT with field ``path`` where it cannot be read.
        """
        body = await asyncio.to_thread(FileBody, Path(source), progress)
        request = r.CopyToVmRequest(
            name=name,
            path=path,
            mode=body.mode if mode is None else mode,
            size_bytes=body.size_bytes,
        )
        return await self._send(request, r.CopyToVmReply, body)

    async def copy_from_vm(
        self,
        name: str,
        path: str,
        target: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        progress: Progress | None = None,
    ) -> r.CopyFromVmReply:
        """Write a file of a guest to a local one, which appears only when its hash is right.

        :raises BlixardError: field ``path``: INVALID_ARGUMENT where it cannot be written,
            ALREADY_EXISTS where it is there.
        """
        items = self._items(r.CopyFromVmRequest(name=name, path=path), r.CopyFromVmReply)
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
        """Make a directory of a guest have what a local one has; what else is in it stays.

        :raises BlixardError: INVALID_ARGUMENT with field ``path`` where it cannot be read.
        """
        place = Path(await in_thread(tempfile.mkdtemp, undo=shutil.rmtree))
        try:
            archive = place / "archive"
            contents = await in_thread(lambda: directories.pack(Path(source), archive))
            body = await asyncio.to_thread(FileBody, archive, progress)
            request = r.CopyToVmRequest(name=name, directory=path, size_bytes=body.size_bytes)
            reply = await self._send(request, r.CopyToVmReply, body)
        finally:
            await in_thread(lambda: shutil.rmtree(place))
        return replace(contents, verified=reply.verified)

    async def copy_directory_from_vm(
        self,
        name: str,
        path: str,
        target: str | os.PathLike[str],
        *,
        progress: Progress | None = None,
    ) -> directories.DirectoryCopy:
        """Make a local directory have what one of a guest has; what else is in it stays.

        Nothing is written outside it, and links that could lead out of it are left out.

        :raises BlixardError: as `directories.unpack`; INVALID_ARGUMENT with field ``directory``
            where `path` is none.
        """
        local = Path(target)
        place = await in_thread(lambda: directories.workplace(local), undo=shutil.rmtree)
        try:
            archive = place / "archive"
            items = self._items(r.CopyFromVmRequest(name=name, directory=path), r.CopyFromVmReply)
            async with aclosing(items):
                reply = await receive(items, archive, overwrite=False, progress=progress)
            await in_thread(lambda: archive.chmod(0o600))
            contents = await in_thread(lambda: directories.unpack(archive, place, local))
        finally:
            await in_thread(lambda: shutil.rmtree(place))
        return replace(contents, verified=reply.verified)


async def _inputs(typed: AsyncIterator[bytes]) -> AsyncGenerator[Value, None]:
    async for data in typed:
        yield r.ConsoleInput(data=data)


async def _seen(sent: AsyncIterator[bytes]) -> AsyncGenerator[Value, None]:
    async for data in sent:
        yield r.DisplayInput(data=data)
