"""Wraps a libvirt connection so that it closes only after its running calls have finished."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import libvirt
import structlog

from blixard.hypervisor.libvirt.connection.errors import RETRY_AFTER_SECONDS
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

_log = structlog.get_logger(__name__)


class ConnectionHandle:
    """An open virConnect and the IDs of its event callbacks. Every method blocks.

    virConnectClose frees memory that calls in other threads still use, and libvirt does not wait
    for those calls to finish. This matters when a dead connection is closed while calls on it are
    about to fail.

    :param on_lost: called when a call finds the connection dead. libvirt's close callback is not
        enough: it may never fire if several calls are running when libvirtd stops responding.
    """

    def __init__(
        self, connect: Any, callback_ids: tuple[int, ...], on_lost: Callable[[], object]
    ) -> None:
        self._connect = connect
        self._on_lost = on_lost
        self._callback_ids = callback_ids
        self._lock = threading.Lock()
        self._running_calls = 0
        self._closing = False

    def call(self, function: Callable[[Any], T]) -> T:
        """Return `function(virConnect)`. Raises UNAVAILABLE after `close`."""
        with self._lock:
            if self._closing:
                raise BlixardError(
                    Code.UNAVAILABLE,
                    "the connection to libvirt was lost",
                    retry_after=RETRY_AFTER_SECONDS,
                )
            self._running_calls += 1
        try:
            return function(self._connect)
        except libvirt.libvirtError:
            if not self._connect.isAlive():  # a local check that makes no RPC
                self._on_lost()
            raise
        finally:
            with self._lock:
                self._running_calls -= 1
                should_close = self._can_close()
            if should_close:
                self._close()

    def close(self) -> None:
        """Reject new calls, and close the connection when the running calls have finished."""
        with self._lock:
            is_first_call, self._closing = not self._closing, True
            should_close = is_first_call and self._can_close()
        if should_close:
            self._close()

    def _can_close(self) -> bool:
        return self._closing and self._running_calls == 0

    def _close(self) -> None:
        """Deregister the callbacks and close. Errors from a dead connection are ignored."""
        for cleanup in (
            *(partial(self._connect.domainEventDeregisterAny, id_) for id_ in self._callback_ids),
            self._connect.unregisterCloseCallback,
            self._connect.close,
        ):
            try:
                cleanup()
            except libvirt.libvirtError as error:
                _log.debug("error while disconnecting from libvirt: %s", error)
