"""Shares one rate limit between replication and the other bulk jobs."""

from __future__ import annotations

import asyncio

_TURN_BYTES = 1 << 20
"""The most that one caller is granted before the next caller has its turn."""
_BURST_SECONDS = 0.25
"""How long unused rate is saved, so that the time a job needs for its own work is not lost."""


class SharedRate:
    """A rate limit with two queues, which are served in turns.

    Replication has its own queue, and therefore gets half of the rate however many other jobs run.
    The rate that one queue does not use goes to the other queue.

    :param bytes_per_second: 0 for no limit.
    """

    def __init__(self, bytes_per_second: int) -> None:
        self.bytes_per_second = bytes_per_second
        self._replication_queue, self._other_queue = asyncio.Lock(), asyncio.Lock()
        self._turn = asyncio.Lock()
        self._granted_until = float("-inf")

    async def wait(self, count: int, *, is_replication: bool) -> None:
        """Wait until the limit allows `count` more bytes."""
        if not self.bytes_per_second:
            return
        loop = asyncio.get_running_loop()
        queue = self._replication_queue if is_replication else self._other_queue
        for granted in range(0, count, _TURN_BYTES):
            async with queue, self._turn:
                seconds = min(count - granted, _TURN_BYTES) / self.bytes_per_second
                start = max(self._granted_until, loop.time() - _BURST_SECONDS)
                self._granted_until = start + seconds
                await asyncio.sleep(self._granted_until - loop.time())
