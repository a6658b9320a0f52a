"""Migration deadlines: which migrations the leader ends, and what waiting migrations report."""

from __future__ import annotations

from math import inf

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.operation import (
    ENDED,
    MigrationWay,
    OperationRecord,
    OperationState,
    Progress,
    ReplicaPlanRecord,
)
from blixard.model.replicated import commands as c
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.reconcile.migration import deadlines
from blixard.reconcile.migration.deadlines import (
    Elapsed,
    Stopwatch,
    expiry_command,
    progress_key,
    queued_progress_key,
)
from blixard.reconcile.migration.plan import abort_reason, aborted_state, should_run_on_target
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.services.views.operations import operation_view
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.state.migration.test_operations import refused, step, told
from tests.state.placement.test_cordons import cluster, ordered, record
from tests.support.remedies import advised_commands

S = OperationState
PHASES = ("preparing", "ready", "sending", "switching", "arrived", "completing")
BEFORE_SENDING = PHASES[:2]
FOREVER = Elapsed(progress=inf, obstacle=inf)


def migrating(phase: str, way: MigrationWay = MigrationWay.LIVE) -> ClusterState:
    """A state in which VM a migrates from n1 to n2."""
    state = cluster(record("a"))
    begin = plan_migration(state, MigrationRequest(vm="a", target="n2"))
    state = told(state, replace(begin, operation=replace(begin.operation, id="o1", way=way)))
    reports = (
        ("n2", S.TRANSFERRING, {}),
        ("n1", S.TRANSFERRING, {"sends": True}),
        ("n1", S.SWITCHING, {}),
        ("n2", S.SWITCHING, {"arrived": True}),
        ("n1", S.COMPLETING, {}),
    )
    for node, to, fields in reports[: PHASES.index(phase)]:
        state = told(state, step(state, to, **fields), proposer=node)
    return state


def migration(state: ClusterState) -> OperationRecord:
    return state.operations["o1"]


def mark_unreachable(state: ClusterState, node: str) -> ClusterState:
    return told(state, c.NoteSilence(node=node, silent=True))


def after_deadline_check(state: ClusterState, elapsed: Elapsed) -> ClusterState:
    """Return the state after the leader has checked the migration's deadlines."""
    command = expiry_command(state, migration(state), elapsed, 60)
    return state if command is None else told(state, command, proposer="n3")


def status_message(state: ClusterState) -> str:
    return operation_view(migration(state), state).message


def test_every_state_has_a_deadline() -> None:
    assert deadlines.PROGRESS_SECONDS.keys() == set(S) - ENDED


@pytest.mark.parametrize("way", MigrationWay)
@pytest.mark.parametrize("phase", PHASES)
def test_a_stalled_migration_ends_or_names_the_node_it_waits_for(
    phase: str, way: MigrationWay
) -> None:
    before = migrating(phase, way)
    assert after_deadline_check(before, Elapsed(progress=59, obstacle=inf)) is before
    state = after_deadline_check(before, FOREVER)
    found, vm = migration(state), state.vms["a"]
    assert vm.node == before.vms["a"].node, "a deadline never moves the run permit"
    if phase in BEFORE_SENDING:
        assert (found.state, found.leftovers, vm.moving) == (S.FAILED, ("n2",), UNSET)
        return
    assert not found.ended
    assert status_message(state).startswith(f"waiting for {vm.node} to ")
    assert advised_commands(status_message(state)) == [["vm", "stop", "a", "--force"]]
    assert (abort_reason(found, vm), aborted_state(found, vm)) == (found.overdue, S.FAILED)
    assert after_deadline_check(state, FOREVER) is state, (
        "the leader marks a migration as overdue only once"
    )


@pytest.mark.parametrize(("bytes_done", "seconds"), [(0, 300), (1, 120)])
def test_the_target_gets_time_to_start_qemu(bytes_done: int, seconds: int) -> None:
    state = migrating("sending")
    progress = replace(migration(state).progress, bytes_done=bytes_done)
    sending = replace(migration(state), progress=progress)
    state = replace(state, operations=state.operations.insert(sending.id, sending))
    assert after_deadline_check(state, Elapsed(seconds - 1, 0)) is state
    assert migration(after_deadline_check(state, Elapsed(seconds, 0))).overdue


