"""Runs a command's coroutine, and translates its errors."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from blixard.cli.base import interrupts
from blixard.cli.base.failures import CommandError, OutputError
from blixard.cli.base.hints import hint_for
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Settings
from blixard.model.errors import BlixardError


def run_command(
    settings: Settings,
    body: Callable[..., Awaitable[None]],
    arguments: Mapping[str, Any],
) -> None:
    """Run a command's coroutine.

    :raises CommandError: for an operational error, with a hint.
    :raises MultiTargetError: for errors of several targets.
    :raises OutputError: if standard output cannot be written.
    """
    try:
        interrupts.run(_run_in_session(Session(settings), body, arguments))
        sys.stdout.flush()
    except OSError as error:
        raise OutputError(error) from error


async def _run_in_session(
    session: Session, body: Callable[..., Awaitable[None]], arguments: Mapping[str, Any]
) -> None:
    try:
        await body(session, **arguments)
    except BlixardError as error:
        raise CommandError(error, await hint_for(session, error), session.failure_code) from error
    finally:
        await session.close()
