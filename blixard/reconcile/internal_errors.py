"""Lets a worker treat an unexpected exception in one step like a transient error."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from blixard.aiokit.supervision import ContainedError
from blixard.model.errors import BlixardError, Code


@asynccontextmanager
async def containing_errors(
    task: str, on_failure: Callable[[BaseException], None]
) -> AsyncIterator[None]:
    """Pass an unexpected exception to `on_failure`, and raise UNAVAILABLE in its place."""
    try:
        yield
    except BlixardError:
        raise
    except Exception as error:
        on_failure(ContainedError(task, error))
        message = "internal error: see the daemon's log for details"
        raise BlixardError(Code.UNAVAILABLE, message) from error
