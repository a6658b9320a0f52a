"""Maintains the main connection to libvirtd, with reconnection, events and call timeouts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

import libvirt
import structlog

from blixard.aiokit.call_threads import CallThreads
from blixard.hypervisor.libvirt.connection.errors import translate
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.handle import ConnectionHandle
from blixard.hypervisor.libvirt.connection.timeouts import await_call, unavailable_error
from blixard.model.errors import BlixardError

T = TypeVar("T")
RunCallback = Callable[[str, bool], None]

CALL_THREADS = 4
"""The number of concurrent calls on the connection.

libvirtd runs at most five calls per connection at a time, and stops reading from the connection at
that limit. Staying one below the limit keeps the connection responsive.
"""

CALL_TIMEOUT_SECONDS = 30.0
# Keepalive is disabled because it is not needed for a local libvirtd. Call timeouts detect a
# libvirtd that hangs, and the pending calls continue when it recovers. A libvirtd that exits closes
# its socket. Also, libvirt 9.0 can crash its client when keepalive closes a connection that several
# threads are waiting on.
KEEPALIVE_SECONDS = 0
KEEPALIVE_COUNT = 3
# The lifecycle events that libvirt sends when a guest starts from saved memory.
_RESTORED_EVENTS = {
    libvirt.VIR_DOMAIN_EVENT_STARTED_RESTORED,
    libvirt.VIR_DOMAIN_EVENT_STARTED_FROM_SNAPSHOT,
}
RECONNECT_SECONDS_MIN = 0.1
RECONNECT_SECONDS_MAX = 5.0

_log = structlog.get_logger(__name__)


class Connection:
    """A connection to one libvirtd that reconnects automatically until closed.

    :param on_change: called on the event loop with the uuid of a domain that changed.
    :param on_connect: called on the event loop after each reconnection, when changes may have been
        missed.
    :param on_agent: like `on_change`, for a domain whose guest agent connected or disconnected.
    :param on_run: called with the uuid of a domain whose guest has resumed, and whether it was
        restored from saved memory.
    """

    def __init__(
        self,
        uri: str,
        *,
        on_change: Callable[[str], None],
        on_connect: Callable[[], None],
        on_agent: Callable[[str], None] = lambda uuid: None,
        on_run: RunCallback = lambda uuid, restored: None,
        call_timeout_seconds: float = CALL_TIMEOUT_SECONDS,
        keepalive_seconds: int = KEEPALIVE_SECONDS,
    ) -> None:
        self._uri = uri
        self._keepalive_seconds = keepalive_seconds
        self._on_change = on_change
        self._on_connect = on_connect
        self._on_agent = on_agent
        self._on_run = on_run
        self._timeout_seconds = call_timeout_seconds
        self._loop: asyncio.AbstractEventLoop | None = None
        self._threads: CallThreads | None = None
        self._connect_thread: CallThreads | None = None
        self._reconnect_task: asyncio.Task[None] | None = None
        self._handle: ConnectionHandle | None = None
        self._lost = asyncio.Event()
        self.reconnections = 0

    async def open(self) -> None:
        """Connect, and stay connected until close().

        Raises UNAVAILABLE if libvirtd cannot be reached now; nothing is left running then.
        """
        self._loop = asyncio.get_running_loop()
        # Connect in a separate thread, so that a hung attempt cannot use up the call threads.
        self._connect_thread = CallThreads("libvirt-dial", 1)
        try:
            async with asyncio.timeout(self._timeout_seconds):
                handle = await self._connect()
        except TimeoutError as error:
            self._connect_thread.stop()
            raise self._unavailable_error("did not accept a connection in time") from error
        except BaseException as error:
            self._connect_thread.stop()
            if isinstance(error, libvirt.libvirtError):
                raise translate(error, f"open {self._uri}") from error
            raise
        self._replace_threads()
        self._handle = handle
        # No failure is lost: close() awaits the task, and call() raises its exception.
        self._reconnect_task = self._loop.create_task(self._keep_connected())

    async def close(self) -> None:
        """Disconnect. Idempotent."""
        reconnect_task, self._reconnect_task = self._reconnect_task, None
        threads = (self._threads, self._connect_thread)
        if reconnect_task is None or self._threads is None:
            return
        reconnect_task.cancel()
        (outcome,) = await asyncio.gather(reconnect_task, return_exceptions=True)
        handle, self._handle = self._handle, None
        try:
            if handle is not None:
                async with asyncio.timeout(self._timeout_seconds):
                    await asyncio.wrap_future(self._threads.submit(handle.close))
        except TimeoutError:
            _log.warning("timed out disconnecting from libvirtd at %s", self._uri)
        finally:
            for pool in threads:
                if pool is not None:
                    pool.stop()
        if isinstance(outcome, Exception):
            raise outcome

    async def call(self, operation: str, function: Callable[[Any], T]) -> T:
        """Run ``function(virConnect)`` in a thread and return its result.

        Use this only for calls that libvirtd answers without waiting for a guest. Other calls
        belong in `blixard.hypervisor.libvirt.connection.dedicated`.

        :param operation: completes the sentence "libvirt could not ...".

        Raises a translated libvirtError, or UNAVAILABLE when disconnected or on a timeout. A call
        that timed out may still take effect later.
        """
        if self._reconnect_task is not None and self._reconnect_task.done():
            self._reconnect_task.result()
        handle, threads = self._handle, self._threads
        if handle is None or threads is None:
            raise self._unavailable_error("is not connected")
        return await await_call(
            threads.submit(partial(handle.call, function)),
            uri=self._uri,
            operation=operation,
            timeout_seconds=self._timeout_seconds,
        )

    async def _keep_connected(self) -> None:
        while True:
            await self._lost.wait()
            dead_handle, self._handle = self._handle, None
            _log.warning("lost the connection to libvirt at %s", self._uri)
            self._replace_threads()
            if dead_handle is not None and self._connect_thread is not None:
                self._connect_thread.submit(dead_handle.close)
            self._handle = await self._reconnect()
            self.reconnections += 1
            _log.info("reconnected to libvirt at %s", self._uri)
            self._on_connect()

    def _replace_threads(self) -> None:
        """Start a new thread pool, because a call on a dead connection may never return."""
        if self._threads is not None:
            self._threads.stop()
        self._threads = CallThreads("libvirt-call", CALL_THREADS)

    async def _reconnect(self) -> ConnectionHandle:
        delay = RECONNECT_SECONDS_MIN
        while True:
            try:
                return await self._connect()
            except libvirt.libvirtError as error:
                _log.debug("libvirt at %s is still unreachable: %s", self._uri, error)
            await asyncio.sleep(delay)
            delay = min(2 * delay, RECONNECT_SECONDS_MAX)

    async def _connect(self) -> ConnectionHandle:
        """Open a connection and subscribe to its events. Raises libvirtError.

        This method has no timeout. If libvirtd accepts the connection and then hangs, the method
        waits until libvirtd recovers or exits. If the caller is cancelled, a connection that opens
        later is closed.
        """
        if self._loop is None or self._connect_thread is None:
            raise self._unavailable_error("is not open")
        loop = self._loop
        lost = self._lost = asyncio.Event()

        future = self._connect_thread.submit(
            partial(
                _open_connection,
                self._uri,
                self._keepalive_seconds,
                loop,
                lost,
                self._on_change,
                self._on_agent,
                self._on_run,
            )
        )
        try:
            return await asyncio.wrap_future(future)
        except asyncio.CancelledError:
            future.add_done_callback(_close_abandoned)
            raise

    def _unavailable_error(self, problem: str) -> BlixardError:
        return unavailable_error(self._uri, problem)


def _open_connection(
    uri: str,
    keepalive_seconds: int,
    loop: asyncio.AbstractEventLoop,
    lost: asyncio.Event,
    on_change: Callable[[str], None],
    on_agent: Callable[[str], None],
    on_run: RunCallback,
) -> ConnectionHandle:
    ensure_event_loop()
    connect = libvirt.open(uri)
    try:
        if keepalive_seconds:
            connect.setKeepAlive(keepalive_seconds, KEEPALIVE_COUNT)
        connect.registerCloseCallback(_on_closed, (loop, lost))
        callback_ids = tuple(
            connect.domainEventRegisterAny(None, event, callback, (loop, handler))
            for event, callback, handler in (
                # Definition changes are detected through lifecycle and metadata events. Device and
                # memory events are not used, because libvirt does not send them when a change
                # affects the persistent definition but not the running guest.
                (libvirt.VIR_DOMAIN_EVENT_ID_LIFECYCLE, _on_lifecycle_event, (on_change, on_run)),
                (libvirt.VIR_DOMAIN_EVENT_ID_METADATA_CHANGE, _on_domain_event, on_change),
                # Guest agent and balloon events have extra arguments, such as a state or a size,
                # which `_on_domain_event` ignores. QEMU sends at most one balloon event a second.
                (libvirt.VIR_DOMAIN_EVENT_ID_AGENT_LIFECYCLE, _on_domain_event, on_agent),
                (libvirt.VIR_DOMAIN_EVENT_ID_BALLOON_CHANGE, _on_domain_event, on_change),
            )
        )
    except libvirt.libvirtError:
        connect.close()
        raise
    return ConnectionHandle(connect, callback_ids, partial(loop.call_soon_threadsafe, lost.set))


def _close_abandoned(attempt: Future[ConnectionHandle]) -> None:
    """Close the connection of an attempt whose caller was cancelled."""
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().close()


def _on_closed(
    connect: object, reason: int, opaque: tuple[asyncio.AbstractEventLoop, asyncio.Event]
) -> None:
    loop, lost = opaque
    _call_on_loop(loop, lost.set)


def _on_domain_event(connect: object, domain: Any, *event: Any) -> None:
    """Forward an event of any kind. The last argument is the registered opaque value."""
    loop, on_change = event[-1]
    _call_on_loop(loop, on_change, domain.UUIDString())


def _on_lifecycle_event(
    connect: object,
    domain: Any,
    event: int,
    detail: int,
    opaque: tuple[asyncio.AbstractEventLoop, tuple[Callable[[str], None], RunCallback]],
) -> None:
    """Forward a lifecycle event, and report a guest that was resumed or restored."""
    loop, (on_change, on_run) = opaque
    _call_on_loop(loop, on_change, domain.UUIDString())
    restored = event == libvirt.VIR_DOMAIN_EVENT_STARTED and detail in _RESTORED_EVENTS
    if restored or event == libvirt.VIR_DOMAIN_EVENT_RESUMED:
        _call_on_loop(loop, on_run, domain.UUIDString(), restored)


def _call_on_loop(
    loop: asyncio.AbstractEventLoop, function: Callable[..., object], *values: object
) -> None:
    """Call the function on the event loop, from libvirt's thread."""
    try:
        loop.call_soon_threadsafe(function, *values)
    except RuntimeError:
        _log.debug("ignoring a libvirt event that arrived after the event loop closed")
