"""What the leader does next for an operation with several VMs, step by step and without a clock."""

from __future__ import annotations

from dataclasses import replace as with_
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import command as c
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
from blixard.model.record import VmReport
from blixard.model.vm import Power, VmState
from blixard.reconcile.drain.plan import (
    BLOCKED_TIMEOUT_SECONDS,
    END_TIMEOUT_SECONDS,
    STALLED_SECONDS,
    plan_next_step,
)
from blixard.reconcile.drain.steps import ATTEMPTS_MAX, ConcurrencyLimits, LeaderInputs
from blixard.state.cluster import ClusterState
from tests.state.migration.test_drain import operation, step
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, ordered, record

_S = OperationState
_W = PlannedWay


class Leader:
    """Takes turns on a state. `now` is what it knows beside that."""

    def __init__(self, state: ClusterState, one: OperationRecord, **plan: Any) -> None:
        assert one.plan
        self.state = told(
            state, c.BeginPlan(operation=replace(one, plan=replace(one.plan, **plan)))
        )
        self.now = LeaderInputs(age_ms=0)
        self.stuck = False

    @property
    def one(self) -> OperationRecord:
        return self.state.operations["d1"]

    @property
    def steps(self) -> dict[str, StepRecord]:
        assert self.one.plan
        return {one.name: one for one in self.one.plan.steps}

    @property
    def moves(self) -> dict[str, OperationRecord]:
        """Those under way, by their VM."""
        return {
            one.name: one for one in self.state.operations.values() if one.part_of and not one.ended
        }

    def go_on(self, **now: Any) -> OperationRecord:
        """Do all that there is to do now."""
        self.now = LeaderInputs(**{"age_ms": self.now.age_ms} | now)
        while not self.one.ended:
            body, self.stuck, refused = plan_next_step(self.state, self.one, self.now)
            if refused:
                self.now = with_(self.now, refusals={**self.now.refusals, **refused})
                continue
            if body is None:
                break
            if isinstance(body, c.BeginMigration):
                key = f"m{len(self.state.operations)}"
                body = replace(body, operation=replace(body.operation, id=key))
            self.state = told(self.state, body)
        return self.one

    def end(self, name: str, to: OperationState, message: str = "") -> None:
        """A move comes to its end, and leaves nothing behind."""
        move = self.moves[name]
        if to is _S.COMPLETED:
            for who, state in ((move.target, _S.TRANSFERRING), (move.source, _S.COMPLETING)):
                self._say(move.id, who, state)
        self._say(move.id, move.target if to is _S.COMPLETED else move.source, to, message)
        for node in self.state.operations[move.id].leftovers:
            self.state = told(self.state, c.TidyOperation(id=move.id, node=node), proposer=node)

    def _say(self, key: str, who: str, to: OperationState, message: str = "") -> None:
        move = self.state.operations[key]
        body = c.AdvanceOperation(
            id=key, seen=move.state, state=to, turn=move.turn, message=message
        )
        self.state = told(self.state, body, proposer=who)

    def report(self, name: str, state: VmState, message: str = "") -> None:
        """A VM's order is carried out, or given up."""
        vm = self.state.vms[name]
        seen = VmReport(state=state, power_generation=vm.power_generation, message=message)
        self.state = told(self.state, c.ReportVm(uuid=name, report=seen), proposer=vm.node)


def drain(*steps: StepRecord, **plan: Any) -> Leader:
    """n1, with a guest for each step."""
    return Leader(cluster(*(record(one.vm) for one in steps)), operation(*steps), **plan)


def test_so_many_move_at_a_time_as_may() -> None:
    leader = drain(step("a"), step("b"), step("c"), at_once=2)
    assert leader.go_on().message in (
        "moves a to n2, moves b to n3",
        "moves a to n3, moves b to n2",
    )
    leader.end("a", _S.COMPLETED)
    leader.go_on()
    assert leader.moves.keys() == {"b", "c"}
    assert leader.steps["a"].state is StepState.DONE


