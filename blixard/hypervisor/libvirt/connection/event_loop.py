"""Runs libvirt's event loop on a dedicated thread for the life of the process.

libvirt allows one event loop implementation per process, which cannot be changed. The default
implementation is used instead of libvirtaio for two reasons. First, libvirt updates its watches
from the threads that make blocking calls, which asyncio's add_reader does not allow. Second,
keepalive must continue while the asyncio loop is busy.
"""

from __future__ import annotations

import threading
from typing import Any

import libvirt

_lock = threading.Lock()
_thread: threading.Thread | None = None


def ensure_event_loop() -> None:
    """Start the loop unless it is running. Call this before opening the first connection."""
    global _thread  # noqa: PLW0603
    with _lock:
        if _thread is None:
            libvirt.registerErrorHandler(_ignore_error, None)
            libvirt.virEventRegisterDefaultImpl()
            _thread = threading.Thread(target=_run, name="libvirt-events", daemon=True)
            _thread.start()


def _run() -> None:
    # An exception is deliberately not caught, so it ends the thread and reaches
    # threading.excepthook. A retry would be a busy loop, and the backend cannot work without events
    # and keepalive.
    while True:
        libvirt.virEventRunDefaultImpl()


def _ignore_error(context: None, error: list[Any]) -> None:
    """Suppress libvirt's default of printing errors to stderr. Each error is also raised."""
