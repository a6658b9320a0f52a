"""A client of Watch for tests, which applies the messages as the API reference describes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

from blixard.model import requests as r

SECONDS = 120
FAST_FEED = """# after the imports
import blixard.services.watch.feed as feed
feed.UPDATE_INTERVAL_SECONDS, feed.IDLE_SECONDS, feed.QUORUM_TIMEOUT_SECONDS = 0.05, 0.3, 4
"""
"""A daemon's prelude that shortens the intervals of Watch."""

KEYS: dict[str, Callable[[Any], str]] = {
    "nodes": lambda node: node.name,
    "vms": lambda vm: vm.uuid,
    "operations": lambda operation: operation.id,
    "images": lambda image: f"{image.name}:{image.version}",
    "volumes": lambda volume: volume.name,
}


class Mirror:
    """The rows that one or more consecutive streams have delivered, by kind and key."""

    def __init__(self) -> None:
        self.rows: dict[str, dict[str, Any]] = {kind: {} for kind in KEYS}
        self.cluster: r.ClusterSummary | None = None
        self.cursor = ""

    @property
    def vms(self) -> dict[str, r.VmSummary]:
        """The VMs by name."""
        return {vm.name: vm for vm in self.rows["vms"].values()}

    def apply(self, reply: r.WatchReply) -> None:
        for kind, key_of in KEYS.items():
            if reply.reset:
                self.rows[kind].clear()
            self.rows[kind] |= {key_of(row): row for row in getattr(reply, kind)}
            for key in getattr(reply.removed, kind):
                self.rows[kind].pop(key, None)
        self.cluster, self.cursor = reply.cluster or self.cluster, reply.cursor

    async def read(
        self, stream: AsyncIterator[Any], until: Callable[[], object] = lambda: True
    ) -> list[r.WatchReply]:
        """Apply messages until the mirror is synced and `until` is true. Return the messages."""
        replies: list[r.WatchReply] = []
        async with asyncio.timeout(SECONDS):
            while not (replies and replies[-1].synced and until()):
                replies.append(await anext(stream))
                self.apply(replies[-1])
        return replies