def test_nodes_have_limits_of_their_own() -> None:
    leader = drain(step("a"), step("b"), step("c"), at_once=9)
    leader.go_on(limits=ConcurrencyLimits(node=2))
    assert leader.moves.keys() == {"a", "b"}
    assert (
        drain(step("a"), step("b"))
        .go_on(limits=ConcurrencyLimits(cluster=1))
        .message.startswith("moves a to")
    )


def test_a_move_that_fails_is_tried_elsewhere() -> None:
    leader = drain(replace(step("a"), target="n2"))
    targets = []
    for _ in range(ATTEMPTS_MAX):
        leader.go_on()
        targets.append(leader.moves["a"].target)
        leader.end("a", _S.FAILED, "no way")
    assert targets[:2] == ["n2", "n3"]
    one = leader.go_on()
    assert one.state is _S.FAILED
    assert one.message == (
        "VM a is still there: no way; n1 stays cordoned: 'blixard node uncordon n1' has it take "
        "VMs again"
    )


def test_whatever_runs_comes_to_its_end_where_another_vm_cannot_go() -> None:
    leader = drain(step("a"), step("b"), step("c"), at_once=2)
    for _ in range(ATTEMPTS_MAX):
        leader.go_on()
        leader.end("a", _S.FAILED, "no way")
    one = leader.go_on()
    assert (one.state, leader.moves.keys()) == (_S.TRANSFERRING, {"b"})
    assert one.message.startswith("VM a is still there: no way; moves b to")
    leader.end("b", _S.COMPLETED)
    assert leader.go_on().state is _S.FAILED
    assert leader.steps["c"].state is StepState.WAITING


@pytest.mark.parametrize("unmovable", [Unmovable.SHUT_DOWN, Unmovable.LEAVE])
def test_what_cannot_move_after_all_has_its_rule(unmovable: Unmovable) -> None:
    leader = drain(step("a"), unmovable=unmovable)
    for _ in range(ATTEMPTS_MAX):
        leader.go_on()
        leader.end("a", _S.FAILED, "no way")
    one = leader.go_on(stop_timeout_seconds=9)
    if unmovable is Unmovable.LEAVE:
        assert (one.state, one.message) == (_S.COMPLETED, "0 VMs moved; a stays on")
        return
    assert one.message == "shuts a down"
    assert leader.state.vms["a"].stop_timeout_seconds == 9
    leader.report("a", VmState.STOPPED)
    assert leader.go_on().message == "0 VMs moved; a is off until n1 takes VMs again"


def test_vms_are_shut_down_when_all_others_are_gone() -> None:
    leader = drain(step("a", _W.SHUT_DOWN), step("b"), at_once=2)
    leader.go_on()
    assert leader.state.vms["a"].power is Power.RUNNING
    leader.end("b", _S.COMPLETED)
    leader.go_on()
    assert leader.state.vms["a"].power is Power.STOPPED


def test_who_is_being_stopped_already_does_not_start_with_the_node() -> None:
    leader = drain(step("a", _W.SHUT_DOWN))
    leader.state = told(leader.state, ordered(leader.state, "a", Power.STOPPED))
    assert leader.go_on().message == "waits: VM a is stopping"
    leader.report("a", VmState.STOPPED)
    assert leader.go_on().state is _S.COMPLETED
    assert not leader.state.cordons["n1"].stopped


def test_a_guest_that_does_not_shut_down_fails_the_drain() -> None:
    leader = drain(step("a", _W.SHUT_DOWN))
    leader.go_on()
    leader.report("a", VmState.RUNNING, "cannot be stopped")
    assert leader.go_on().message.startswith("VM a is still there: cannot be stopped")


def test_it_waits_for_room_and_gives_up() -> None:
    leader = drain(step("a"))
    full = replace(leader.state.placement_rules, memory_per_mille=1)
    leader.state = told(leader.state, c.SetPlacementRules(rules=full))
    one = leader.go_on()
    assert leader.stuck
    assert one.message.startswith("waits: no other node can take VM a")
    assert leader.go_on(blocked_seconds=BLOCKED_TIMEOUT_SECONDS).state is _S.FAILED


