"""Keeps the rows of Watch streams up to date, by rebuilding only those that a change can affect.

A row is the API view of one resource. A row is *volatile* if it can change with time or with any
part of the state, as a VM's replication status does.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence

from rpds import HashTrieMap

from blixard.model.base import Value
from blixard.model.replicated.records import VmRecord
from blixard.model.requests import WatchKind
from blixard.services.views import records as views
from blixard.services.views.operations import operation_view
from blixard.services.views.summaries import cluster_summary, is_volatile, vm_summary
from blixard.services.watch import differences
from blixard.services.watch.differences import Table, changed_keys, visible_vm
from blixard.services.watch.snapshot import BATCH_ROWS, Changes, Snapshot
from blixard.services.watch.vm_references import VmReferences
from blixard.state.cluster import ClusterState

SLICE_SECONDS = 0.02
"""How long rows are built before the event loop gets control again."""
SWEEP_SHARE = 0.005
"""The fraction of a CPU core that is spent on rebuilding volatile rows round robin.

The rebuilding detects changes that are caused only by the passing of time.
"""
URGENT_SWEEP_SECONDS = 0.1
"""The time per update for rebuilding volatile rows after an event such as a node's failure."""

_SHOW_VMS = {WatchKind.NODES, WatchKind.VMS, WatchKind.IMAGES, WatchKind.VOLUMES}
"""The kinds whose rows depend on the VM table."""


