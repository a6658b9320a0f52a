"""Defines a snapshot of all rows, and turns the changes between snapshots into messages.

A row is the API view of one resource. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.requests import WatchKind
from blixard.services.watch.differences import Table, changed_keys, changed_topics
from blixard.state.cluster import ClusterState

BATCH_ROWS = 500
BATCH_BYTES = 256 * 1024
"""A message is full once its rows reach this size as JSON.

This keeps messages well below the 4 MiB that gRPC clients accept by default.
"""

_SORT_KEYS = {WatchKind.OPERATIONS: "created_at_ms", WatchKind.CLUSTER: "cluster_id"}


class Changes(NamedTuple):
    """The keys of the rows to send or to remove.

    `topics` names other parts of the state that changed, such as "tokens". The names are sent in
    `WatchReply.changed`.
    """

    keys: Mapping[WatchKind, Sequence[str]]
    topics: tuple[str, ...] = ()


class Snapshot(NamedTuple):
    """The rows at one point in time (not a Raft snapshot). Snapshots share unchanged parts.

    :param sequence: increases with each new snapshot.
    :param complete: false while some rows do not reflect `state` yet.
    :param changes: the changes since the previous snapshot.
    """

    sequence: int
    log_index: int
    state: ClusterState
    rows: Mapping[WatchKind, Table]
    vm_count: int
    complete: bool
    changes: Changes


def listing(snapshot: Snapshot) -> Changes:
    """Return the changes for a caller that has no rows."""
    return Changes({kind: list(rows) for kind, rows in snapshot.rows.items()})


def changes_between(old: Snapshot, new: Snapshot) -> Changes:
    """Return the changes between any two snapshots of the same tenants and kinds."""
    keys = {kind: changed_keys(old.rows[kind], rows) for kind, rows in new.rows.items()}
    return Changes(keys, changed_topics(old.state, new.state))


def messages(
    snapshot: Snapshot, changes: Changes, *, cursor: str, now_ms: int, reset: bool = False
) -> Iterator[r.WatchReply]:
    """Yield the changes as one or more messages of bounded size.

    :param cursor: the cursor for the last message; '' if these messages do not bring the caller up
        to date.
    """
    empty = r.WatchReply(
        index=snapshot.log_index,
        now_ms=now_ms,
        kinds=tuple(snapshot.rows),
        vm_count=snapshot.vm_count,
    )
    batch = _Batch()
    for kind, key, row in _ordered_rows(snapshot, changes):
        if batch.is_full:
            yield batch.fill(replace(empty, reset=reset))
            batch, reset = _Batch(), False
        batch.add(kind, key, row)
    yield batch.fill(
        replace(empty, reset=reset, synced=bool(cursor), cursor=cursor, changed=changes.topics)
    )


def _ordered_rows(snapshot: Snapshot, changes: Changes) -> Iterator[tuple[WatchKind, str, Any]]:
    """Yield (kind, '', row) for each row to send, and (kind, key, None) for each row to remove."""
    for kind, table in snapshot.rows.items():
        rows = []
        for key in changes.keys.get(kind, ()):
            if (row := table.get(key)) is None:
                yield kind, key, None
            else:
                rows.append(row)
        rows.sort(key=attrgetter(_SORT_KEYS.get(kind, "name")))
        yield from ((kind, "", row) for row in rows)


class _Batch:
    """The content of one message."""

    def __init__(self) -> None:
        self._rows: dict[str, list[Any]] = {}
        self._removed: dict[str, list[str]] = {}
        self._count = self._bytes = 0

    @property
    def is_full(self) -> bool:
        return self._count >= BATCH_ROWS or self._bytes >= BATCH_BYTES

    def add(self, kind: WatchKind, key: str, row: object) -> None:
        self._count += 1
        if row is None:
            self._removed.setdefault(kind.value, []).append(key)
        else:
            self._rows.setdefault(kind.value, []).append(row)
            self._bytes += len(msgspec.json.encode(row))

    def fill(self, message: r.WatchReply) -> r.WatchReply:
        fields = {
            name: rows[0] if name == WatchKind.CLUSTER else tuple(rows)
            for name, rows in self._rows.items()
        }
        removed = {name: tuple(keys) for name, keys in self._removed.items()}
        return replace(message, removed=r.RemovedResources(**removed), **fields)
