"""Runs an action on several targets concurrently. One failure does not stop the others."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from typing import TypeVar

from blixard.cli.base.failures import Failed, SomeFailed
from blixard.cli.base.hints import hint_for
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError

T = TypeVar("T")

AT_ONCE = 16


async def side_by_side(
    under_way: MutableMapping[str, Session], act: Callable[[str], Awaitable[T]]
) -> tuple[dict[str, T], dict[str, Failed]]:
    """Run `act` for each name, and return the results and the failures, keyed by name.

    :param under_way: maps each name to its session. Finished names are removed from it.
    """
    slots = asyncio.Semaphore(AT_ONCE)
    done: dict[str, T] = {}
    failed: dict[str, Failed] = {}

    async def end(name: str, about: Session) -> None:
        async with slots:
            try:
                done[name] = await act(name)
            except BlixardError as error:
                failed[name] = Failed(error, await hint_for(about, error))
            finally:
                del under_way[name]

    names = tuple(under_way)
    await asyncio.gather(*(end(*item) for item in tuple(under_way.items())))
    return {name: done[name] for name in names if name in done}, failed


def raise_for(failed: Mapping[str, Failed], names: list[str]) -> None:
    """Raise SomeFailed, in the order of `names`, if any target has failed."""
    if failed:
        raise SomeFailed({name: failed[name] for name in names if name in failed})
