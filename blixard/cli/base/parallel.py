"""Runs an action on several targets concurrently. One failure does not stop the others."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from typing import TypeVar

from blixard.cli.base.failures import CommandError, MultiTargetError
from blixard.cli.base.hints import hint_for
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError

T = TypeVar("T")

MAX_CONCURRENCY = 16


async def run_concurrently(
    pending: MutableMapping[str, Session], action: Callable[[str], Awaitable[T]]
) -> tuple[dict[str, T], dict[str, CommandError]]:
    """Run `action` for each name, and return the results and the failures, keyed by name.

    :param pending: maps each name to its session. A name is removed when its action ends, so that
        the caller can show which names remain.
    """
    slots = asyncio.Semaphore(MAX_CONCURRENCY)
    done: dict[str, T] = {}
    failed: dict[str, CommandError] = {}

    async def run_target(name: str, target_session: Session) -> None:
        async with slots:
            try:
                done[name] = await action(name)
            except BlixardError as error:
                failed[name] = CommandError(error, await hint_for(target_session, error))
            finally:
                del pending[name]

    names = tuple(pending)
    await asyncio.gather(*(run_target(*item) for item in tuple(pending.items())))
    return {name: done[name] for name in names if name in done}, failed


def raise_if_any_failed(failed: Mapping[str, CommandError], names: list[str]) -> None:
    """Raise MultiTargetError, in the order of `names`, if any target has failed."""
    if failed:
        raise MultiTargetError({name: failed[name] for name in names if name in failed})