def test_qemu_gets_time_to_scan_large_disks() -> None:
    state = migrating("sending")
    state = vm_table.put(state, replace(state.vms["a"], disk_bytes=8 * 2**40))
    assert after_deadline_check(state, Elapsed(300 + 1023, 0)) is state
    assert migration(after_deadline_check(state, Elapsed(300 + 1024, 0))).overdue


def test_the_source_gets_time_to_copy_the_changed_blocks() -> None:
    state = migrating("ready")
    state = vm_table.put(state, replace(state.vms["a"], disk_bytes=5000 * 2**20))
    splitting = replace(migration(state), sending=True, replica=ReplicaPlanRecord(since="c"))
    state = replace(state, operations=state.operations.insert(splitting.id, splitting))
    assert after_deadline_check(state, Elapsed(300 + 99, 0)) is state
    assert migration(after_deadline_check(state, Elapsed(300 + 100, 0))).overdue


def test_restart_migration_gets_extra_time_for_the_shutdown() -> None:
    state = migrating("sending", MigrationWay.RESTART)
    assert after_deadline_check(state, Elapsed(deadlines.OFFLINE_SECONDS + 59, 0)) is state
    assert migration(
        after_deadline_check(state, Elapsed(deadlines.OFFLINE_SECONDS + 60, 0))
    ).overdue


@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize("phase", BEFORE_SENDING)
def test_unreachable_node_fails_a_migration_that_has_not_started_sending(
    phase: str, node: str
) -> None:
    state = mark_unreachable(migrating(phase), node)
    assert f"node {node} has been unreachable" in status_message(state)
    assert after_deadline_check(state, Elapsed(progress=0, obstacle=0)) is state
    ended = migration(
        after_deadline_check(state, Elapsed(progress=0, obstacle=deadlines.UNREACHABLE_SECONDS))
    )
    assert (ended.state, f"node {node} has been unreachable" in ended.message) == (S.FAILED, True)


@pytest.mark.parametrize(
    ("phase", "node", "replica", "remedy"),
    [
        ("sending", "n1", False, "blixard cluster remove n1 --data-lost"),
        ("switching", "n1", True, "blixard vm recover a --host-is-off"),
        ("arrived", "n1", True, "blixard operation resolve o1 --host-is-off"),
        ("completing", "n2", True, "blixard vm recover a --host-is-off"),
    ],
)
def test_migration_that_cannot_end_safely_reports_a_remedy(
    phase: str, node: str, replica: bool, remedy: str
) -> None:
    state = mark_unreachable(migrating(phase), node)
    if replica:
        replicas = (StandbyRecord(node="n3", checkpoint="c"),)
        state = vm_table.put(state, replace(state.vms["a"], standbys=replicas))
    state = after_deadline_check(state, FOREVER)
    assert not migration(state).ended
    assert f"waiting for {node}" in status_message(state)
    assert operation_view(migration(state), state).waits_for == node
    assert advised_commands(status_message(state)) == [remedy.split()[1:]]


def test_unreachable_source_is_irrelevant_once_the_target_has_the_permit() -> None:
    state = mark_unreachable(migrating("completing"), "n1")
    assert after_deadline_check(state, Elapsed(progress=0, obstacle=inf)) is state


@pytest.mark.parametrize("phase", BEFORE_SENDING)
def test_leader_completes_a_cancel_that_the_source_does_not_confirm(phase: str) -> None:
    state = migrating(phase)
    for command in (
        c.CancelOperation(id="o1"),
        ordered(state, "a", Power.STOPPED, stop_force=True),
    ):
        ended = after_deadline_check(told(state, command), Elapsed(0, deadlines.CANCEL_SECONDS))
        assert (migration(ended).state, ended.vms["a"].moving) == (S.CANCELLED, UNSET)


