"""The client method for the stream of changes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code

SILENCE_SECONDS = 15.0
"""A node that sends nothing for this long (three heartbeat intervals) counts as unreachable."""


class WatchCalls(Calls):
    """AsyncClient's method for WatchService."""

    async def watch(
        self, kinds: Sequence[r.WatchKind] = (), *, cursor: str = ""
    ) -> AsyncGenerator[r.WatchReply, None]:
        """Stream a listing of the cluster's resources, and then their changes.

        Empty `kinds` select all kinds that the caller may list. To resume after an error, call this
        method again with the `cursor` of the last message.

        :raises BlixardError: UNAVAILABLE if the node stops, loses the quorum or falls silent.
        """
        request, seconds = r.WatchRequest(kinds=tuple(kinds), cursor=cursor), self._timeout
        async with aclosing(self._stream_items(request, r.WatchReply)) as replies:
            while True:
                try:
                    async with asyncio.timeout(seconds):
                        reply = await anext(replies, None)
                except TimeoutError:
                    message = f"the node has sent nothing for {seconds:g} s: resume the stream"
                    raise BlixardError(Code.UNAVAILABLE, message) from None
                if reply is None:
                    return
                yield reply
                seconds = SILENCE_SECONDS
