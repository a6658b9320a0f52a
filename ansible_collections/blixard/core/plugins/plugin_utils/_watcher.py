# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Finds a cluster's events between one view of the cluster and the next."""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable
from itertools import islice, takewhile
from typing import NamedTuple

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.plugin_utils import _events
from ansible_collections.blixard.core.plugins.plugin_utils._events import Json
from ansible_collections.blixard.core.plugins.plugin_utils._position import Position

BATCH = 1000
"""Maximum records per poll, so that a long backlog does not have to fit into memory."""

_log = logging.getLogger(__name__)


class View(NamedTuple):
    """The nodes, and the VMs by UUID, as of a position in the cluster's log."""

    position: Position
    nodes: list[Json]
    vms: dict[str, Json]


class Watcher:
    """A blocking reader. `position` is the last entry read, and `has_backlog` is true if more records are waiting.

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

    @property
    def needs_vms(self) -> bool:
        """Whether any of the event types is derived from the VMs."""
        return bool(self._types & _events.FROM_VMS)

    def poll(self, view: View | None = None) -> list[Json]:
        """Return the new events up to `view`. Without a view, list the nodes and VMs to get one.

        :raises ApiError: if the poll fails. No event is lost: the next poll returns them.
        """
        self.has_backlog = False
        newest, listed_nodes, vms = view or self._list()
        index = self._index(newest)
        records = self._records(index, newest.index) if self._types & _events.FROM_RECORDS else []
        events = [event for record in records for event in _events.record_events(record)]
        if vms is not self._vms:
            events += _events.vm_events(self._vms, vms)
        nodes = _events.node_states(listed_nodes)
        events += _events.node_events(self._nodes, nodes)
        self._vms, self._nodes, self._newest = vms, nodes, newest
        self.position = Position(newest.cluster, records[-1]["index"] if records else index)
        self.has_backlog = len(records) == BATCH
        return [
            _events.escape_templates(dict(item, cluster=newest.cluster))
            for item in events
            if item["type"] in self._types
        ]

    def _list(self) -> View:
        status = self._client.call("ClusterService/GetClusterStatus", {})
        newest, vms = Position(status["cluster_id"], status["applied_index"]), self._vms or {}
        if self.needs_vms and newest != self._newest:
            vms = {vm["uuid"]: vm for vm in self._client.call("VmService/ListVms", {})["vms"]}
        return View(newest, status["nodes"], vms)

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

    def _records(self, after: int, last: int) -> list[Json]:
        """Return the records up to the index `last`. A position beyond the view would look like a restore."""

        def consume(items: Iterable[Json]) -> list[Json]:
            records = (item["event"] for item in items)
            return list(islice(takewhile(lambda record: record["index"] <= last, records), BATCH))

        return self._client.stream("AuditService/ListAuditEvents", {"from_index": after + 1}, consume)
