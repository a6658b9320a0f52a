"""Waits for the volumes that other commands move between nodes."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.wait import effective_timeout
from blixard.model.errors import BlixardError, Code, Reason

T = TypeVar("T")

_WAIT_SECONDS = 60.0


async def after_volume_moves(call: Callable[[], Awaitable[T]], timeout_seconds: int | None) -> T:
    """Repeat a call while its volumes move to the VM's node. The cluster delays each refusal."""
    deadline = time.monotonic() + effective_timeout(timeout_seconds)
    while True:
        try:
            return await call()
        except BlixardError as error:
            if error.reason != Reason.VOLUME_MOVING or time.monotonic() >= deadline:
                raise


async def wait_for_departures(session: Session, node: str) -> None:
    """Wait until the volumes that are moving off a node have left, or raise a move's error."""
    while moving := [v for v in await session.client.volumes(node=node) if v.target_node]:
        if failed := [volume.message for volume in moving if volume.move_error]:
            raise BlixardError(Code.FAILED_PRECONDITION, "; ".join(failed))
        name = moving[0].name
        with spinner(f"moving volume {name}", quiet=session.settings.quiet):
            try:
                await session.client.volume(name, wait_seconds=_WAIT_SECONDS, wait_for_move=True)
            except BlixardError as error:
                if error.code not in {Code.DEADLINE_EXCEEDED, Code.NOT_FOUND}:
                    raise
