"""The daemon's handle for an NBD export that the mover (the image transfer process) serves."""

from __future__ import annotations

import itertools
import socket
from contextlib import suppress

from blixard.images.mover import messages as m
from blixard.images.mover.process import MoverProcess
from blixard.images.mover.supervisor import MoverSupervisor
from blixard.images.ports import StreamOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.boot_traces import ChunkRuns

_stream_ids = itertools.count()


class MoverStream:
    """Implements `blixard.images.ports.ImageStream`.

    The daemon keeps the listening socket, so that it can pass the socket to a new mover after a
    crash.
    """

    def __init__(self, supervisor: MoverSupervisor, order: StreamOrder, listener: int) -> None:
        self._supervisor = supervisor
        self._order = order
        self._listener = socket.socket(fileno=listener)
        self._id = next(_stream_ids)
        self._process: MoverProcess | None = None
        self._was_restarted = False
        self._closed = False

    async def serve(self) -> None:
        """Start serving, unless the running mover already serves the export."""
        await self._ensure_served()

    async def check(self, seconds: float) -> None:
        """Wait until the transfer has delivered the header, and the data of all failed reads."""
        checked = await self._supervisor.request(
            await self._ensure_served(),
            lambda call: m.CheckStream(call=call, stream=self._id, seconds=seconds),
            m.StreamChecked,
        )
        if checked.code is not None:
            raise BlixardError(checked.code, checked.message)

    async def boot_trace(self) -> ChunkRuns:
        """Return the chunks that the guest has read; empty if a mover restart lost that list."""
        process = self._process
        if process is None or process is not self._supervisor.running or self._was_restarted:
            return ()
        reply = await self._supervisor.request(
            process, lambda call: m.GetTrace(call=call, stream=self._id), m.Trace
        )
        return reply.runs

    async def close(self) -> None:
        """Stop serving, and close the listening socket."""
        self._closed = True
        try:
            if self._process is not None:
                with suppress(ConnectionError):
                    await self._process.send(m.CloseStream(stream=self._id))
        finally:
            self._listener.close()

    async def _ensure_served(self) -> MoverProcess:
        process = await self._supervisor.ensure_running()
        if self._closed:
            raise BlixardError(Code.UNAVAILABLE, "the image is no longer being served")
        if process is not self._process:
            self._was_restarted, self._process = self._process is not None, process
            try:
                message = m.OpenStream(stream=self._id, order=self._order)
                await process.send(message, [self._listener])
            except ConnectionError as error:
                raise self._supervisor.exited_error() from error
        return process
