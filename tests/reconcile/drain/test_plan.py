"""The leader's next step in a batch operation, tested without a clock."""

from __future__ import annotations

from dataclasses import replace as replace_inputs
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.governing import PolicyRecord
from blixard.model.operation import (
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    PlanRecord,
    StepRecord,
    StepState,
    Unmovable,
)
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power, VmState
from blixard.reconcile.drain.plan import (
    BLOCKED_TIMEOUT_SECONDS,
    END_TIMEOUT_SECONDS,
    STALLED_SECONDS,
    plan_next_step,
)
from blixard.reconcile.drain.steps import ATTEMPTS_MAX, ConcurrencyLimits, LeaderInputs
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.state.migration.test_drain import operation, step
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, ordered, record

_S = OperationState
_W = PlannedWay


class Leader:
    """Runs the planner on a state. `now` holds the leader's inputs besides the state."""

    def __init__(self, state: ClusterState, batch: OperationRecord, **plan: Any) -> None:
        assert batch.plan
        self.state = told(
            state, c.BeginPlan(operation=replace(batch, plan=replace(batch.plan, **plan)))
        )
        self.now = LeaderInputs(age_ms=0)
        self.blocked = False

    @property
    def operation(self) -> OperationRecord:
        return self.state.operations["d1"]

    @property
    def steps(self) -> dict[str, StepRecord]:
        assert self.operation.plan
        return {step.name: step for step in self.operation.plan.steps}

    @property
    def migrations(self) -> dict[str, OperationRecord]:
        """The active migrations, by VM name."""
        return {
            operation.name: operation
            for operation in self.state.operations.values()
            if operation.part_of and not operation.ended
        }

    def advance(self, **now: Any) -> OperationRecord:
        """Apply planned commands until there is nothing left to do."""
        self.now = LeaderInputs(**{"age_ms": self.now.age_ms} | now)
        while not self.operation.ended:
            body, self.blocked, refused = plan_next_step(self.state, self.operation, self.now)
            if refused:
                self.now = replace_inputs(self.now, refusals={**self.now.refusals, **refused})
                continue
            if body is None:
                break
            if isinstance(body, c.BeginMigration):
                key = f"m{len(self.state.operations)}"
                body = replace(body, operation=replace(body.operation, id=key))
            self.state = told(self.state, body)
        return self.operation

    def end(self, name: str, to: OperationState, message: str = "") -> None:
        """End a VM's migration in the given state, and clean up on both nodes."""
        migration = self.migrations[name]
        if to is _S.COMPLETED:
            for reporter, state in (
                (migration.target, _S.TRANSFERRING),
                (migration.source, _S.COMPLETING),
            ):
                self._report_migration(migration.id, reporter, state)
        self._report_migration(
            migration.id, migration.target if to is _S.COMPLETED else migration.source, to, message
        )
        for node in self.state.operations[migration.id].leftovers:
            self.state = told(
                self.state, c.TidyOperation(id=migration.id, node=node), proposer=node
            )

    def _report_migration(
        self, key: str, reporter: str, to: OperationState, message: str = ""
    ) -> None:
        migration = self.state.operations[key]
        body = c.AdvanceOperation(
            id=key, seen=migration.state, state=to, turn=migration.turn, message=message
        )
        self.state = told(self.state, body, proposer=reporter)

    def report(self, name: str, state: VmState, message: str = "") -> None:
        """Report the result of a VM's power request."""
        vm = self.state.vms[name]
        seen = VmReport(state=state, power_generation=vm.power_generation, message=message)
        self.state = told(self.state, c.ReportVm(uuid=name, report=seen), proposer=vm.node)


def drain(*steps: StepRecord, **plan: Any) -> Leader:
    """Start a drain of n1, which has a running VM for each step."""
    return Leader(cluster(*(record(step.vm) for step in steps)), operation(*steps), **plan)


def test_concurrent_migrations_are_limited_by_at_once() -> None:
    leader = drain(step("a"), step("b"), step("c"), at_once=2)
    assert leader.advance().message in (
        "migrating a to n2, migrating b to n3",
        "migrating a to n3, migrating b to n2",
    )
    leader.end("a", _S.COMPLETED)
    leader.advance()
    assert leader.migrations.keys() == {"b", "c"}
    assert leader.steps["a"].state is StepState.DONE


