"""Migration bugs, each planted by removing a rule. The model checker must find them all."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.operation import OperationRecord, OperationState
from blixard.model.replicated import commands as c
from blixard.reconcile.migration.plan import Step
from blixard.reconcile.vm import promote_replica
from blixard.state import apply as rules
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.migration import operations
from blixard.state.migration.operations import RuleResult
from tests.system.sim.moves import daemons, events, hypervisor, programs, replicas
from tests.system.sim.moves.cluster import States
from tests.system.sim.moves.daemons import Daemons
from tests.system.sim.moves.programs import Do, Program, StepContext, advance
from tests.system.sim.moves.search import Search
from tests.system.sim.moves.world import Budget, Guest, World
from tests.system.sim.planted_model import ModelDefect

_EVENTS = Budget(all=2, migrations=2, faults=1)
TEARDOWN_EVENTS = Budget(all=4, migrations=1, late=1, faults=1, requests=1)
"""Enough to delay the permit's transfer, interrupt the source's teardown, and then cancel."""


@dataclass(frozen=True)
class MigrationDefect(ModelDefect):
    """A planted migration bug, and the event budget that exposes it."""

    budget: Budget = _EVENTS

    def model_check(self) -> Search:
        return Search(self.budget)


def _replace_program(step: Step, program: Callable[[StepContext], Program]) -> Mapping[str, Any]:
    return {**programs.PROGRAMS, step: program}


def _resume_without_permit(context: StepContext) -> Program:
    """The target resumes the guest on arrival, without the run permit."""
    assert context.operation is not None
    yield Do("start")


def _treat_error_as_success(context: StepContext) -> Program:
    """The source reports success without asking its hypervisor where the guest is."""
    operation = context.operation
    assert operation is not None
    yield advance(operation, operation.state, sends=True)
    if (yield Do("ask")):
        yield Do("send")
        yield advance(replace(operation, turn=operation.turns + 1), OperationState.COMPLETING)


def _any_earlier_state(self: Daemons, world: World) -> Iterable[int]:
    read = world.log
    while read:
        yield read
        read = self._states.before(read)


def _always_allow(self: Daemons, world: World, node: int) -> bool:
    return True


def _keep_offer(self: Daemons, world: World, node: int) -> World:
    return world


def _accept_stale_proposals(turns: int) -> dict[type, Any]:
    """Return a command table that accepts proposals that are up to `turns` turns old."""

    def patched_rule(
        state: ClusterState, command: c.Command, body: c.AdvanceOperation
    ) -> RuleResult:
        operation = state.operations.get(body.id)
        proposed_turn = 0 if body.turn is UNSET else body.turn
        if operation is not None and 0 <= operation.turns - proposed_turn <= turns:
            body = replace(body, turn=operation.turn)
        return operations.advance(state, command, body)

    return {
        **COMMANDS,
        c.AdvanceOperation: COMMANDS[c.AdvanceOperation]._replace(rule=patched_rule),
    }


def _resolve_without_arrival() -> dict[type, Any]:
    def patched_rule(
        state: ClusterState, command: c.Command, body: c.ResolveOperation
    ) -> RuleResult:
        operation = replace(state.operations[body.id], arrived=True)
        state = replace(state, operations=state.operations.insert(operation.id, operation))
        return operations.resolve(state, command, body)

    return {
        **COMMANDS,
        c.ResolveOperation: COMMANDS[c.ResolveOperation]._replace(rule=patched_rule),
    }


def _expire_while_sending() -> dict[type, Any]:
    def patched_rule(
        state: ClusterState, command: c.Command, body: c.ExpireOperation
    ) -> RuleResult:
        return operations.fail_migration(state, state.operations[body.id], body.reason), body.id

    return {**COMMANDS, c.ExpireOperation: COMMANDS[c.ExpireOperation]._replace(rule=patched_rule)}


def _ignore_leftovers(state: ClusterState, vm: Any, target: str) -> str:
    cleaned = {
        key: replace(operation, left_on=UNSET) for key, operation in state.operations.items()
    }
    return _migration_blocker(replace(state, operations=HashTrieMap(cleaned)), vm, target)


def _end_without_leftovers(state: ClusterState, operation: OperationRecord) -> ClusterState:
    state = _end_operation(state, operation)
    return operations.put(state, replace(state.operations[operation.id], left_on=UNSET))


def _confirm_without_kill(world: World, source: int) -> World:
    """The source reports that the guest has left, although its QEMU could still be resumed."""
    return _confirmed(world, source).with_guest(source, Guest.SENT)


_confirmed = hypervisor.confirmed
_migration_blocker, _end_operation = operations.migration_blocker, operations._end_operation

MIGRATION_DEFECTS = (
    MigrationDefect(
        "guest_resumes_before_its_permit",
        ((daemons, "PROGRAMS", _replace_program(Step.WATCH, _resume_without_permit)),),
    ),
    MigrationDefect(
        "permit_moves_before_the_guest",
        ((daemons, "PROGRAMS", _replace_program(Step.SEND, _treat_error_as_success)),),
    ),
    MigrationDefect(
        "permit_moves_while_the_source_can_resume",
        ((hypervisor, "confirmed", _confirm_without_kill),),
        budget=Budget(all=3, migrations=1, late=1, faults=1),
    ),
    MigrationDefect(
        "source_restarts_while_its_permit_transfer_is_in_flight",
        ((programs, "may_have_offered_permit", lambda operation: False),),
        budget=TEARDOWN_EVENTS,
    ),
    MigrationDefect("step_on_an_old_state", ((Daemons, "readable_states", _any_earlier_state),)),
    MigrationDefect("leftovers_ignored", ((operations, "migration_blocker", _ignore_leftovers),)),
    MigrationDefect(
        "leftovers_never_removed",
        ((operations, "_end_operation", _end_without_leftovers),),
        budget=Budget(all=3, migrations=1, faults=1, requests=1),
    ),
    MigrationDefect(
        "worker_acts_during_a_migration",
        ((States, "is_worker_active", staticmethod(lambda vm: True)),),
        budget=Budget(all=2, migrations=1, requests=1),
    ),
    MigrationDefect(
        "offer_used_twice",
        ((Daemons, "take_offer", lambda self, world, target: world),),
        budget=Budget(all=3, migrations=1, faults=1, kills=1),
    ),
    MigrationDefect(
        "offer_kept_during_a_new_prepare",
        ((Daemons, "forget_offer", _keep_offer),),
        budget=Budget(all=2, migrations=1, late=1, kills=1),
    ),
    MigrationDefect(
        "several_steps_at_once",
        ((Daemons, "may_begin", _always_allow),),
        budget=Budget(all=3, migrations=2, late=1),
    ),
    MigrationDefect(
        "delayed_proposal_of_another_attempt",
        ((rules, "COMMANDS", _accept_stale_proposals(99)),),
        budget=Budget(all=3, migrations=1, faults=1, late=1),
    ),
    MigrationDefect(
        "delayed_proposal_of_the_previous_turn",
        ((rules, "COMMANDS", _accept_stale_proposals(1)),),
        budget=Budget(all=3, migrations=1, kills=1, late=1),
    ),
    MigrationDefect(
        "missing_domain_taken_for_sent",
        ((programs, "state_for_missing_guest", lambda operation: OperationState.COMPLETING),),
    ),
    MigrationDefect(
        "resolve_before_the_guest_arrived",
        ((rules, "COMMANDS", _resolve_without_arrival()),),
        budget=Budget(all=3, migrations=1, requests=1, false_fencings=1),
    ),
    MigrationDefect(
        "leader_ends_a_migration_that_is_sending",
        ((rules, "COMMANDS", _expire_while_sending()),),
        budget=Budget(all=2, migrations=1, expiries=1),
    ),
    MigrationDefect(
        "no_deadline_for_a_lost_host",
        ((events, "expiry_command", lambda *arguments: None),),
        budget=Budget(all=2, migrations=1, powered_off=1, losses=1),
    ),
    MigrationDefect(
        "empty_disk_replaces_a_lost_disk",
        ((Daemons, "refuses_empty_disk", lambda self, task: False),),
        budget=Budget(all=2, recoveries=2),
    ),
    MigrationDefect(
        "migration_onto_an_old_disk",
        ((operations, "old_files_blocker", lambda state, vm, node: ""),),
        budget=Budget(all=3, recoveries=1, powered_off=1, migrations=1),
    ),
    MigrationDefect(
        "replica_promoted_over_old_files",
        ((promote_replica, "has_old_files", lambda state, uuid, node: False),),
        budget=Budget(all=3, recoveries=1, powered_off=1, migrations=1),
    ),
    MigrationDefect(
        "reversed_replica_removed_as_obsolete",
        ((replicas, "is_needed", lambda vm, node: vm.standby_on(node) is not None),),
        budget=Budget(all=1, recoveries=1, migrations=1),
    ),
    MigrationDefect(
        "guest_restarted_without_a_merge",
        ((replicas, "STEPS", {**replicas.STEPS, "restore": lambda world, node: world}),),
        budget=Budget(all=2, recoveries=1, migrations=1, faults=1),
    ),
)
