"""Runs each call that may wait for a guest on a dedicated connection.

libvirtd executes at most five calls per connection at a time. At that limit it stops reading from
the connection, including keepalive replies, and closes the connection after 30 s. A few calls that
wait for hung guests could block all other calls in this way. A call that may wait therefore shares
its connection with no other call.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import libvirt
import structlog

from blixard.aiokit.call_threads import CallThreads
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.timeouts import await_call, unavailable_error

T = TypeVar("T")

_log = structlog.get_logger(__name__)


class DedicatedPool:
    """A thread pool that runs each call on a dedicated connection. Excess calls are queued.

    :param name: the name prefix of the threads.
    :param count: the maximum concurrent calls. libvirtd has 20 workers for all of its clients, so
        keep this number well below that.
    :param timeout_seconds: the default timeout of a call.
    """

    def __init__(self, uri: str, name: str, count: int, *, timeout_seconds: float) -> None:
        self._uri = uri
        self._name = name
        self._count = count
        self._timeout_seconds = timeout_seconds
        self._threads: CallThreads | None = None

    def open(self) -> None:
        """Start accepting calls. Connections are opened per call."""
        self._threads = CallThreads(self._name, self._count)

    def close(self) -> None:
        """Stop accepting calls, without waiting for running calls. Idempotent."""
        threads, self._threads = self._threads, None
        if threads is not None:
            threads.stop()

    async def call(
        self,
        operation: str,
        function: Callable[[Any], T],
        *,
        timeout_seconds: float | None = None,
    ) -> T:
        """Run a call like `Connection.call`, but on a dedicated connection."""
        if self._threads is None:
            raise unavailable_error(self._uri, "is not connected")
        return await await_call(
            self._threads.submit(partial(call_on_new_connection, self._uri, function)),
            uri=self._uri,
            operation=operation,
            timeout_seconds=timeout_seconds or self._timeout_seconds,
        )


def call_on_new_connection(uri: str, function: Callable[[Any], T]) -> T:
    """Return `function(virConnect)`, using a connection opened for this call. This call blocks."""
    ensure_event_loop()
    connect = libvirt.open(uri)
    try:
        return function(connect)
    finally:
        try:
            connect.close()
        except libvirt.libvirtError as error:
            # The connection was already lost.
            _log.debug("error while disconnecting from libvirt: %s", error)
