"""Maintains the main connection to libvirtd, with reconnection, events and call timeouts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

import libvirt
import structlog

from blixard.hypervisor.libvirt.connection.errors import translate
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.handle import Line
from blixard.hypervisor.libvirt.connection.threads import CallThreads
from blixard.hypervisor.libvirt.connection.timeouts import answer_of, unavailable
from blixard.model.errors import BlixardError

T = TypeVar("T")
OnRun = Callable[[str, bool], None]

CALL_THREADS = 4
"""libvirtd runs five calls per connection at a time, and stops reading at that limit."""

CALL_TIMEOUT_SECONDS = 30.0
# Keepalive is disabled. A hung local libvirtd is detected by call timeouts and continues those
# calls when it recovers, and a libvirtd that exits closes its socket. Also, libvirt 9.0 can crash
# its client when keepalive closes a connection that several threads are waiting on.
KEEPALIVE_SECONDS = 0
KEEPALIVE_COUNT = 3
# Start events of a guest that resumes from saved memory.
_OLD_MEMORIES = {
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
        on_run: OnRun = lambda uuid, restored: None,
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
        self._dialler: CallThreads | None = None
        self._keeper: asyncio.Task[None] | None = None
        self._line: Line | None = None
        self._lost = asyncio.Event()

    async def open(self) -> None:
        """Connect, and stay connected until close().

        Raises UNAVAILABLE if libvirtd cannot be reached now; nothing is left running then.
        """
        self._loop = asyncio.get_running_loop()
        # Connect in a separate thread, so that a hung attempt cannot use up the call threads.
        self._dialler = CallThreads("libvirt-dial", 1)
        try:
            async with asyncio.timeout(self._timeout_seconds):
                line = await self._dial()
        except TimeoutError as error:
            self._dialler.stop()
            raise self._unavailable("did not accept a connection in time") from error
        except BaseException as error:
            self._dialler.stop()
            if isinstance(error, libvirt.libvirtError):
                raise translate(error, f"open {self._uri}") from error
            raise
        self._replace_threads()
        self._line = line
        # No failure is lost: close() awaits the task, and call() raises its exception.
        self._keeper = self._loop.create_task(self._keep_connected())

    async def close(self) -> None:
        """Disconnect. Idempotent."""
        keeper, self._keeper = self._keeper, None
        threads = (self._threads, self._dialler)
        if keeper is None or self._threads is None:
            return
        keeper.cancel()
        (ended,) = await asyncio.gather(keeper, return_exceptions=True)
        line, self._line = self._line, None
        try:
            if line is not None:
                async with asyncio.timeout(self._timeout_seconds):
                    await asyncio.wrap_future(self._threads.submit(line.hang_up))
        except TimeoutError:
            _log.warning("timed out disconnecting from libvirtd at %s", self._uri)
        finally:
            for pool in threads:
                if pool is not None:
                    pool.stop()
        if isinstance(ended, Exception):
            raise ended

    async def call(self, operation: str, function: Callable[[Any], T]) -> T:
        """Run ``function(virConnect)`` in a thread and return its result.

        Use this only for calls that libvirtd answers without waiting for a guest. Other calls
        belong in `blixard.hypervisor.libvirt.connection.dedicated`.

        :param operation: completes the sentence "libvirt could not ...".

        Raises a translated libvirtError, or UNAVAILABLE when disconnected or on a timeout. A call
        that timed out may still take effect later.
        """
        if self._keeper is not None and self._keeper.done():
            self._keeper.result()
        line, threads = self._line, self._threads
        if line is None or threads is None:
            raise self._unavailable("is not connected")
        return await answer_of(
            threads.submit(partial(line.call, function)),
            uri=self._uri,
            operation=operation,
            seconds=self._timeout_seconds,
        )

    async def _keep_connected(self) -> None:
        while True:
            await self._lost.wait()
            dead, self._line = self._line, None
            _log.warning("lost the connection to libvirt at %s", self._uri)
            self._replace_threads()
            if dead is not None and self._dialler is not None:
                self._dialler.submit(dead.hang_up)
            self._line = await self._redial()
            _log.info("reconnected to libvirt at %s", self._uri)
            self._on_connect()

    def _replace_threads(self) -> None:
        """Start a new thread pool, because a call on a dead connection may never return."""
        if self._threads is not None:
            self._threads.stop()
        self._threads = CallThreads("libvirt-call", CALL_THREADS)

    async def _redial(self) -> Line:
        delay = RECONNECT_SECONDS_MIN
        while True:
            try:
                return await self._dial()
            except libvirt.libvirtError as error:
                _log.debug("libvirt at %s is still unreachable: %s", self._uri, error)
            await asyncio.sleep(delay)
            delay = min(2 * delay, RECONNECT_SECONDS_MAX)

    async def _dial(self) -> Line:
        """Open a connection and subscribe to its events. Raises libvirtError.

        There is no timeout: libvirtd may accept and then hang, and the attempt ends when libvirtd
        recovers or exits. If the caller is cancelled, a connection that opens later is closed.
        """
        if self._loop is None or self._dialler is None:
            raise self._unavailable("is not open")
        loop = self._loop
        lost = self._lost = asyncio.Event()

        future = self._dialler.submit(
            partial(
                _dial,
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
            future.add_done_callback(_abandon)
            raise

    def _unavailable(self, problem: str) -> BlixardError:
        return unavailable(self._uri, problem)


def _dial(
    uri: str,
    keepalive_seconds: int,
    loop: asyncio.AbstractEventLoop,
    lost: asyncio.Event,
    on_change: Callable[[str], None],
    on_agent: Callable[[str], None],
    on_run: OnRun,
) -> Line:
    ensure_event_loop()
    connect = libvirt.open(uri)
    try:
        if keepalive_seconds:
            connect.setKeepAlive(keepalive_seconds, KEEPALIVE_COUNT)
        connect.registerCloseCallback(_closed, (loop, lost))
        callback_ids = tuple(
            connect.domainEventRegisterAny(None, event, callback, (loop, handler))
            for event, callback, handler in (
                # Lifecycle and metadata events. Device and memory events are not used, because they
                # do not report changes to only the persistent definition.
                (libvirt.VIR_DOMAIN_EVENT_ID_LIFECYCLE, _lived, (on_change, on_run)),
                (libvirt.VIR_DOMAIN_EVENT_ID_METADATA_CHANGE, _changed, on_change),
                # Agent events pass a state and a reason, like a lifecycle event and detail.
                (libvirt.VIR_DOMAIN_EVENT_ID_AGENT_LIFECYCLE, _changed, on_agent),
                (libvirt.VIR_DOMAIN_EVENT_ID_BALLOON_CHANGE, _breathed, on_change),
            )
        )
    except libvirt.libvirtError:
        connect.close()
        raise
    return Line(connect, callback_ids, partial(loop.call_soon_threadsafe, lost.set))


def _abandon(dialled: Future[Line]) -> None:
    """Close the connection of an attempt whose caller was cancelled."""
    if not dialled.cancelled() and dialled.exception() is None:
        dialled.result().hang_up()


def _closed(
    connect: object, reason: int, told: tuple[asyncio.AbstractEventLoop, asyncio.Event]
) -> None:
    loop, lost = told
    _tell(loop, lost.set)


def _changed(connect: object, domain: Any, *event: Any) -> None:
    """Forward an event of any kind. The last argument is the registered opaque value."""
    loop, on_change = event[-1]
    _tell(loop, on_change, domain.UUIDString())


def _lived(
    connect: object,
    domain: Any,
    event: int,
    detail: int,
    told: tuple[asyncio.AbstractEventLoop, tuple[Callable[[str], None], OnRun]],
) -> None:
    """Forward a lifecycle event, and report a guest that was resumed or restored."""
    loop, (on_change, on_run) = told
    _tell(loop, on_change, domain.UUIDString())
    restored = event == libvirt.VIR_DOMAIN_EVENT_STARTED and detail in _OLD_MEMORIES
    if restored or event == libvirt.VIR_DOMAIN_EVENT_RESUMED:
        _tell(loop, on_run, domain.UUIDString(), restored)


def _breathed(
    connect: object,
    domain: Any,
    actual_kib: int,
    told: tuple[asyncio.AbstractEventLoop, Callable[[str], None]],
) -> None:
    """Forward a balloon size change, which QEMU reports at most once a second."""
    loop, on_change = told
    _tell(loop, on_change, domain.UUIDString())


def _tell(
    loop: asyncio.AbstractEventLoop, function: Callable[..., object], *values: object
) -> None:
    """Call the function on the event loop, from libvirt's thread."""
    try:
        loop.call_soon_threadsafe(function, *values)
    except RuntimeError:
        _log.debug("ignoring a libvirt event that arrived after the event loop closed")