@pytest.mark.parametrize("way", MigrationWay)
def test_a_forced_stop_ends_every_kind_of_migration(way: MigrationWay) -> None:
    state = migrating("sending", way)
    state = told(state, ordered(state, "a", Power.STOPPED, stop_force=True))
    assert abort_reason(migration(state), state.vms["a"])
    assert not should_run_on_target(migration(state), state.vms["a"]), (
        "the target does not resume the guest first"
    )


def test_an_expiry_that_is_overtaken_by_progress_is_refused() -> None:
    state = migrating("ready")
    late = expiry_command(state, migration(state), FOREVER, 0)
    assert late is not None
    assert refused(migrating("sending"), late).code is Code.CONFLICT


def test_migration_that_completes_is_no_longer_overdue() -> None:
    state = after_deadline_check(migrating("switching"), FOREVER)
    state = told(state, step(state, S.COMPLETING))
    assert (migration(state).overdue, state.vms["a"].node) == (UNSET, "n2")


def test_transferred_bytes_count_as_progress_but_retry_messages_do_not() -> None:
    sending = migration(migrating("sending"))
    assert progress_key(replace(sending, message="n1 tries again")) == progress_key(sending)
    assert progress_key(replace(sending, progress=Progress(bytes_done=1))) != progress_key(sending)
    stopwatch = Stopwatch()
    readings = [("a", 1.0), ("a", 4.0), ("b", 5.0), ("b", 7.0)]
    assert [stopwatch.unchanged_for("o1", *reading) for reading in readings] == [0, 3, 0, 2]


@pytest.mark.parametrize(
    ("target", "cluster_limit", "counts"),
    [("n2", False, True), ("n3", False, False), ("n3", True, True)],
)
def test_a_queued_migration_progresses_with_the_one_ahead(
    target: str, cluster_limit: bool, counts: bool
) -> None:
    queued = migration(migrating("preparing"))
    ahead = replace(migration(migrating("sending")), id="o0", target=target)
    keys = {
        queued_progress_key(queued, (other, queued), cluster_limit=cluster_limit)
        for other in (ahead, replace(ahead, progress=Progress(bytes_done=1)))
    }
    assert (len(keys) == 2) is counts


def test_a_queued_migration_progresses_with_a_younger_one_that_got_the_slot() -> None:
    queued = migration(migrating("preparing"))
    younger = replace(queued, id="o2", created_at_ms=queued.created_at_ms + 1)
    keys = {
        queued_progress_key(
            queued, (queued, replace(younger, message=message)), cluster_limit=False
        )
        for message in ("fetches 10%", "fetches 90%")
    }
    assert len(keys) == 2


def test_migration_to_an_unreachable_node_is_refused_even_with_force() -> None:
    with pytest.raises(BlixardError, match="node n2 has been unreachable"):
        plan_migration(
            mark_unreachable(cluster(record("a")), "n2"),
            MigrationRequest(vm="a", target="n2", force=True),
        )


@pytest.mark.parametrize(
    ("target", "cluster_limit", "waits"),
    [("n2", False, True), ("n3", True, True), ("n3", False, False)],
)
def test_a_queued_migration_outlasts_the_verification_of_a_large_replica_ahead(
    target: str, cluster_limit: bool, waits: bool
) -> None:
    state = migrating("preparing")
    queued = migration(state)
    large = replace(record("b"), disk_bytes=2**40, standbys=(StandbyRecord(node=target),))
    ahead = replace(queued, id="o0", vm="b", target=target)
    state = replace(
        state, vms=state.vms.insert("b", large), operations=state.operations.insert("o0", ahead)
    )
    queue = deadlines.queue_of(queued, (ahead, queued), cluster_limit=cluster_limit)
    assert (expiry_command(state, queued, Elapsed(5 * 3600, 0), 60, queue) is None) is waits
    assert expiry_command(state, queued, Elapsed(7 * 3600, 0), 60, queue) is not None