def test_node_and_cluster_concurrency_limits_apply() -> None:
    leader = drain(step("a"), step("b"), step("c"), at_once=9)
    leader.advance(limits=ConcurrencyLimits(node=2))
    assert leader.migrations.keys() == {"a", "b"}
    assert (
        drain(step("a"), step("b"))
        .advance(limits=ConcurrencyLimits(cluster=1))
        .message.startswith("migrating a to")
    )


def test_failed_migration_is_retried_on_another_target() -> None:
    leader = drain(replace(step("a"), target="n2"))
    targets = []
    for _ in range(ATTEMPTS_MAX):
        leader.advance()
        targets.append(leader.migrations["a"].target)
        leader.end("a", _S.FAILED, "no way")
    assert targets[:2] == ["n2", "n3"]
    operation = leader.advance()
    assert operation.state is _S.FAILED
    assert operation.message == (
        "VM a is still on the node: no way; n1 stays cordoned: run 'blixard node uncordon n1' "
        "to allow VMs on it again"
    )


def test_active_migrations_finish_before_the_drain_fails() -> None:
    leader = drain(step("a"), step("b"), step("c"), at_once=2)
    for _ in range(ATTEMPTS_MAX):
        leader.advance()
        leader.end("a", _S.FAILED, "no way")
    operation = leader.advance()
    assert (operation.state, leader.migrations.keys()) == (_S.TRANSFERRING, {"b"})
    assert operation.message.startswith("VM a is still on the node: no way; migrating b to")
    leader.end("b", _S.COMPLETED)
    assert leader.advance().state is _S.FAILED
    assert leader.steps["c"].state is StepState.WAITING


@pytest.mark.parametrize("unmovable", [Unmovable.SHUT_DOWN, Unmovable.LEAVE])
def test_unmovable_policy_applies_after_repeated_failures(unmovable: Unmovable) -> None:
    leader = drain(step("a"), unmovable=unmovable)
    for _ in range(ATTEMPTS_MAX):
        leader.advance()
        leader.end("a", _S.FAILED, "no way")
    operation = leader.advance(stop_timeout_seconds=9)
    if unmovable is Unmovable.LEAVE:
        assert (operation.state, operation.message) == (
            _S.COMPLETED,
            "0 VMs migrated; a keeps running on the node",
        )
        return
    assert operation.message == "shutting down a"
    assert leader.state.vms["a"].stop_timeout_seconds == 9
    leader.report("a", VmState.STOPPED)
    assert leader.advance().message == "0 VMs migrated; a is stopped until n1 is uncordoned"


def test_vms_are_shut_down_only_after_the_others_have_migrated() -> None:
    leader = drain(step("a", _W.SHUT_DOWN), step("b"), at_once=2)
    leader.advance()
    assert leader.state.vms["a"].power is Power.RUNNING
    leader.end("b", _S.COMPLETED)
    leader.advance()
    assert leader.state.vms["a"].power is Power.STOPPED


def test_vm_that_was_already_stopping_is_not_restarted_on_uncordon() -> None:
    leader = drain(step("a", _W.SHUT_DOWN))
    leader.state = told(leader.state, ordered(leader.state, "a", Power.STOPPED))
    assert leader.advance().message == "waiting: VM a is stopping"
    leader.report("a", VmState.STOPPED)
    assert leader.advance().state is _S.COMPLETED
    assert not leader.state.cordons["n1"].stopped


def test_a_guest_that_does_not_shut_down_fails_the_drain() -> None:
    leader = drain(step("a", _W.SHUT_DOWN))
    leader.advance()
    leader.report("a", VmState.RUNNING, "cannot be stopped")
    assert leader.advance().message.startswith("VM a is still on the node: cannot be stopped")


def test_drain_waits_for_capacity_and_then_fails() -> None:
    leader = drain(step("a"))
    full = replace(leader.state.placement_rules, memory_per_mille=1)
    leader.state = told(leader.state, c.SetPlacementRules(rules=full))
    operation = leader.advance()
    assert leader.blocked
    assert operation.message.startswith("waiting: no other node can take VM a")
    assert leader.advance(blocked_seconds=BLOCKED_TIMEOUT_SECONDS).state is _S.FAILED


