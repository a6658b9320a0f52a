"""Handles Ctrl-C inside the event loop, so that the signal never interrupts a callback."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Coroutine
from typing import Any


def run(work: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine, and cancel it on Ctrl-C so that it can clean up.

    Plain `asyncio.run` cancels the coroutine from Python's signal handler, which can run in the
    middle of a callback. That callback may have just checked that a future is pending. The callback
    would then set the result of a cancelled future, which raises InvalidStateError.

    :raises KeyboardInterrupt: after Ctrl-C. A second Ctrl-C does not wait for the cleanup.
    """
    asyncio.run(_run_interruptible(work) if _can_handle_sigint() else work)


def _can_handle_sigint() -> bool:
    """Return whether this process should install its own SIGINT handler.

    The answer is no if SIGINT is ignored, as in a shell's background job, or already has a custom
    handler. The answer is also no outside the main thread, which alone receives signals.
    """
    has_default_handler = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    return has_default_handler and threading.current_thread() is threading.main_thread()


async def _run_interruptible(work: Coroutine[Any, Any, None]) -> None:
    loop, task, interrupted = asyncio.get_running_loop(), asyncio.current_task(), False
    assert task is not None

    def interrupt() -> None:
        nonlocal interrupted
        interrupted = True
        loop.remove_signal_handler(signal.SIGINT)  # Python handles a second Ctrl-C
        task.cancel()

    loop.add_signal_handler(signal.SIGINT, interrupt)
    try:
        await work
    except asyncio.CancelledError:
        if interrupted:
            raise KeyboardInterrupt from None
        raise
    finally:
        loop.remove_signal_handler(signal.SIGINT)
