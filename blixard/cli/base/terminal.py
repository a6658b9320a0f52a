"""Puts the terminal in raw mode for a guest's console, and always restores it."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import termios
import tty
from collections.abc import AsyncGenerator, Iterator
from contextlib import contextmanager

ESCAPE = b"\x1d"  # Ctrl-], as in telnet, virsh and machinectl
_READ_BYTES = 4096
_TERMINATION_SIGNALS = (signal.SIGTERM, signal.SIGHUP)


def is_interactive() -> bool:
    """Return whether both standard input and standard output are terminals."""
    return sys.stdin.isatty() and sys.stdout.isatty()


@contextmanager
def raw_mode(fd: int) -> Iterator[None]:
    """Put the terminal in raw mode, so that keys pass through unchanged and raise no signals."""
    saved_attributes = termios.tcgetattr(fd)
    try:
        tty.setraw(fd, termios.TCSADRAIN)
        yield
    finally:
        # Do not use TCSADRAIN, which waits until all output is sent. It would block forever if
        # nothing reads from the terminal any more.
        termios.tcsetattr(fd, termios.TCSANOW, saved_attributes)


@contextmanager
def cancel_on_signal() -> Iterator[list[int]]:
    """Cancel the current task on SIGTERM or SIGHUP, so that it can clean up.

    The yielded list receives the signal's number.
    """
    loop, task, received = asyncio.get_running_loop(), asyncio.current_task(), list[int]()

    def on_signal(number: int) -> None:
        received.append(number)
        if task is not None:
            task.cancel()

    for number in _TERMINATION_SIGNALS:
        loop.add_signal_handler(number, on_signal, number)
    try:
        yield received
    finally:
        for number in _TERMINATION_SIGNALS:
            loop.remove_signal_handler(number)


async def read_keys(fd: int, detached: asyncio.Event) -> AsyncGenerator[bytes, None]:
    """Yield typed input as it arrives. Set `detached` on Ctrl-] or when the terminal closes."""
    while True:
        await wait_readable(fd)
        try:
            data = os.read(fd, _READ_BYTES)
        except OSError:  # EIO: the terminal was hung up
            data = b""
        typed, escaped, _ = data.partition(ESCAPE)
        if typed:
            yield typed
        if escaped or not data:
            detached.set()
            return


async def wait_readable(fd: int) -> None:
    """Wait until a read from `fd` does not block. The wait can be cancelled."""
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    try:
        loop.add_reader(fd, ready.set)
    except PermissionError:
        return  # epoll refuses regular files: they are always readable
    try:
        await ready.wait()
    finally:
        loop.remove_reader(fd)
