# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Follows the cluster's Watch stream in a thread, and keeps the newest view of the nodes and VMs."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterable
from contextlib import suppress

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.plugin_utils._events import Json
from ansible_collections.blixard.core.plugins.plugin_utils._position import Position
from ansible_collections.blixard.core.plugins.plugin_utils._watcher import View

SILENCE_SECONDS = 15.0
"""Three heartbeats. A node that sends nothing for this long is treated as unreachable."""


class Follower:
    """One Watch stream. It starts at once, and ends with its first error or with `close`.

    :param client: a client that no other thread uses.
    """

    def __init__(self, client: Client, with_vms: bool) -> None:
        self._client = client
        self._kinds = ["cluster", "nodes", *(["vms"] if with_vms else [])]
        self._loop = asyncio.get_running_loop()
        self._newest: View | Exception | None = None
        self._has_news = asyncio.Event()
        self._closed = False
        # Not asyncio.to_thread, because the event loop would wait for the endless stream at exit.
        threading.Thread(target=self._run, name="blixard watch", daemon=True).start()

    async def view(self, wait: bool) -> View:
        """Return the newest view. With `wait`, first wait for a view that was not returned before.

        :raises ApiError: if the stream has failed.
        """
        if wait or self._newest is None:
            await self._has_news.wait()
        if isinstance(self._newest, Exception):
            raise self._newest
        self._has_news.clear()
        return self._newest

    def close(self) -> None:
        """End the stream at its next message, which is a heartbeat at the latest."""
        self._closed = True

    def _run(self) -> None:
        try:
            timeout = max(SILENCE_SECONDS, self._client.timeout)
            self._client.stream("WatchService/Watch", {"kinds": self._kinds}, self._consume, timeout)
            self._publish(ApiError("unavailable", "the stream of changes has ended"))
        except Exception as error:  # pylint: disable=broad-except  # `view` raises it
            self._publish(error)
        finally:
            self._client.close()

    def _consume(self, replies: Iterable[Json]) -> None:
        """Read one stream. No cursor is needed, because events are differences between views."""
        cluster, published = "", None
        nodes: dict[str, Json] = {}
        vms: dict[str, Json] = {}
        for reply in replies:
            if self._closed:
                return
            cluster = reply["cluster"]["cluster_id"] if reply["cluster"] else cluster
            nodes.update((node["name"], node) for node in reply["nodes"])
            vms.update((vm["uuid"], _as_listed(vm)) for vm in reply["vms"])
            for table, kind in ((nodes, "nodes"), (vms, "vms")):
                for key in reply["removed"][kind]:
                    table.pop(key, None)
            if reply["vms"]:  # the status of a VM can also change with time
                published = None
            if reply["synced"] and reply["index"] != published:
                published = reply["index"]
                self._publish(View(Position(cluster, published), list(nodes.values()), dict(vms)))

    def _publish(self, news: View | Exception) -> None:
        def store() -> None:
            self._newest = news
            self._has_news.set()

        with suppress(RuntimeError):  # the event loop has ended
            self._loop.call_soon_threadsafe(store)


def _as_listed(vm: Json) -> Json:
    """Return the fields that events need from a VM's summary, in the form that ListVms returns."""
    return {
        "node": vm["node"],
        "tenant": vm["tenant"],
        "spec": {"name": vm["name"], "labels": vm["labels"]},
        "status": {"state": vm["state"], "message": vm["message"], "ha": vm["ha"]},
    }
