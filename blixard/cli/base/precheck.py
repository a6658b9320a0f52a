"""Checks all names on a command line before the command changes anything."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress

from blixard.cli.base.failures import Failed
from blixard.cli.base.parallel import raise_for, side_by_side
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError, Code


async def lookup_failures(
    sessions: dict[str, Session], look_up: Callable[[str], Awaitable[object]]
) -> dict[str, Failed]:
    """Look up each name in `sessions`, and return the failures, keyed by name.

    A single name is not looked up, because the command's own call checks it.
    """

    async def check(name: str) -> None:
        try:
            await look_up(name)
        except BlixardError as error:
            # A policy may allow changing a resource and forbid reading it.
            if error.code is not Code.PERMISSION_DENIED:
                raise

    if len(sessions) < 2:
        return {}
    return (await side_by_side(dict(sessions), check))[1]


async def require_vms(session: Session, names: list[str]) -> None:
    """Raise SomeFailed if several VMs are named and any of them does not exist."""
    failed = await lookup_failures({name: session.about(name) for name in names}, session.client.vm)
    reject(session, failed, names)


def reject(session: Session, failed: dict[str, Failed], names: list[str]) -> None:
    """Raise SomeFailed if a lookup has failed. JSON and YAML output get an empty list."""
    if failed:
        session.result([])
        raise_for(failed, names)


async def missing_names(
    names: Sequence[str], list_known: Callable[[], Awaitable[Collection[str]]]
) -> list[str]:
    """Return the names that a listing lacks, if there are several and the listing succeeds."""
    if len(set(names)) > 1:
        with suppress(BlixardError):  # the command's own calls report the problem
            known = await list_known()
            return [name for name in dict.fromkeys(names) if name not in known]
    return []
