"""Mistakes in how a VM moves, each one a rule removed; the search through all orders finds them."""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model import command as c
from blixard.model.operation import OperationRecord, OperationState
from blixard.reconcile.migration.plan import Step
from blixard.reconcile.vm import promote_replica
from blixard.state import apply as rules
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.migration import operations
from blixard.state.migration.operations import RuleResult as Ruled
from tests.system.sim.moves import daemons, events, programs
from tests.system.sim.moves.cluster import States
from tests.system.sim.moves.daemons import Daemons
from tests.system.sim.moves.programs import Do, Here, Program, advance
from tests.system.sim.moves.search import Search
from tests.system.sim.moves.world import Broken, Left, World
from tests.system.sim.planted_core import Defect

_EVENTS = Left(all=2, moves=2, faults=1)


@dataclass(frozen=True)
class MoveDefect(Defect):
    """A mistake, and the events with which it comes to light."""

    scenarios: tuple[str, ...] = ()
    left: Left = _EVENTS

    def find(self) -> str:
        """What the search says; '' where it finds nothing."""
        gc.disable()
        try:
            Search(self.left).run(depth=1000)
        except Broken as error:
            return str(error)
        finally:
            gc.enable()
        return ""


def _instead(step: Step, program: Callable[[Here], Program]) -> Mapping[str, Any]:
    return {**programs.PROGRAMS, step: program}


def _let_go_on_at_once(here: Here) -> Program:
    """The target sees the guest whole, and takes that for its permit."""
    assert here.one is not None
    yield Do("start")


def _take_an_error_for_the_end(here: Here) -> Program:
    """The source does not ask its hypervisor where the guest is."""
    one = here.one
    assert one is not None
    yield advance(one, one.state, sends=True)
    if (yield Do("ask")):
        yield Do("send")
        yield advance(replace(one, turn=one.turns + 1), OperationState.COMPLETING)


def _an_old_state(self: Daemons, world: World) -> Iterable[int]:
    read = world.log
    while read:
        yield read
        read = self._states.before(read)


def _many_at_once(self: Daemons, world: World, node: int) -> bool:
    return True


def _as_before(self: Daemons, world: World, node: int) -> World:
    return world


def _any_word(turns: int) -> dict[type, Any]:
    """The table of commands, with words taken that were decided on up to so many turns ago."""

    def take(state: ClusterState, command: c.Command, body: c.AdvanceOperation) -> Ruled:
        one = state.operations.get(body.id)
        said = 0 if body.turn is UNSET else body.turn
        if one is not None and 0 <= one.turns - said <= turns:
            body = replace(body, turn=one.turn)
        return operations.advance(state, command, body)

    return {**COMMANDS, c.AdvanceOperation: COMMANDS[c.AdvanceOperation]._replace(rule=take)}


def _resolve_whatever_has_arrived() -> dict[type, Any]:
    def take(state: ClusterState, command: c.Command, body: c.ResolveOperation) -> Ruled:
        one = replace(state.operations[body.id], arrived=True)
        state = replace(state, operations=state.operations.insert(one.id, one))
        return operations.resolve(state, command, body)

    return {**COMMANDS, c.ResolveOperation: COMMANDS[c.ResolveOperation]._replace(rule=take)}


def _expire_whatever_was_sent() -> dict[type, Any]:
    def take(state: ClusterState, command: c.Command, body: c.ExpireOperation) -> Ruled:
        return operations.fail_migration(state, state.operations[body.id], body.reason), body.id

    return {**COMMANDS, c.ExpireOperation: COMMANDS[c.ExpireOperation]._replace(rule=take)}


def _see_no_leftovers(state: ClusterState, vm: Any, target: str) -> str:
    tidied = {key: replace(one, left_on=UNSET) for key, one in state.operations.items()}
    return _why_not_moved(replace(state, operations=HashTrieMap(tidied)), vm, target)


def _end_without_leftovers(state: ClusterState, one: OperationRecord) -> ClusterState:
    state = _over(state, one)
    return operations.put(state, replace(state.operations[one.id], left_on=UNSET))


_why_not_moved, _over = operations.migration_blocker, operations._end_operation

MOVE_DEFECTS = (
    MoveDefect(
        "guest_goes_on_before_its_permit",
        ((daemons, "PROGRAMS", _instead(Step.WATCH, _let_go_on_at_once)),),
    ),
    MoveDefect(
        "permit_moves_before_the_guest",
        ((daemons, "PROGRAMS", _instead(Step.SEND, _take_an_error_for_the_end)),),
    ),
    MoveDefect("step_on_an_old_state", ((Daemons, "read", _an_old_state),)),
    MoveDefect("leftovers_ignored", ((operations, "why_not_moved", _see_no_leftovers),)),
    MoveDefect(
        "leftovers_never_removed",
        ((operations, "_over", _end_without_leftovers),),
        left=Left(all=3, moves=1, faults=1, orders=1),
    ),
    MoveDefect(
        "worker_keeps_its_hands_on",
        ((States, "hands_on", staticmethod(lambda vm: True)),),
        left=Left(all=2, moves=1, orders=1),
    ),
    MoveDefect(
        "offer_used_twice",
        ((Daemons, "take_offer", lambda self, world, target: world),),
        left=Left(all=3, moves=1, faults=1, kills=1),
    ),
    MoveDefect(
        "offer_stays_while_made_anew",
        ((Daemons, "forget_offer", _as_before),),
        left=Left(all=2, moves=1, late=1, kills=1),
    ),
    MoveDefect(
        "several_steps_at_once",
        ((Daemons, "may_begin", _many_at_once),),
        left=Left(all=3, moves=2, late=1),
    ),
    MoveDefect(
        "late_word_of_another_attempt",
        ((rules, "COMMANDS", _any_word(99)),),
        left=Left(all=3, moves=1, faults=1, late=1),
    ),
    MoveDefect(
        "late_word_of_the_turn_before",
        ((rules, "COMMANDS", _any_word(1)),),
        left=Left(all=3, moves=1, kills=1, late=1),
    ),
    MoveDefect(
        "missing_domain_taken_for_sent",
        ((programs, "missing", lambda one: OperationState.COMPLETING),),
    ),
    MoveDefect(
        "word_for_a_part_of_a_guest",
        ((rules, "COMMANDS", _resolve_whatever_has_arrived()),),
        left=Left(all=3, moves=1, orders=1, lies=1),
    ),
    MoveDefect(
        "leader_ends_a_migration_that_is_sending",
        ((rules, "COMMANDS", _expire_whatever_was_sent()),),
        left=Left(all=2, moves=1, expiries=1),
    ),
    MoveDefect(
        "no_deadline_for_a_lost_host",
        ((events, "expiry", lambda *arguments: None),),
        left=Left(all=2, moves=1, dark=1, losses=1),
    ),
    MoveDefect(
        "empty_disk_for_a_lost_one",
        ((Daemons, "misses_its_disk", lambda self, task: False),),
        left=Left(all=2, recoveries=2),
    ),
    MoveDefect(
        "move_onto_an_old_disk",
        ((operations, "why_in_the_way", lambda state, vm, node: ""),),
        left=Left(all=3, recoveries=1, dark=1, moves=1),
    ),
    MoveDefect(
        "copy_does_not_wait_for_its_place",
        ((promote_replica, "has_to_wait", lambda state, uuid, node: False),),
        left=Left(all=3, recoveries=1, dark=1, moves=1),
    ),
)