def test_transient_blocker_does_not_count_toward_the_blocked_timeout() -> None:
    leader = drain(step("a"))
    vm = leader.state.vms["a"]
    again = c.ChangeVm(uuid="a", expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING)
    leader.state = told(leader.state, again)
    operation = leader.advance(blocked_seconds=BLOCKED_TIMEOUT_SECONDS)
    assert (operation.message, leader.blocked) == (
        "waiting: VM a is starting: wait until the change has finished",
        False,
    )


def test_deadline_cancels_the_active_migrations() -> None:
    leader = drain(step("a"), step("b"), at_once=1, deadline_age_ms=1000)
    leader.advance(age_ms=999)
    operation = leader.advance(age_ms=1000)
    assert leader.migrations["a"].cancel is True
    assert operation.message.startswith(
        "the operation did not finish by its deadline; migrating a to"
    )
    leader.end("a", _S.CANCELLED)
    operation = leader.advance()
    assert (operation.state, "uncordon n1" in operation.message) == (_S.FAILED, True)


def test_cancelling_one_migration_ends_the_drain() -> None:
    leader = drain(step("a"))
    leader.advance()
    leader.state = told(leader.state, c.CancelOperation(id=leader.migrations["a"].id))
    leader.end("a", _S.CANCELLED)
    assert leader.advance().message.startswith(
        "VM a is still on the node: the VM's migration was cancelled"
    )


def test_migration_ended_by_a_power_request_is_retried() -> None:
    leader = drain(step("a"))
    leader.advance()
    leader.end("a", _S.CANCELLED, "VM a received another power request during the migration")
    leader.advance()
    assert leader.migrations.keys() == {"a"}
    assert not leader.steps["a"].attempts


def start_externally(leader: Leader, name: str) -> None:
    """Simulate a stopped VM being started directly on the host."""
    cordons = leader.state.cordons
    free = replace(leader.state, cordons=cordons.discard("n1"))
    leader.state = replace(told(free, c.CreateVm(vm=record(name, on=False))), cordons=cordons)
    leader.report(name, VmState.RUNNING)


def test_vm_started_during_the_drain_is_migrated_too() -> None:
    leader = drain(step("a"))
    start_externally(leader, "b")
    leader.advance()
    assert leader.migrations.keys() == {"a", "b"}


def test_late_vm_is_not_migrated_when_policies_exist() -> None:
    leader = drain(step("a"))
    policy = PolicyRecord(name="p", text="permit (principal, action, resource);")
    leader.state = replace(leader.state, policies=leader.state.policies.insert("p", policy))
    start_externally(leader, "b")
    assert (
        "policies must authorize each migration: drain the node again" in leader.advance().message
    )
    assert not leader.migrations


def test_return_reports_the_vms_that_could_not_migrate() -> None:
    state = cluster(record("a", node="n2"), record("b", node="n3"))
    return_steps = [replace(step(name), target="n1") for name in "ab"]
    batch = operation(*return_steps, kind=OperationKind.RETURN_VMS, source="", target="n1")
    leader = Leader(state, batch)
    leader.advance()
    leader.end("a", _S.COMPLETED)
    for _ in range(ATTEMPTS_MAX):
        leader.advance()
        leader.end("b", _S.FAILED, "no way")
    batch = leader.advance()
    assert (batch.state, batch.message) == (
        _S.COMPLETED,
        "1 VM migrated; b was not migrated: no way",
    )


def test_return_starts_a_stopped_vm() -> None:
    batch = operation(step("a", _W.START), kind=OperationKind.RETURN_VMS, source="", target="n1")
    leader = Leader(cluster(record("a", on=False)), batch)
    assert leader.advance().message == "starting a"
    leader.report("a", VmState.RUNNING)
    assert leader.advance().state is _S.COMPLETED


def test_drain_of_an_unreachable_node_fails() -> None:
    leader = drain(step("a"), unmovable=Unmovable.SHUT_DOWN)
    leader.state = told(leader.state, c.NoteSilence(node="n1", silent=True))
    leader.advance()
    operation = leader.advance(blocked_seconds=BLOCKED_TIMEOUT_SECONDS)
    assert (operation.state, "has been unreachable since" in operation.message) == (_S.FAILED, True)
    assert leader.state.vms["a"].power is Power.RUNNING


