"""Abandons a call when the target node stops responding to probes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

import structlog

from blixard.aiokit.tasks import spawn
from blixard.transport.strategy.link import Link
from blixard.transport.unreachable import unavailable

T = TypeVar("T")

_log = structlog.get_logger(__name__)


async def unless_silent(link: Link, call: Awaitable[T]) -> T:
    """Await a call while probing the node. A transport needs seconds to detect packet loss.

    :raises Unreachable: if the call has no reply and the node does not respond to a probe.
    """
    loop, limit = asyncio.get_running_loop(), asyncio.timeout(None)
    watching: list[asyncio.Task[None]] = []

    async def watch() -> None:
        while await link.works(fresh=link.patience.quiet_seconds):  # noqa: ASYNC110 - no event
            await asyncio.sleep(link.patience.fresh_seconds)
        limit.reschedule(loop.time())

    def begin() -> None:
        watching.append(spawn(watch(), name=f"watch {link.node}", on_failure=_defect))

    timer = loop.call_later(link.patience.quiet_seconds, begin)
    try:
        async with limit:
            return await call
    except TimeoutError as error:
        if not limit.expired():
            raise
        raise unavailable(link.node, f"the node stopped responding over {link.kind}") from error
    finally:
        timer.cancel()
        for task in watching:
            task.cancel()


def _defect(error: BaseException) -> None:
    _log.error("unexpected error while monitoring a call to another node", exc_info=error)
