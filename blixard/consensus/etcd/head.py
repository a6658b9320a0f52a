"""Reads the log's last index from etcd, sharing one request among concurrent callers."""

from __future__ import annotations

import asyncio
from functools import partial

from blixard.aiokit.tasks import spawn
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import EtcdError
from blixard.consensus.etcd.layout import Layout, decode_json
from blixard.model.errors import BlixardError, Code


class HeadReader:
    """Reads the log's last index. The result covers all appends that finished before the call."""

    def __init__(self, client: EtcdClient, layout: Layout) -> None:
        self._client = client
        self._key = layout.head
        self._running: asyncio.Task[int] | None = None
        self._next: asyncio.Task[int] | None = None

    async def index(self) -> int:
        """Return the index of the last entry.

        :raises BlixardError: UNAVAILABLE if etcd does not provide it.
        """
        # Wait for the next request instead of the one in flight. etcd may have answered the request
        # in flight before this call began, so its result could miss a newer entry.
        if self._next is None:
            self._next = spawn(
                self._fetch(self._running), name="etcd-head", on_failure=lambda error: None
            )
        try:
            return await asyncio.shield(self._next)
        except EtcdError as error:
            raise BlixardError(Code.UNAVAILABLE, str(error), retry_after=1.0) from error

    async def _fetch(self, previous: asyncio.Task[int] | None) -> int:
        if previous is not None:
            await asyncio.wait([previous])
        self._running, self._next = self._next, None
        result = await self._client.retry(partial(self._client.get, self._key))
        return decode_json(result.items[0], int) if result.items else 0
