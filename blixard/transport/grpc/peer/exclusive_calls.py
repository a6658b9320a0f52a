"""Allows one call per key at a time. A newer call replaces the previous call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager

from blixard.model.errors import BlixardError, Code


class ExclusiveCalls:
    """Ends a peer's previous call before its new call starts.

    After a reconnect, data from the old connection therefore cannot arrive after newer data.
    """

    def __init__(self) -> None:
        self._timeouts: dict[Hashable, asyncio.Timeout] = {}
        self._locks: dict[Hashable, asyncio.Lock] = {}

    @asynccontextmanager
    async def supersede(self, key: Hashable) -> AsyncIterator[None]:
        """Run the enclosed block as the only call for `key`.

        The previous call is cancelled, and the block starts once that call has ended. The block is
        in turn cancelled when a newer call arrives.

        :raises BlixardError: UNAVAILABLE when a newer call arrives.
        """
        previous = self._timeouts.get(key)
        limit = asyncio.timeout(None)
        try:
            async with limit:
                self._timeouts[key] = limit
                if previous is not None:
                    previous.reschedule(asyncio.get_running_loop().time())
                async with self._locks.setdefault(key, asyncio.Lock()):
                    yield
        except TimeoutError as error:
            if not limit.expired():
                raise
            raise BlixardError(
                Code.UNAVAILABLE, "superseded by a newer call from the same member"
            ) from error
        finally:
            if self._timeouts.get(key) is limit:
                del self._timeouts[key]