class Tracker:
    """The rows of some resource kinds.

    All states passed to `update` must be scoped to the same tenants.

    :param clock: returns monotonic seconds, for the time budgets.
    """

    def __init__(
        self, kinds: Sequence[WatchKind], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._clock = clock
        self._rows: dict[WatchKind, Table] = {kind: HashTrieMap() for kind in kinds}
        self._changed: dict[WatchKind, list[str]] = {}
        self._state, self._index, self._sequence = ClusterState(), 0, 0
        self._published: ClusterState | None = None
        self._references = VmReferences()
        self._running_operations: set[str] = set()
        self._volatile: OrderedDict[str, None] = OrderedDict()  # least recently rebuilt first
        self._urgent_count = 0
        self._swept_at = clock()

    @property
    def has_backlog(self) -> bool:
        """Whether rows are waiting to be rebuilt, so that the next update is due at once."""
        return self._urgent_count > 0

    def update(self, state: ClusterState, index: int, leader: str) -> Iterator[Snapshot]:
        """Bring the rows up to `state`. Yield a snapshot of the rows after each time slice.

        Only the last snapshot has all rows updated. The iterator must be exhausted before the next
        update.
        """
        old, self._state, self._index = self._state, state, index
        written = self._count_references(old) if _SHOW_VMS & self._rows.keys() else set()
        if WatchKind.CLUSTER in self._rows:
            self._put(WatchKind.CLUSTER, "", cluster_summary(state, leader))
        if WatchKind.NODES in self._rows:
            self._update_nodes(old)
        if WatchKind.VMS in self._rows:
            yield from self._in_slices(self._update_vms(old, written))
        if WatchKind.OPERATIONS in self._rows:
            yield from self._in_slices(self._update_operations(old))
        if WatchKind.IMAGES in self._rows:
            yield from self._in_slices(self._update_images(old))
        if WatchKind.VOLUMES in self._rows:
            yield from self._in_slices(self._update_volumes(old))
        self._references.clear_changes()
        yield self._snapshot(complete=True)

    def _in_slices(self, steps: Iterable[None]) -> Iterator[Snapshot]:
        """Run the steps, and yield an incomplete snapshot whenever `SLICE_SECONDS` have passed."""
        deadline, count = self._clock() + SLICE_SECONDS, 0
        for _ in steps:
            count += 1
            if count >= BATCH_ROWS or self._clock() > deadline:
                yield self._snapshot(complete=False)
                deadline, count = self._clock() + SLICE_SECONDS, 0

    def _snapshot(self, *, complete: bool) -> Snapshot:
        state, published = self._state, self._published
        topics = () if published is None else differences.changed_topics(published, state)
        changes, self._changed, self._published = Changes(self._changed, topics), {}, state
        self._sequence += 1
        vm_count = self._references.vm_count if WatchKind.VMS in self._rows else 0
        return Snapshot(
            self._sequence, self._index, state, dict(self._rows), vm_count, complete, changes
        )

    def _put(self, kind: WatchKind, key: str, row: Value | None, *, always: bool = False) -> None:
        """Set a row, or remove it if `row` is None.

        An unchanged row is sent to the clients again only if `always` is set.
        """
        table = self._rows[kind]
        if row != table.get(key) or (always and row is not None):
            self._rows[kind] = table.remove(key) if row is None else table.insert(key, row)
            self._changed.setdefault(kind, []).append(key)

    def _count_references(self, old: ClusterState) -> set[str]:
        """Update the reference counts, and return the UUIDs of the visible VMs with new records."""
        written = set()
        for uuid in differences.written_vms(old, self._state):
            before, after = visible_vm(old, uuid), visible_vm(self._state, uuid)
            if before is not after:
                self._references.replace(before, after)
                written.add(uuid)
        return written

    def _update_nodes(self, old: ClusterState) -> None:
        state, vm_counts = self._state, self._references.vms_by_node
        # Always rebuild the rows of cordoned nodes, because their state also depends on their
        # guests and on the running operations.
        due = {*self._references.changed_nodes, *state.cordons}
        for table in ("nodes", "cordons", "loads", "rooms", "health"):
            due.update(changed_keys(getattr(old, table), getattr(state, table)))
        if state.placement_rules is not old.placement_rules or state.networks is not old.networks:
            due.update(state.nodes)
        for name in due:
            node = state.nodes.get(name)
            self._put(WatchKind.NODES, name, node and views.node(node, state, vms=vm_counts[name]))

    def _update_vms(self, old: ClusterState, written: set[str]) -> Iterator[None]:
        state, due = self._state, []
        if differences.affects_volatile_vms(old, state):
            self._urgent_count = len(self._volatile)
        for uuid in written | differences.indirectly_changed_vms(old, state):
            self._volatile.pop(uuid, None)
            if (vm := visible_vm(state, uuid)) is None:
                self._put(WatchKind.VMS, uuid, None)
            else:
                due.append(vm)
        not_due = len(self._volatile)
        for vm in sorted(due, key=lambda vm: vm.name):
            # If a VM's record was written, send the VM's row even if the row is unchanged, because
            # the row is only a summary. The client then knows to fetch the complete VM again.
            self._put_vm(vm, always=vm.uuid in written)
            yield
        yield from self._sweep_volatile_vms(not_due)

    def _sweep_volatile_vms(self, count: int) -> Iterator[None]:
        """Rebuild up to `count` volatile rows, for as long as the time budget allows."""
        now, self._urgent_count = self._clock(), min(self._urgent_count, count)
        budget = URGENT_SWEEP_SECONDS if self.has_backlog else SWEEP_SHARE * (now - self._swept_at)
        self._swept_at = now
        for _ in range(count):
            uuid, _ = self._volatile.popitem(last=False)
            self._put_vm(self._state.vms[uuid], always=False)
            self._urgent_count = max(self._urgent_count - 1, 0)
            yield
            if self._clock() > now + budget:
                return

    def _put_vm(self, vm: VmRecord, *, always: bool) -> None:
        self._put(WatchKind.VMS, vm.uuid, vm_summary(vm, self._state), always=always)
        if is_volatile(vm, self._state):
            self._volatile[vm.uuid] = None

    def _update_operations(self, old: ClusterState) -> Iterator[None]:
        state, due = self._state, self._running_operations
        due.update(changed_keys(old.operations, state.operations))
        self._running_operations = set()
        for key in due:
            operation = state.operations.get(key)
            self._put(WatchKind.OPERATIONS, key, operation and operation_view(operation, state))
            if operation is not None and not operation.ended:
                self._running_operations.add(key)
            yield

    def _update_images(self, old: ClusterState) -> Iterator[None]:
        state, contents = self._state, self._references.changed_contents
        for uuid in changed_keys(old.deleted_vms, state.deleted_vms):
            self._references.replace_deleted(old.deleted_vms.get(uuid), state.deleted_vms.get(uuid))
        for key in changed_keys(old.images, state.images):
            # Images with the same content share their replicas, so the rows of all those images are
            # rebuilt.
            contents.add((state.images.get(key) or old.images[key]).sha256)
            if key not in state.images:
                self._put(WatchKind.IMAGES, key, None)
        for key, image in state.images.items() if contents else ():
            if image.sha256 in contents:
                used_by = self._references.image_users(image, state)
                self._put(WatchKind.IMAGES, key, views.image(image, state, used_by=used_by))
                yield

    def _update_volumes(self, old: ClusterState) -> Iterator[None]:
        state, references = self._state, self._references
        for name in {*references.changed_volumes, *changed_keys(old.volumes, state.volumes)}:
            volume, vm = state.volumes.get(name), state.vm_by_volume(name)
            self._put(WatchKind.VOLUMES, name, volume and views.volume(volume, vm))
            yield