def test_it_waits_for_what_passes_as_long_as_it_takes() -> None:
    leader = drain(step("a"))
    vm = leader.state.vms["a"]
    again = c.ChangeVm(uuid="a", expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING)
    leader.state = told(leader.state, again)
    one = leader.go_on(blocked_seconds=BLOCKED_TIMEOUT_SECONDS)
    assert (one.message, leader.stuck) == (
        "waits: VM a is starting: wait until that is done",
        False,
    )


def test_at_its_deadline_it_stops_what_it_can() -> None:
    leader = drain(step("a"), step("b"), at_once=1, deadline_age_ms=1000)
    leader.go_on(age_ms=999)
    one = leader.go_on(age_ms=1000)
    assert leader.moves["a"].cancel is True
    assert one.message.startswith("it was not over by its deadline; moves a to")
    leader.end("a", _S.CANCELLED)
    one = leader.go_on()
    assert (one.state, "uncordon n1" in one.message) == (_S.FAILED, True)


def test_who_cancels_the_move_of_one_vm_ends_the_drain() -> None:
    leader = drain(step("a"))
    leader.go_on()
    leader.state = told(leader.state, c.CancelOperation(id=leader.moves["a"].id))
    leader.end("a", _S.CANCELLED)
    assert leader.go_on().message.startswith("VM a is still there: its move was cancelled")


def test_a_move_that_an_order_has_ended_begins_again() -> None:
    leader = drain(step("a"))
    leader.go_on()
    leader.end("a", _S.CANCELLED, "VM a got another order meanwhile")
    leader.go_on()
    assert leader.moves.keys() == {"a"}
    assert not leader.steps["a"].attempts


def appears(leader: Leader, name: str) -> None:
    """Somebody starts a VM of the node that was off, on the host itself."""
    cordons = leader.state.cordons
    free = replace(leader.state, cordons=cordons.discard("n1"))
    leader.state = replace(told(free, c.CreateVm(vm=record(name, on=False))), cordons=cordons)
    leader.report(name, VmState.RUNNING)


def test_a_guest_that_appears_on_the_node_goes_too() -> None:
    leader = drain(step("a"))
    appears(leader, "b")
    leader.go_on()
    assert leader.moves.keys() == {"a", "b"}


def test_policies_have_to_judge_who_comes_late() -> None:
    leader = drain(step("a"))
    policy = PolicyRecord(name="p", text="permit (principal, action, resource);")
    leader.state = replace(leader.state, policies=leader.state.policies.insert("p", policy))
    appears(leader, "b")
    assert "policies judge each VM's move: drain the node again" in leader.go_on().message
    assert not leader.moves


def test_vms_come_back_and_who_cannot_is_named() -> None:
    state = cluster(record("a", node="n2"), record("b", node="n3"))
    back = [replace(step(name), target="n1") for name in "ab"]
    one = operation(*back, kind=OperationKind.RETURN_VMS, source="", target="n1")
    leader = Leader(state, one)
    leader.go_on()
    leader.end("a", _S.COMPLETED)
    for _ in range(ATTEMPTS_MAX):
        leader.go_on()
        leader.end("b", _S.FAILED, "no way")
    one = leader.go_on()
    assert (one.state, one.message) == (_S.COMPLETED, "1 VM moved; b stays where it is: no way")


def test_a_vm_is_started_again() -> None:
    one = operation(step("a", _W.START), kind=OperationKind.RETURN_VMS, source="", target="n1")
    leader = Leader(cluster(record("a", on=False)), one)
    assert leader.go_on().message == "starts a"
    leader.report("a", VmState.RUNNING)
    assert leader.go_on().state is _S.COMPLETED


def test_a_node_that_falls_silent_is_not_empty() -> None:
    leader = drain(step("a"), unmovable=Unmovable.SHUT_DOWN)
    leader.state = told(leader.state, c.NoteSilence(node="n1", silent=True))
    leader.go_on()
    one = leader.go_on(blocked_seconds=BLOCKED_TIMEOUT_SECONDS)
    assert (one.state, "has not answered since" in one.message) == (_S.FAILED, True)
    assert leader.state.vms["a"].power is Power.RUNNING


