"""Encodes a stream's position, and finds the changes since a position. Does no I/O.

A cursor is ``INDEX.DIGEST``. INDEX is an index in the consensus log. DIGEST is a hash of the
stream's tenants and resource kinds, the cluster ID, and the state's timestamp at INDEX. The
timestamp is included because a cluster that is restored from a backup reuses indexes for different
entries. A cursor need not be secret, because a forged cursor yields only rows (API views of
resources) that the caller may list.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from blixard.model.requests import WatchKind
from blixard.services.views.summaries import is_volatile
from blixard.services.watch import differences
from blixard.services.watch.snapshot import Changes, Snapshot
from blixard.state.cluster import ClusterState
from blixard.state.history import StateHistory
from blixard.state.scope import Scope


def encode(
    index: int, state: ClusterState, tenants: tuple[str, ...], kinds: Iterable[WatchKind]
) -> str:
    """Return the cursor for a caller that has all rows as of `index`."""
    context = " ".join((state.cluster_id, str(state.clock_ms), *kinds, "/", *tenants))
    return f"{index}.{hashlib.sha256(context.encode()).hexdigest()[:16]}"


def state_at(
    cursor: str, history: StateHistory, tenants: tuple[str, ...], kinds: Iterable[WatchKind]
) -> ClusterState | None:
    """Return the state at a cursor, as the tenants saw it, or None if the stream cannot resume."""
    digits = cursor.partition(".")[0]
    state = history.state_at(int(digits)) if digits.isascii() and digits.isdigit() else None
    if state is None or cursor != encode(int(digits), state, tenants, kinds):
        return None
    return Scope(tenants).view(state) if tenants else state


def changes_since(old: ClusterState, snapshot: Snapshot) -> Changes:
    """Return the changes for a caller that has the rows of the state `old`.

    The caller may have received its rows from another node, so this node cannot compare them with
    the new rows. Each row that may have changed is therefore sent again.
    """
    new = snapshot.state
    keys: dict[WatchKind, list[str]] = {}
    for kind, rows in snapshot.rows.items():
        if kind is WatchKind.VMS:
            keys[kind] = _vm_keys(old, new)
        elif kind is WatchKind.OPERATIONS:
            running = (key for key, operation in new.operations.items() if not operation.ended)
            keys[kind] = [*{*differences.changed_keys(old.operations, new.operations), *running}]
        elif kind is WatchKind.CLUSTER:
            keys[kind] = list(rows)
        else:
            keys[kind] = [*{*rows, *getattr(old, kind.value)}]
    return Changes(keys, differences.changed_topics(old, new))


def _vm_keys(old: ClusterState, new: ClusterState) -> list[str]:
    uuids = differences.written_vms(old, new) | differences.indirectly_changed_vms(old, new)
    uuids.update(vm.uuid for vm in new.visible_vms() if is_volatile(vm, new))
    return [
        uuid
        for uuid in uuids
        if differences.visible_vm(new, uuid) or differences.visible_vm(old, uuid)
    ]
