"""Checks all names on a command line before the command changes anything."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress

from blixard.cli.base.failures import CommandError
from blixard.cli.base.parallel import run_concurrently
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError, Code


async def lookup_failures(
    sessions: dict[str, Session], look_up: Callable[[str], Awaitable[object]]
) -> dict[str, CommandError]:
    """Look up each name in `sessions`, and return the failures, keyed by name.

    If there is only one name, the lookup is skipped, because the command's own call checks that
    name.
    """

    async def check(name: str) -> None:
        try:
            await look_up(name)
        except BlixardError as error:
            # Ignore a denied lookup: a policy may allow the caller to change a resource, but not to
            # read it.
            if error.code is not Code.PERMISSION_DENIED:
                raise

    if len(sessions) < 2:
        return {}
    return (await run_concurrently(dict(sessions), check))[1]


async def missing_names(
    names: Sequence[str], list_known: Callable[[], Awaitable[Collection[str]]]
) -> list[str]:
    """Return the `names` that `list_known` does not list.

    Return an empty list for a single name, or if the listing fails, because the command's own calls
    then report the problem.
    """
    if len(set(names)) > 1:
        with suppress(BlixardError):  # the command's own calls report the problem
            known = await list_known()
            return [name for name in dict.fromkeys(names) if name not in known]
    return []
