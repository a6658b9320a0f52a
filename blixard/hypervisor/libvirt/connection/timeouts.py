"""Awaits libvirt calls that run in threads, always with a timeout."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future
from typing import TypeVar

import libvirt

from blixard.hypervisor.libvirt.connection.errors import RETRY_AFTER_SECONDS, translate
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")


async def await_call(future: Future[T], *, uri: str, operation: str, timeout_seconds: float) -> T:
    """Return the result of a call that runs in a thread.

    :param operation: completes the sentence "libvirt could not ...".

    Raises a translated libvirtError, or UNAVAILABLE on a timeout. A call that timed out may still
    take effect later.
    """
    try:
        async with asyncio.timeout(timeout_seconds):
            return await asyncio.wrap_future(future)
    except libvirt.libvirtError as error:
        raise translate(error, operation) from error
    except TimeoutError as error:
        raise unavailable_error(uri, f"did not {operation} within {timeout_seconds:g} s") from error


def unavailable_error(uri: str, problem: str) -> BlixardError:
    """Return the retryable error for a libvirtd that cannot be reached."""
    return BlixardError(
        Code.UNAVAILABLE, f"libvirt at {uri} {problem}", retry_after=RETRY_AFTER_SECONDS
    )