def test_drain_fails_when_its_node_dies_during_migrations() -> None:
    leader = drain(step("a"), step("b"), at_once=2)
    leader.advance()
    leader.state = told(leader.state, c.NoteSilence(node="n1", silent=True))
    assert "(node n1 has been unreachable since" in leader.advance().message
    assert leader.blocked
    operation = leader.advance(blocked_seconds=BLOCKED_TIMEOUT_SECONDS)
    assert (operation.state, "VM b is still on the node: node n1 has" in operation.message) == (
        _S.FAILED,
        True,
    )
    assert leader.migrations.keys() == {"a", "b"}, "the migrations have their own deadlines"


def test_hung_hypervisor_does_not_keep_a_drain_from_ending() -> None:
    leader = drain(step("a"), deadline_age_ms=5)
    leader.advance()
    migration = leader.migrations["a"]
    leader.advance(age_ms=5)
    assert leader.blocked
    assert leader.operation.state is _S.TRANSFERRING
    operation = leader.advance(blocked_seconds=END_TIMEOUT_SECONDS)
    reason = f"the migration to {migration.target} (operation {migration.id}) has not finished yet"
    assert (operation.state, f"VM a is still on the node: {reason}" in operation.message) == (
        _S.FAILED,
        True,
    )
    leader.end("a", _S.CANCELLED)


def test_drain_does_not_wait_for_a_guest_that_has_left_the_node() -> None:
    leader = drain(step("a"), deadline_age_ms=5)
    leader.advance()
    migration = leader.migrations["a"]
    for node, state in ((migration.target, _S.TRANSFERRING), (migration.source, _S.COMPLETING)):
        leader._report_migration(migration.id, node, state)
    leader.state = told(leader.state, c.NoteSilence(node=migration.target, silent=True))
    assert leader.advance(age_ms=5).state is _S.COMPLETED, "the node is empty"


def test_drain_of_an_empty_node_completes_immediately() -> None:
    leader = drain()
    assert (leader.advance().state, leader.operation.message) == (
        _S.COMPLETED,
        "no VM needed to migrate",
    )
    assert leader.operation.plan == PlanRecord(steps=())


def test_power_request_that_never_completes_fails_the_drain() -> None:
    leader = drain(replace(step("a"), way=_W.SHUT_DOWN))
    assert not leader.advance(stalled_seconds=STALLED_SECONDS - 1).ended
    ended = leader.advance(stalled_seconds=STALLED_SECONDS)
    assert ended.state is _S.FAILED
    assert "no progress for 15 min: the power request has not been carried out yet" in ended.message


def test_a_vm_that_stays_busy_fails_the_drain() -> None:
    leader = drain(step("a"))
    leader.state = told(leader.state, ordered(leader.state, "a", Power.PAUSED))
    assert leader.advance().message.startswith("waiting: VM a is ")
    ended = leader.advance(stalled_seconds=STALLED_SECONDS)
    assert (ended.state, "no progress for 15 min: VM a is " in ended.message) == (_S.FAILED, True)


@pytest.mark.parametrize("unreachable", [False, True])
def test_guest_that_never_stops_fails_the_drain(unreachable: bool) -> None:
    leader = drain(step("a"))
    delete = c.DeleteVm(uuid="a", stop_force=False, stop_timeout_seconds=5)
    leader.state = told(leader.state, delete, c.NoteSilence(node="n1", silent=unreachable))
    assert leader.advance().message.startswith("waiting for guests to leave n1")
    assert leader.advance(blocked_seconds=BLOCKED_TIMEOUT_SECONDS).ended is unreachable
    ended = leader.advance(stalled_seconds=STALLED_SECONDS)
    assert (ended.state, "guests are still on n1: a" in ended.message) == (_S.FAILED, True)


def test_drain_names_the_unreachable_target_of_its_migration() -> None:
    leader = drain(step("a"))
    leader.advance()
    target = leader.migrations["a"].target
    leader.state = told(leader.state, c.NoteSilence(node=target, silent=True))
    assert (
        f"migrating a to {target} (node {target} has been unreachable" in leader.advance().message
    )


def test_drain_outlasts_the_verification_of_a_large_replica() -> None:
    vm = replace(record("a"), disk_bytes=2**40)
    leader = Leader(cluster(vm), operation(replace(step("a"), target="n2")))
    leader.advance()
    replicated = replace(leader.state.vms["a"], standbys=(StandbyRecord(node="n2"),))
    leader.state = vm_table.put(leader.state, replicated)
    assert not leader.advance(stalled_seconds=5 * 3600).ended
    assert leader.advance(stalled_seconds=7 * 3600).state is _S.FAILED
