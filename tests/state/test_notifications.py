"""The rules of the event queue, and the leader's comparison of problems, on a model cluster."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.notification import TARGETS_MAX
from blixard.model.problem import Problem, Severity
from blixard.model.replicated import notifications as n
from blixard.reconcile.notifications import timers
from blixard.reconcile.notifications.problem_changes import ProblemChanges
from blixard.services.problems.facts import Facts
from blixard.services.problems.rules import find_problems
from blixard.state import codec, notifications
from tests.state.notification_history import EVENT, put_target
from tests.support.clusters.ha_model import HaCluster

PROBLEM = Problem(kind="certificate_expiring", subject="node/n1", node="n1")


class Cluster(HaCluster):
    """A cluster with the target `all`, whose leader compares problems on request."""

    def __init__(self) -> None:
        super().__init__()
        self.commit(put_target("all"))
        self.changes = ProblemChanges()

    def compare(
        self, problems: list[Problem], now: float, unobserved: tuple[str, ...] = ()
    ) -> None:
        for report in self.changes.due_reports(self.state, problems, unobserved, now):
            self.commit(report)

    def run_and_compare(self, seconds: int) -> None:
        for _ in range(seconds):
            self.run(1)
            problems = find_problems(Facts(state=self.state, node="n3", now_ms=self.now_ms))
            self.compare(
                [p for p in problems if p.severity is Severity.CRITICAL], self.now_ms / 1000
            )

    def queued(self, target: str = "all", subject: str = "") -> list[str]:
        events = (queued.event for queued in self.state.notifications.pending(target))
        return [event.type for event in events if subject in {"", event.subject}]


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_a_flapping_problem_is_announced_once(cluster: Cluster) -> None:
    for now, problems in enumerate(([PROBLEM], [], [PROBLEM], [])):
        cluster.compare(problems, now * 5)
    assert not cluster.queued()
    for now, problems in enumerate(([PROBLEM], [PROBLEM], [], [], [PROBLEM], [])):
        cluster.compare(problems, 100 + now * 5)
    assert cluster.queued() == ["problem"]
    cluster.compare([], 200)
    assert cluster.queued() == ["problem", "problem_cleared"]


def test_a_problem_that_becomes_critical_reaches_further_targets(cluster: Cluster) -> None:
    cluster.commit(put_target("pager", Severity.CRITICAL))
    critical = replace(PROBLEM, severity=Severity.CRITICAL)
    for step, problems in enumerate(([PROBLEM], [critical], [PROBLEM], [critical], [])):
        for offset in (0, 50):
            cluster.compare(problems, step * 100 + offset)
    assert cluster.queued() == ["problem", "problem", "problem_cleared"]
    assert cluster.queued("pager") == ["problem", "problem_cleared"]


def test_a_new_leader_neither_repeats_a_problem_nor_clears_that_of_a_silent_node(
    cluster: Cluster,
) -> None:
    for problems, unobserved in (([PROBLEM], ()), ([PROBLEM], ()), ([], ("n1",))):
        cluster.changes = ProblemChanges()
        for now in (0, 100):
            cluster.compare(problems, now, unobserved)
    assert cluster.queued() == ["problem"]


def test_a_covered_problem_that_never_appears_never_clears(cluster: Cluster) -> None:
    cluster.state = notifications.raise_event(cluster.state, EVENT, [("backup_failing", "s")])
    for now in (0, 100):
        cluster.compare([], now)
    assert cluster.queued() == ["backup_failed"] and not cluster.state.notifications.announced


def test_an_automatic_failover_is_the_only_critical_event_of_its_vm(cluster: Cluster) -> None:
    cluster.add_vm()
    cluster.fail("n1")
    cluster.run_and_compare(120)
    assert cluster.vm().node == "n2"
    assert cluster.queued(subject="vm/web") == ["failover"]

    # In the model, no node starts the guest.
    cluster.run_and_compare(int(timers.FAILOVER_SECONDS))
    assert cluster.queued(subject="vm/web") == ["failover", "problem"]


def test_many_problems_of_one_kind_are_announced_up_to_a_limit(cluster: Cluster) -> None:
    problems = [replace(PROBLEM, subject=f"node/{number}") for number in range(5000)]
    for now in (0, 100, 200):
        cluster.compare(problems, now)
        problems.reverse()
    assert cluster.queued() == ["problem"] * 100


def test_a_full_queue_drops_the_oldest_events_and_counts_them(cluster: Cluster) -> None:
    cluster.commit(put_target("working"))
    for number in range(1, notifications.QUEUE_LENGTH_MAX + 4):
        cluster.state = notifications.raise_event(cluster.state, EVENT)
        if number == 10:
            cluster.commit(n.ReportDelivery("working", "r", last_number=number))
    state = cluster.state.notifications
    assert state.queue[0].number == 4
    assert [target.dropped_events for target in state.targets.values()] == [3, 0]
    assert codec.decode(codec.encode(cluster.state)).notifications == state
    cluster.commit(n.ReportDelivery("all", "r", last_number=200, dropped_events=2))
    assert cluster.state.notifications.targets["all"].dropped_events == 1


def test_a_failure_of_older_settings_is_not_counted(cluster: Cluster) -> None:
    for revision in ("r", "older"):
        cluster.commit(n.ReportDelivery("all", revision, error="refused"))
    assert cluster.state.notifications.targets["all"].failures == 1


def test_the_number_of_targets_is_limited(cluster: Cluster) -> None:
    for number in range(1, TARGETS_MAX):
        cluster.commit(put_target(f"t{number}"))
    cluster.commit(put_target("all"))
    assert cluster.propose(put_target("more")).code is Code.RESOURCE_EXHAUSTED