def test_nobody_waits_for_ever_for_a_node_that_died() -> None:
    leader = drain(step("a"), step("b"), at_once=2)
    leader.go_on()
    leader.state = told(leader.state, c.NoteSilence(node="n1", silent=True))
    assert "(node n1 has not answered since" in leader.go_on().message
    assert leader.stuck
    one = leader.go_on(blocked_seconds=BLOCKED_TIMEOUT_SECONDS)
    assert (one.state, "VM b is still there: node n1 has" in one.message) == (_S.FAILED, True)
    assert leader.moves.keys() == {"a", "b"}, "they have deadlines of their own"


def test_a_hypervisor_that_hangs_does_not_keep_a_drain_from_its_end() -> None:
    leader = drain(step("a"), deadline_age_ms=5)
    leader.go_on()
    move = leader.moves["a"]
    leader.go_on(age_ms=5)
    assert leader.stuck
    assert leader.one.state is _S.TRANSFERRING
    one = leader.go_on(blocked_seconds=END_TIMEOUT_SECONDS)
    why = f"its move to {move.target} (operation {move.id}) has not ended yet"
    assert (one.state, f"VM a is still there: {why}" in one.message) == (_S.FAILED, True)
    leader.end("a", _S.CANCELLED)


def test_a_guest_that_has_left_is_not_waited_for() -> None:
    leader = drain(step("a"), deadline_age_ms=5)
    leader.go_on()
    move = leader.moves["a"]
    for who, state in ((move.target, _S.TRANSFERRING), (move.source, _S.COMPLETING)):
        leader._say(move.id, who, state)
    leader.state = told(leader.state, c.NoteSilence(node=move.target, silent=True))
    assert leader.go_on(age_ms=5).state is _S.COMPLETED, "the node is empty"


def test_a_drain_of_an_empty_node_is_over_at_once() -> None:
    leader = drain()
    assert (leader.go_on().state, leader.one.message) == (_S.COMPLETED, "no VM had to move")
    assert leader.one.plan == PlanRecord(steps=())


def test_an_order_that_is_never_carried_out_fails_the_drain() -> None:
    leader = drain(replace(step("a"), way=_W.SHUT_DOWN))
    assert not leader.go_on(stalled_seconds=STALLED_SECONDS - 1).ended
    ended = leader.go_on(stalled_seconds=STALLED_SECONDS)
    assert ended.state is _S.FAILED
    assert "no progress for 15 min: its order was not carried out yet" in ended.message


def test_a_vm_that_stays_busy_fails_the_drain() -> None:
    leader = drain(step("a"))
    leader.state = told(leader.state, ordered(leader.state, "a", Power.PAUSED))
    assert leader.go_on().message.startswith("waits: VM a is ")
    ended = leader.go_on(stalled_seconds=STALLED_SECONDS)
    assert (ended.state, "no progress for 15 min: VM a is " in ended.message) == (_S.FAILED, True)


@pytest.mark.parametrize("silent", [False, True])
def test_a_guest_that_never_goes_off_fails_the_drain(silent: bool) -> None:
    leader = drain(step("a"))
    delete = c.DeleteVm(uuid="a", stop_force=False, stop_timeout_seconds=5)
    leader.state = told(leader.state, delete, c.NoteSilence(node="n1", silent=silent))
    assert leader.go_on().message.startswith("waits until no guest is on n1")
    assert leader.go_on(blocked_seconds=BLOCKED_TIMEOUT_SECONDS).ended is silent
    ended = leader.go_on(stalled_seconds=STALLED_SECONDS)
    assert (ended.state, "guests are still on n1: a" in ended.message) == (_S.FAILED, True)


def test_a_drain_names_the_silent_target_of_its_migration() -> None:
    leader = drain(step("a"))
    leader.go_on()
    target = leader.moves["a"].target
    leader.state = told(leader.state, c.NoteSilence(node=target, silent=True))
    assert f"moves a to {target} (node {target} has not answered" in leader.go_on().message
