"""A node reports that its clock is wrong, and is no migration target until the clock is right."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import BlixardError
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.reconcile.cluster.clock_report_loop import pending_clock_report
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.state import codec
from tests.reconcile.cluster.test_clock_skew import HOUR, SimulatedTime
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, record


def test_a_node_reports_each_change_of_its_clock_once() -> None:
    times = SimulatedTime(0, 6 * HOUR, 0)
    clocks = times.clocks(2)
    wrong = told(cluster(), c.ReportClock(wrong=True), proposer="n2")
    member = MemberRecord(name="n2", id=2, role=MemberRole.VOTER, address="n2:7002")
    unflagged, wrong = (replace(s, members=HashTrieMap({"n2": member})) for s in (cluster(), wrong))
    assert pending_clock_report(wrong, "n2", clocks) is None, (
        "there are no readings from the other voters yet"
    )
    times.record_readings(clocks, 1, 3)
    assert pending_clock_report(unflagged, "n2", clocks) == c.ReportClock(wrong=True)
    assert pending_clock_report(wrong, "n2", clocks) is None
    times.ahead_ms[2] = 0
    assert pending_clock_report(wrong, "n2", clocks) == c.ReportClock(wrong=False)


@pytest.mark.parametrize(("wrong", "other"), [("n2", "n3"), ("n3", "n2")])
def test_node_with_a_wrong_clock_is_a_target_only_with_force(wrong: str, other: str) -> None:
    state = told(cluster(record("a")), c.ReportClock(wrong=True), proposer=wrong)
    assert codec.decode(codec.encode(state)).wrong_clocks == state.wrong_clocks
    assert plan_migration(state, MigrationRequest(vm="a")).operation.target == other
    with pytest.raises(BlixardError, match=f"the clock of node {wrong} is wrong"):
        plan_migration(state, MigrationRequest(vm="a", target=wrong))
    forced = plan_migration(state, MigrationRequest(vm="a", target=wrong, force=True)).operation
    assert forced.notes[0].startswith(f"overridden: the clock of node {wrong}")
    state = told(state, c.ReportClock(wrong=False), proposer=wrong)
    assert plan_migration(state, MigrationRequest(vm="a", target=wrong)).operation.target == wrong
