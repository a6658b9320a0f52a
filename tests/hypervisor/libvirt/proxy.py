"""A proxy for the real libvirtd, which tests can freeze or cut without affecting libvirtd."""

from __future__ import annotations

import asyncio
from pathlib import Path

LIBVIRT_SOCKET = "/run/libvirt/libvirt-sock"


class Proxy:
    """Relays a Unix socket to libvirtd's while ``flowing`` is set."""

    def __init__(self, path: Path) -> None:
        self.uri = f"qemu+unix:///system?socket={path}"
        self.flowing = asyncio.Event()
        self.flowing.set()
        self.connection_count = 0
        self._path = path
        self._server: asyncio.Server | None = None
        self._writers: set[asyncio.StreamWriter] = set()

    async def start(self) -> None:
        self._server = await asyncio.start_unix_server(self._serve, self._path)

    async def stop(self) -> None:
        """Refuse new connections and cut existing ones, as if libvirtd had died."""
        if self._server is not None:
            self._server.close()
            self._server = None
            self._path.unlink(missing_ok=True)  # since Python 3.13 close() does it
        self.cut()

    def cut(self) -> None:
        for writer in self._writers:
            writer.transport.abort()
        self._writers.clear()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connection_count += 1
        upstream, to_upstream = await asyncio.open_unix_connection(LIBVIRT_SOCKET)
        self._writers |= {writer, to_upstream}
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._relay(reader, to_upstream))
                group.create_task(self._relay(upstream, writer))
        finally:
            writer.close()
            to_upstream.close()

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(65536):
                await self.flowing.wait()
                writer.write(data)
                await writer.drain()
        except ConnectionError:
            pass  # the test cut it
        finally:
            writer.close()
