"""Checks whether a concurrent history is linearizable.

    violation = check(operations, Register())
    assert violation is None, violation

The search is Wing and Gong's, in Lowe's just-in-time form. It processes calls and responses in time
order, and keeps every possible state of the object together with the calls that took effect before
their response. Such a combination is a configuration (`_Configuration`). Each key is a separate
object.

A call without a response (a lost call) may take effect at any later time, or never, so it stays
open forever. Three rules keep the search small:

- Of two configurations with the same state, keep the one that has used a subset of the other's lost
  calls, because it allows every continuation that the other allows.
- Equal lost calls take effect in the order in which they were made.
- A read whose response matches takes effect immediately, because it changes nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol, TypeAlias

State: TypeAlias = Hashable
_Numbers: TypeAlias = frozenset[int]


class Unknown:
    """The response of a lost call."""

    def __repr__(self) -> str:
        return "unknown"


UNKNOWN = Unknown()


@dataclass(frozen=True, kw_only=True)
class Operation:
    """One call on the object `key`, from `begun` to `ended` on a common clock.

    `answer` is UNKNOWN for a lost call, and `ended` is then meaningless.
    """

    key: str
    call: Hashable
    answer: Hashable
    begun: int
    ended: int
    client: str = ""


class Model(Protocol):
    """The sequential specification of an object."""

    @property
    def initial(self) -> State:
        """The initial state."""
        ...

    def step(self, state: State, call: Hashable, answer: Hashable) -> Iterable[State]:
        """Return the possible states after a call with this response; none if it is impossible.

        With the response UNKNOWN, return the states after any response.
        """
        ...

    def reads(self, call: Hashable, answer: Hashable) -> bool:
        """Return whether the call, given this response, changed nothing."""
        ...

    def simplified(self, operations: Sequence[Operation]) -> Sequence[Operation]:
        """Return an equivalent history in which more calls compare equal."""
        ...


@dataclass(frozen=True)
class Violation:
    """No order explains the response of `operation`. `states` were possible before it."""

    operation: Operation
    states: tuple[State, ...]

    def __str__(self) -> str:
        op = self.operation
        return (
            f"{op.client} asked {op.key} for {op.call} and was told {op.answer}; "
            f"possible were the states {', '.join(map(str, self.states))}"
        )


def check(operations: Iterable[Operation], model: Model) -> Violation | None:
    """Return the earliest violation, or None if the history is linearizable."""
    by_key: dict[str, list[Operation]] = defaultdict(list)
    for operation in operations:
        by_key[operation.key].append(operation)
    found = [
        violation
        for history in by_key.values()
        if (violation := _Search(history, model).violation())
    ]
    return min(found, key=lambda violation: violation.operation.ended, default=None)


class _Configuration(NamedTuple):
    """A configuration: a state, and the open calls that have already taken effect.

    `answered` are calls whose response is still to come, and `lost` are calls that never get one.
    """

    state: State
    answered: _Numbers
    lost: _Numbers


class _ConfigurationSet:
    """A set of configurations in which none makes another redundant."""

    def __init__(self) -> None:
        self._lost: dict[tuple[State, _Numbers], list[_Numbers]] = {}

    def add(self, configuration: _Configuration) -> bool:
        """Add a configuration. Return False if an equivalent one has used no other lost calls."""
        kept = self._lost.setdefault((configuration.state, configuration.answered), [])
        if any(lost <= configuration.lost for lost in kept):
            return False
        kept[:] = [lost for lost in kept if not configuration.lost <= lost]
        kept.append(configuration.lost)
        return True

    def __iter__(self) -> Iterator[_Configuration]:
        for (state, answered), kept in self._lost.items():
            for lost in kept:
                yield _Configuration(state, answered, lost)


class _Search:
    """The search through the history of one object."""

    def __init__(self, operations: Sequence[Operation], model: Model) -> None:
        self._operations = model.simplified(operations)
        self._model = model
        self._reads: set[int] = set()
        self._changes: set[int] = set()
        self._lost: dict[Hashable, list[int]] = defaultdict(list)
        """The open calls: reads and writes that await a response, and equal lost calls by age."""

    def violation(self) -> Violation | None:
        """Return the first impossible response, or None."""
        ways = [_Configuration(self._model.initial, frozenset(), frozenset())]
        for number, ends in _events(self._operations):
            if not ends:
                self._open(number)
                continue
            after = self._after_response(ways, number)
            if not after:
                states = dict.fromkeys(way.state for way in ways)
                return Violation(self._operations[number], tuple(states))
            ways = after
            self._reads.discard(number)
            self._changes.discard(number)
        return None

    def _open(self, number: int) -> None:
        operation = self._operations[number]
        if self._model.reads(operation.call, operation.answer):
            self._reads.add(number)
        elif operation.answer is UNKNOWN:
            self._lost[operation.call].append(number)
        else:
            self._changes.add(number)

    def _after_response(
        self, configurations: Iterable[_Configuration], number: int
    ) -> list[_Configuration]:
        """Return the configurations in which call `number`, now answered, has taken effect.

        Other open calls may take effect before or after it. Later responses decide which.
        """
        seen, after = _ConfigurationSet(), _ConfigurationSet()
        # Sort by the number of lost calls, so that redundant configurations come later.
        level = sorted(configurations, key=lambda way: len(way.lost))
        while level:
            following: list[_Configuration] = []
            for way in map(self._with_reads, level):
                if number in way.answered:
                    after.add(way._replace(answered=way.answered - {number}))
                elif seen.add(way):
                    following += self._successors(way)
            level = following
        return self._drop_redundant(after)

    def _drop_redundant(self, configurations: Iterable[_Configuration]) -> list[_Configuration]:
        """Drop configurations that applied lost calls which could equally take effect later."""
        kept: list[_Configuration] = []
        for way in sorted(configurations, key=lambda way: len(way.lost)):
            if not any(self._leads_to(earlier, way) for earlier in kept):
                kept.append(way)
        return kept

    def _leads_to(self, earlier: _Configuration, configuration: _Configuration) -> bool:
        """Return whether `configuration` follows from `earlier` by only lost calls, in call
        order.
        """
        if earlier.answered != configuration.answered or not earlier.lost < configuration.lost:
            return False
        states = {earlier.state}
        for number in sorted(configuration.lost - earlier.lost):
            states = {after for state in states for after in self._step(state, number)}
        return configuration.state in states

    def _with_reads(self, configuration: _Configuration) -> _Configuration:
        """Return the configuration with all matching open reads applied."""
        fitting = [
            number
            for number in self._reads - configuration.answered
            if [*self._step(configuration.state, number)] == [configuration.state]
        ]
        return (
            configuration._replace(answered=configuration.answered.union(fitting))
            if fitting
            else configuration
        )

    def _successors(self, configuration: _Configuration) -> Iterator[_Configuration]:
        """Yield the configurations that apply one more call."""
        state, answered, lost = configuration
        for number in (self._changes | self._reads) - answered:
            for then in self._step(state, number):
                yield _Configuration(then, answered | {number}, lost)
        for equal in self._lost.values():
            oldest = next((number for number in equal if number not in lost), None)
            if oldest is not None:
                for then in self._step(state, oldest):
                    if then != state:
                        yield _Configuration(then, answered, lost | {oldest})

    def _step(self, state: State, number: int) -> Iterable[State]:
        operation = self._operations[number]
        return self._model.step(state, operation.call, operation.answer)


def _events(operations: Sequence[Operation]) -> list[tuple[int, bool]]:
    """Return (number, is end) pairs in time order. Simultaneous calls count as concurrent."""
    begins = [(operation.begun, False, number) for number, operation in enumerate(operations)]
    ends = [
        (operation.ended, True, number)
        for number, operation in enumerate(operations)
        if operation.answer is not UNKNOWN
    ]
    return [(number, ending) for _, ending, number in sorted(begins + ends)]
