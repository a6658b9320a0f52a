# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Polls a cluster for the events since the previous poll."""

from __future__ import annotations

import logging
from collections.abc import Collection
from itertools import islice

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.plugin_utils import _events
from ansible_collections.blixard.core.plugins.plugin_utils._events import Json
from ansible_collections.blixard.core.plugins.plugin_utils._position import Position

BATCH = 1000
"""Maximum records per poll, so that a long backlog does not have to fit into memory."""

_log = logging.getLogger(__name__)


class Watcher:
    """A blocking poller. `position` is the last entry read, and `behind` is true if more records are waiting.

    :param position: where to resume. With None, only changes after the first poll are reported.
    """

    def __init__(self, client: Client, types: Collection[str], position: Position | None) -> None:
        self.position = position
        self.has_backlog = False
        self._client = client
        self._types = set(types)
        self._newest: Position | None = None
        self._vms: dict[str, Json] | None = None
        self._nodes: dict[str, str] | None = None

    def poll(self) -> list[Json]:
        """Poll the cluster and return the new events.

        :raises ApiError: if the poll fails. No event is lost: the next poll returns them.
        """
        self.has_backlog = False
        status = self._client.call("ClusterService/GetClusterStatus", {})
        newest = Position(status["cluster_id"], status["applied_index"])
        index = self._index(newest)
        records = self._records(index) if self._types & _events.FROM_RECORDS else []
        events = [event for record in records for event in _events.record_events(record)]
        if self._types & _events.FROM_VMS and newest != self._newest:
            vms = {vm["uuid"]: vm for vm in self._client.call("VmService/ListVms", {})["vms"]}
            events += _events.vm_events(self._vms, vms)
            self._vms = vms
        nodes = _events.node_states(status["nodes"])
        events += _events.node_events(self._nodes, nodes)
        self._nodes, self._newest = nodes, newest
        self.position = Position(newest.cluster, records[-1]["index"] if records else index)
        self.has_backlog = len(records) == BATCH
        return [
            _events.escape_templates(dict(item, cluster=newest.cluster))
            for item in events
            if item["type"] in self._types
        ]

    def _index(self, newest: Position) -> int:
        """Return the log index after which records are new."""
        if self.position is None:
            return newest.index
        if self.position.cluster in ("", newest.cluster) and self.position.index <= newest.index:
            return self.position.index
        _log.warning(
            "blixard: index %d is from another cluster, or from before a restore; continuing after index %d",
            self.position.index,
            newest.index,
        )
        return newest.index

    def _records(self, after: int) -> list[Json]:
        return self._client.stream(
            "AuditService/ListAuditEvents",
            {"from_index": after + 1},
            lambda items: [item["event"] for item in islice(items, BATCH)],
        )
