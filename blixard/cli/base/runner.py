"""Runs a command's coroutine, and translates its errors."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from blixard.cli.base import interrupts
from blixard.cli.base.failures import Failed, OutputLost
from blixard.cli.base.hints import hint_for
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Settings
from blixard.model.errors import BlixardError


def perform(
    settings: Settings,
    body: Callable[..., Awaitable[None]],
    arguments: Mapping[str, Any],
) -> None:
    """Run a command's coroutine.

    :raises Failed: for an operational error, with a hint.
    :raises SomeFailed: for errors of several targets.
    :raises OutputLost: if standard output cannot be written.
    """
    try:
        interrupts.run(_perform(Session(settings), body, arguments))
        sys.stdout.flush()
    except OSError as error:
        raise OutputLost(error) from error


async def _perform(
    session: Session, body: Callable[..., Awaitable[None]], arguments: Mapping[str, Any]
) -> None:
    try:
        await body(session, **arguments)
    except BlixardError as error:
        raise Failed(error, await hint_for(session, error), session.failure_code) from error
    finally:
        await session.close()
