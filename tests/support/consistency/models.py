"""Models for tests.support.consistency.linearizability: a register, and a group of VMs."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import TypeAlias

from tests.support.consistency.linearizability import UNKNOWN, Operation, State

DONE = "done"


@dataclass(frozen=True)
class Read:
    """Returns the value."""


@dataclass(frozen=True)
class Write:
    """Sets the value and returns DONE."""

    value: Hashable


@dataclass(frozen=True)
class Swap:
    """Compare-and-swap: sets the value if it equals `old`, and returns whether it did."""

    old: Hashable
    new: Hashable


@dataclass(frozen=True)
class Add:
    """Adds to the value (None counts as 0) and returns the sum. Exposes duplicate execution."""

    amount: int


class Register:
    """A single value, initially None."""

    initial: State = None

    def step(self, state: State, call: Hashable, answer: Hashable) -> Iterable[State]:
        """See Model."""
        match call:
            case Read():
                result, after = state, state
            case Write(value):
                result, after = DONE, value
            case Swap(old, new):
                result, after = state == old, new if state == old else state
            case Add(amount):
                assert state is None or isinstance(state, int), state
                result = after = (state or 0) + amount
            case _:
                raise AssertionError(f"a register has no {call!r}")
        return [after] if answer in (result, UNKNOWN) else []

    def reads(self, call: Hashable, answer: Hashable) -> bool:
        """See Model."""
        return isinstance(call, Read) or answer is False

    def simplified(self, operations: Sequence[Operation]) -> Sequence[Operation]:
        """See Model."""
        return operations


class Refusal(Enum):
    """The reason why a call changed nothing."""

    EXISTS = "already exists"
    NOT_FOUND = "not found"
    BEING_DELETED = "being deleted"


@dataclass(frozen=True, order=True)
class VmView:
    """A VM as a read returns it, with the mark of its last change and its revision."""

    name: str
    mark: str = ""
    revision: int = 1
    deleting: bool = False


@dataclass(frozen=True)
class Create:
    """Returns DONE or EXISTS."""

    name: str
    mark: str


@dataclass(frozen=True)
class Update:
    """Returns DONE, NOT_FOUND or BEING_DELETED."""

    name: str
    mark: str


@dataclass(frozen=True)
class Delete:
    """Returns DONE, even if the VM is already being deleted, or NOT_FOUND."""

    name: str


@dataclass(frozen=True)
class Get:
    """Returns a Seen, or NOT_FOUND."""

    name: str


@dataclass(frozen=True)
class ListAll:
    """Returns an atomic snapshot of all VMs, as a frozenset of Seen."""


VmCall: TypeAlias = Create | Update | Delete | Get | ListAll
_Table: TypeAlias = frozenset[VmView]


class VmGroup:
    """The VMs that one label selects.

    A VM that is being deleted disappears at an arbitrary later time, when its host has removed it.
    """

    initial: State = frozenset()

    def step(self, state: State, call: Hashable, answer: Hashable) -> Iterable[State]:
        """See Model."""
        assert isinstance(state, frozenset)
        if isinstance(call, ListAll):
            return _states_after_list(state, answer)
        assert isinstance(call, Create | Update | Delete | Get), call
        held = next((vm for vm in state if vm.name == call.name), None)
        others = state - {held}
        # A VM that is being deleted may already be gone.
        may_be = [held, None] if held is not None and held.deleting else [held]
        return [
            others if after is None else others | {after}
            for now in may_be
            for result, after in [_apply_to_vm(now, call)]
            if answer in (result, UNKNOWN)
        ]

    def reads(self, call: Hashable, answer: Hashable) -> bool:
        """See Model."""
        return isinstance(call, Get | ListAll) or isinstance(answer, Refusal)

    def simplified(self, operations: Sequence[Operation]) -> Sequence[Operation]:
        """See Model. Marks that no read returned are made equal."""
        answers = [operation.answer for operation in operations]
        seen = {answer.mark for answer in answers if isinstance(answer, VmView)}
        seen |= {vm.mark for answer in answers if isinstance(answer, frozenset) for vm in answer}
        return [
            replace(operation, call=replace(operation.call, mark="unseen"))
            if isinstance(operation.call, Create | Update) and operation.call.mark not in seen
            else operation
            for operation in operations
        ]


def _states_after_list(state: _Table, answer: Hashable) -> Iterable[State]:
    if answer is UNKNOWN:
        return [state]
    assert isinstance(answer, frozenset)
    gone = state - answer
    return [answer] if answer <= state and all(vm.deleting for vm in gone) else []


def _apply_to_vm(vm: VmView | None, call: VmCall) -> tuple[Hashable, VmView | None]:
    """Return the response to a call on one VM, and the VM's state afterwards."""
    match call:
        case Create(name, mark):
            return (DONE, VmView(name, mark)) if vm is None else (Refusal.EXISTS, vm)
        case _ if vm is None:
            return Refusal.NOT_FOUND, None
        case Update(name, mark) if not vm.deleting:
            return DONE, VmView(name, mark, vm.revision + 1)
        case Update():
            return Refusal.BEING_DELETED, vm
        case Delete(name):
            return DONE, VmView(name, deleting=True)
    return vm, vm
