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


async def await_while_reachable(link: Link, call: Awaitable[T]) -> T:
    """Await a call while probing the node.

    The probes detect an unresponsive node sooner than the transport's own timeout, which takes
    several seconds.

    :raises Unreachable: if the call has no reply and the node does not respond to a probe.
    """
    loop, limit = asyncio.get_running_loop(), asyncio.timeout(None)
    watching: list[asyncio.Task[None]] = []

    async def watch() -> None:
        while await link.is_usable(max_age=link.timeouts.probe_after_seconds):  # noqa: ASYNC110 - no event
            await asyncio.sleep(link.timeouts.fresh_seconds)
        limit.reschedule(loop.time())

    def start_watching() -> None:
        watching.append(spawn(watch(), name=f"watch {link.node}", on_failure=_log_failure))

    timer = loop.call_later(link.timeouts.probe_after_seconds, start_watching)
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


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error while monitoring a call to another node", exc_info=error)
