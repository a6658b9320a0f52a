"""Connects to a guest's serial console through a libvirt stream.

libvirt's event thread reads the stream, and a dedicated thread writes to it. Each console has its
own connection. If a guest never reads its input, or prints without end, only the queues of that
connection fill up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

import libvirt
import structlog

from blixard.aiokit.call_threads import CallThreads
from blixard.hypervisor.host.console import READ_BYTES, OutputBuffer
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.main import KEEPALIVE_COUNT, KEEPALIVE_SECONDS
from blixard.hypervisor.libvirt.connection.timeouts import await_call
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

_WOULD_BLOCK = -2
_READABLE = (
    libvirt.VIR_STREAM_EVENT_READABLE
    | libvirt.VIR_STREAM_EVENT_ERROR
    | libvirt.VIR_STREAM_EVENT_HANGUP
)

_log = structlog.get_logger(__name__)


class LibvirtConsole:
    """A ConsoleStream. Call `open` once, and call `close` even if `open` failed.

    :param timeout_seconds: the timeout for calls to libvirtd.
    """

    def __init__(self, uri: str, uuid: str, *, timeout_seconds: float) -> None:
        self._uri = uri
        self._uuid = uuid
        self._timeout_seconds = timeout_seconds
        self._loop = asyncio.get_running_loop()
        self._thread = CallThreads("libvirt-console", 1)
        self._output = OutputBuffer()
        self._writable = asyncio.Event()
        self._write_lock = asyncio.Lock()
        self._disconnected: Future[None] = Future()
        # Accessed only from the console's thread.
        self._connect: Any = None
        self._stream: Any = None
        self._closed = False

    async def open(self, owner: str, *, force: bool) -> None:
        """Connect the stream.

        Raises NOT_FOUND or UNAVAILABLE, and FAILED_PRECONDITION if the domain is off or its console
        is in use.
        """
        await self._call("open the console", partial(self._open, owner, force))

    async def read(self) -> bytes:
        return await self._output.read()

    async def write(self, data: bytes) -> None:
        async with self._write_lock:  # keep concurrent writes from interleaving
            rest = memoryview(data)
            while rest:
                if self._closed:
                    raise self._closed_error()
                self._writable.clear()
                part = bytes(rest[:READ_BYTES])
                sent = await self._call("write to the console", partial(self._send, part))
                if sent == _WOULD_BLOCK:
                    await self._writable.wait()
                else:
                    rest = rest[sent:]

    async def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._output.end()
            self._writable.set()
            # A cancelled caller must not cancel the disconnect, or the console would stay in use.
            self._disconnected.set_running_or_notify_cancel()
            disconnect = self._thread.submit(self._disconnect)
            disconnect.add_done_callback(lambda _: self._disconnected.set_result(None))
            self._thread.stop()
        try:
            await self._await_call("close the console", self._disconnected)
        except BlixardError as error:
            _log.warning("failed to close the console of %s: %s", self._uuid, error)

    async def _call(self, operation: str, function: Callable[[], T]) -> T:
        return await self._await_call(operation, self._thread.submit(function))

    async def _await_call(self, operation: str, future: Future[T]) -> T:
        return await await_call(
            future,
            uri=self._uri,
            operation=f"{operation} of domain {self._uuid}",
            timeout_seconds=self._timeout_seconds,
        )

    def _open(self, owner: str, force: bool) -> None:
        ensure_event_loop()
        self._connect = libvirt.open(self._uri)
        self._connect.setKeepAlive(KEEPALIVE_SECONDS, KEEPALIVE_COUNT)
        stream = self._connect.newStream(libvirt.VIR_STREAM_NONBLOCK)
        domains.open_console(self._connect, stream, uuid=self._uuid, owner=owner, force=force)
        self._stream = stream
        stream.eventAddCallback(_READABLE, self._on_stream_event, None)

    def _send(self, data: bytes) -> int:
        if self._stream is None:
            raise self._closed_error()
        sent: int = self._stream.send(data)
        if sent == _WOULD_BLOCK:
            self._stream.eventUpdateCallback(_READABLE | libvirt.VIR_STREAM_EVENT_WRITABLE)
        return sent

    def _closed_error(self) -> BlixardError:
        return BlixardError(
            Code.FAILED_PRECONDITION, f"the console of domain {self._uuid} is closed"
        )

    def _on_stream_event(self, stream: Any, events: int, _: None) -> None:
        """Read available output and detect the stream's end. Runs on libvirt's event thread."""
        if events & libvirt.VIR_STREAM_EVENT_WRITABLE:
            stream.eventUpdateCallback(_READABLE)
            self._call_on_loop(self._writable.set)
        try:
            while (data := stream.recv(READ_BYTES)) != _WOULD_BLOCK:
                if not data:
                    break
                self._call_on_loop(self._output.feed, data)
            else:
                if not events & (libvirt.VIR_STREAM_EVENT_ERROR | libvirt.VIR_STREAM_EVENT_HANGUP):
                    return
        except libvirt.libvirtError as error:
            # The guest was powered off, or another client took the console by force.
            _log.debug("the console of %s ended: %s", self._uuid, error)
        # libvirt repeats the end-of-stream event until the event mask is cleared.
        stream.eventUpdateCallback(0)
        self._call_on_loop(self._output.end)
        self._call_on_loop(self._writable.set)

    def _call_on_loop(self, function: Callable[..., object], *values: object) -> None:
        try:
            self._loop.call_soon_threadsafe(function, *values)
        except RuntimeError:
            _log.debug("ignoring a console event that arrived after the event loop closed")

    def _disconnect(self) -> None:
        stream, self._stream = self._stream, None
        connect, self._connect = self._connect, None
        cleanups: list[Callable[[], object]] = []
        if stream is not None:
            cleanups += [stream.eventRemoveCallback, stream.abort]
        if connect is not None:
            cleanups.append(connect.close)
        for cleanup in cleanups:
            try:
                cleanup()
            except libvirt.libvirtError as error:
                _log.debug("failed to close the console of %s: %s", self._uuid, error)
