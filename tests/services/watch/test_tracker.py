"""The tracker rebuilds the rows that change without a write of their own record."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from blixard.model.pool import DiskLocation, PoolRecord, PoolReport, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.requests import VmSummary, WatchKind
from blixard.model.standby import Protect, StandbyRecord
from blixard.model.vm import DiskSpec, VmState
from blixard.model.volume import VolumeRecord
from blixard.services.watch import cursor
from blixard.services.watch.snapshot import Snapshot
from blixard.services.watch.tracker import Tracker
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, record

TAKEN_AT_MS = 1_000_000


def replicated(name: str) -> VmRecord:
    vm = record(name)
    replica = StandbyRecord(node="n2", checkpoint="c1", taken_at_ms=TAKEN_AT_MS)
    spec = replace(vm.spec, protect=Protect(copies=1, every_seconds=60))
    return replace(vm, spec=spec, standbys=(replica,))


@pytest.fixture
def state(monkeypatch: pytest.MonkeyPatch) -> ClusterState:
    """`plain` runs on n2. `db0` to `db9` run on n1, and have a current replica on n2."""
    monkeypatch.setattr("time.time_ns", lambda: TAKEN_AT_MS * 1_000_000)
    state = cluster(record("plain", node="n2"), *(record(f"db{number}") for number in range(10)))
    for vm in state.vms_on("n1"):
        wanted = replicated(vm.name)
        state = vm_table.put(state, replace(vm, spec=wanted.spec, standbys=wanted.standbys))
    return state


def update(tracker: Tracker, state: ClusterState) -> Snapshot:
    *_, last = tracker.update(state, 1, "n1")
    return last


def rows(snapshot: Snapshot) -> dict[str, VmSummary]:
    return {vm.name: vm for vm in snapshot.rows[WatchKind.VMS].values()}


def late_count(snapshot: Snapshot) -> int:
    return sum(bool(vm.replication and vm.replication.late) for vm in rows(snapshot).values())


def test_an_unreachable_node_changes_its_vms_and_their_replicas(state: ClusterState) -> None:
    tracker = Tracker([WatchKind.VMS], clock=lambda: 0.0)
    before = update(tracker, state)
    assert (rows(before)["plain"].state, late_count(before)) == (VmState.RUNNING, 0)
    after = update(tracker, told(state, c.NoteSilence(node="n2", silent=True)))
    assert (rows(after)["plain"].state, late_count(after)) == (VmState.UNKNOWN, 10)
    assert set(cursor.changes_since(state, after).keys[WatchKind.VMS]) == set(state.vms)


def with_pool(state: ClusterState, problem: str = "", free_mib: int = 100) -> ClusterState:
    report = PoolReport(problem=problem, size_mib=100, free_mib=free_mib)
    spec = PoolSpec(name="nas", path="/nas")
    pool = PoolRecord(spec, "a" * 16, reports={"n2": report}, verified=("n2",))
    return replace(state, pools=state.pools.insert("nas", pool))


def test_a_pool_outage_changes_the_vms_of_the_pool(state: ClusterState) -> None:
    (vm,) = state.vms_on("n2")
    vm = replace(vm, spec=replace(vm.spec, pool="nas"), root_location=DiskLocation(pool="nas"))
    state = vm_table.put(with_pool(state), vm)
    tracker = Tracker([WatchKind.VMS], clock=lambda: 0.0)
    assert rows(update(tracker, state))["plain"].message == ""
    during = update(tracker, with_pool(state, "it is not mounted"))
    assert rows(during)["plain"].message.endswith("on node n2: it is not mounted")
    assert vm.uuid in cursor.changes_since(state, during).keys[WatchKind.VMS]
    after = update(tracker, with_pool(state, free_mib=50))
    assert rows(after)["plain"].message == ""
    assert vm.uuid not in cursor.changes_since(state, after).keys[WatchKind.VMS]


def test_the_move_of_a_volume_changes_its_vm(state: ClusterState) -> None:
    (vm,) = state.vms_on("n2")
    vm = replace(vm, spec=replace(vm.spec, disks=(DiskSpec(volume="data", size_mib=4),)))
    volume = VolumeRecord(name="data", uuid="v", node="n2", size_mib=4)
    state = vm_table.put(with_pool(state), vm)
    tracker = Tracker([WatchKind.VMS], clock=lambda: 0.0)

    def message(volume: VolumeRecord) -> str:
        changed = replace(state, volumes=state.volumes.insert("data", volume))
        return rows(update(tracker, changed))["plain"].message

    assert message(volume) == ""
    assert message(replace(volume, pool="nas")).startswith("moving volume data to pool nas")
    assert message(volume) == ""


def test_a_resumed_stream_skips_only_rows_that_cannot_have_changed(state: ClusterState) -> None:
    snapshot = update(Tracker([WatchKind.VMS]), state)
    keys = cursor.changes_since(state, snapshot).keys[WatchKind.VMS]
    assert {vm.name for vm in state.vms.values() if vm.uuid not in keys} == {"plain"}


def test_time_alone_makes_replicas_late_a_few_rows_per_update(
    state: ClusterState, monkeypatch: pytest.MonkeyPatch
) -> None:
    ticks: Iterator[int] = itertools.count()
    tracker = Tracker([WatchKind.VMS], clock=lambda: next(ticks) / 1000)
    update(tracker, state)
    monkeypatch.setattr("time.time_ns", lambda: (TAKEN_AT_MS + 600_000) * 1_000_000)
    assert [late_count(update(tracker, state)) for _ in range(11)] == [*range(1, 11), 10]


def test_a_backlog_remains_if_an_event_affects_more_rows_than_the_budget_allows(
    state: ClusterState,
) -> None:
    ticks: Iterator[int] = itertools.count()
    tracker = Tracker([WatchKind.VMS], clock=lambda: next(ticks) / 100)
    update(tracker, state)
    state = told(state, c.NoteSilence(node="n2", silent=True))
    snapshot = update(tracker, state)
    assert 0 < late_count(snapshot) < 10
    while tracker.has_backlog:
        snapshot = update(tracker, state)
    assert late_count(snapshot) == 10
