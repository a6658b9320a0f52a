"""Tests the linearizability checker on valid and invalid histories."""

from __future__ import annotations

import random
from collections.abc import Hashable, Iterable
from itertools import combinations, permutations

import pytest

from tests.support.consistency.linearizability import UNKNOWN, Model, Operation, State, check
from tests.support.consistency.models import (
    DONE,
    Add,
    Create,
    Delete,
    Get,
    ListAll,
    Read,
    Refusal,
    Register,
    Swap,
    Update,
    VmGroup,
    VmView,
    Write,
)

FOREVER = 10**9


def op(
    begun: int, ended: int, call: Hashable, answer: Hashable = DONE, key: str = "k"
) -> Operation:
    return Operation(key=key, call=call, answer=answer, begun=begun, ended=ended)


def lost(begun: int, call: Hashable) -> Operation:
    return op(begun, begun, call, UNKNOWN)


GOOD: list[tuple[Model, list[Operation]]] = [
    (Register(), []),
    (Register(), [op(1, 2, Read(), None), op(3, 4, Write(1)), op(5, 6, Read(), 1)]),
    # Reads concurrent with a write may see the old value, then the new value.
    (Register(), [op(1, 9, Write(1)), op(2, 3, Read(), None), op(4, 5, Read(), 1)]),
    (Register(), [op(1, 9, Write(1)), op(1, 9, Write(2)), op(10, 11, Read(), 1)]),
    # A lost write takes effect late, or never.
    (Register(), [lost(1, Write(1)), op(2, 3, Read(), None), op(4, 5, Read(), 1)]),
    (Register(), [lost(1, Write(1)), op(2, 3, Write(2)), op(4, 5, Read(), 2)]),
    (Register(), [op(1, 2, Write(1)), op(3, 9, Swap(1, 2), True), op(3, 9, Swap(1, 3), False)]),
    (
        Register(),
        [op(1, 9, Add(1), 2), op(1, 9, Add(1), 1), lost(2, Add(1)), op(10, 11, Read(), 3)],
    ),
    (
        VmGroup(),
        [
            op(1, 2, Create("a", "x")),
            op(3, 4, Update("a", "y")),
            op(5, 6, Get("a"), VmView("a", "y", 2)),
            op(7, 8, Delete("a")),
            op(9, 10, Create("a", "z"), Refusal.EXISTS),
            op(11, 12, ListAll(), frozenset({VmView("a", deleting=True)})),
            op(13, 14, ListAll(), frozenset()),
            op(15, 16, Create("a", "z")),
            op(17, 18, Get("a"), VmView("a", "z")),
        ],
    ),
    (VmGroup(), [lost(1, Create("a", "x")), op(2, 3, Get("a"), Refusal.NOT_FOUND)]),
]

BAD: list[tuple[Model, list[Operation]]] = [
    # Reads of a value never written, of a stale value, and of an older value after a newer.
    (Register(), [op(1, 2, Read(), 1)]),
    (Register(), [op(1, 2, Write(1)), op(3, 4, Write(2)), op(5, 6, Read(), 1)]),
    (Register(), [op(1, 9, Write(1)), op(2, 3, Read(), 1), op(4, 5, Read(), None)]),
    (Register(), [op(1, 2, Write(1)), op(3, 9, Swap(1, 2), True), op(3, 9, Swap(1, 3), True)]),
    # A lost write takes effect only once: it cannot reappear after being overwritten.
    (
        Register(),
        [
            lost(1, Write(1)),
            op(2, 3, Read(), 1),
            op(4, 5, Write(2)),
            op(6, 7, Read(), 1),
        ],
    ),
    # A lost write cannot take effect before it was called.
    (Register(), [op(1, 2, Read(), 1), lost(3, Write(1))]),
    # An acknowledged change is lost, or is applied twice.
    (Register(), [op(1, 2, Add(1), 1), op(3, 4, Read(), None)]),
    (Register(), [op(1, 2, Add(1), 1), op(3, 4, Add(1), 3)]),
    (VmGroup(), [op(1, 2, Create("a", "x")), op(3, 4, Create("a", "y"))]),
    (VmGroup(), [op(1, 2, Create("a", "x")), op(3, 4, Get("a"), Refusal.NOT_FOUND)]),
    (
        VmGroup(),
        [op(1, 2, Create("a", "x")), op(3, 4, Delete("a")), op(5, 6, Get("a"), VmView("a", "x"))],
    ),
    # A list that is not atomic: it has an old version of one VM and a newer version of another.
    (
        VmGroup(),
        [
            op(1, 2, Create("a", "x")),
            op(3, 4, Create("b", "x")),
            op(5, 6, Update("a", "y")),
            op(7, 8, Update("b", "y")),
            op(5, 9, ListAll(), frozenset({VmView("a", "x"), VmView("b", "y", 2)})),
        ],
    ),
]


@pytest.mark.parametrize(("model", "history"), GOOD)
def test_good_histories_pass(model: Model, history: list[Operation]) -> None:
    assert check(history, model) is None


@pytest.mark.parametrize(("model", "history"), BAD)
def test_bad_histories_are_found(model: Model, history: list[Operation]) -> None:
    assert check(history, model) is not None


def test_keys_are_objects_of_their_own() -> None:
    good = [op(1, 2, Write(1), key="a"), op(3, 4, Read(), None, key="b")]
    assert check(good, Register()) is None
    found = check([*good, op(5, 6, Read(), 7, key="b")], Register())
    assert found is not None
    assert (found.operation.key, found.states) == ("b", (None,))
    assert "told 7" in str(found)


def by_trying_everything(history: list[Operation], model: Model) -> bool:
    """Check linearizability by brute force, trying every order and every subset of lost calls."""
    answered = [operation for operation in history if operation.answer is not UNKNOWN]
    lost = [operation for operation in history if operation.answer is UNKNOWN]
    return any(
        _explains(order, model)
        for count in range(len(lost) + 1)
        for some in combinations(lost, count)
        for order in permutations([*answered, *some])
    )


def _explains(order: Iterable[Operation], model: Model) -> bool:
    states: set[State] = {model.initial}
    latest_begin = 0
    for operation in order:
        if operation.answer is not UNKNOWN and operation.ended < latest_begin:
            return False  # this call ended before an earlier call in the order began
        latest_begin = max(latest_begin, operation.begun)
        states = {
            after
            for state in states
            for after in model.step(state, operation.call, operation.answer)
        }
    return bool(states)


@pytest.mark.parametrize("kinds", [(Read, Write, Swap), (Read, Add)])
def test_it_agrees_with_trying_every_order(kinds: tuple[type, ...]) -> None:
    rng, model = random.Random(7), Register()
    verdicts = []
    for _ in range(400):
        history = [_any_operation(rng, kinds) for _ in range(4)]
        expected = by_trying_everything(history, model)
        assert (check(history, model) is None) == expected, history
        verdicts.append(expected)
    assert 40 < sum(verdicts) < 360, "both verdicts have to occur"


def _any_operation(rng: random.Random, kinds: tuple[type, ...]) -> Operation:
    begun = rng.randrange(12)
    possible: dict[type, tuple[list[Hashable], list[Hashable]]] = {
        Read: ([Read()], [None, 1, 2]),
        Write: ([Write(1), Write(2)], [DONE, UNKNOWN]),
        Swap: ([Swap(1, 2)], [True, False, UNKNOWN]),
        Add: ([Add(1), Add(2)], [1, 2, UNKNOWN]),
    }
    calls, answers = possible[rng.choice(kinds)]
    return op(begun, begun + rng.randrange(1, 8), rng.choice(calls), rng.choice(answers))


def run_of(rng: random.Random, clients: int, calls: int, lost_share: float) -> list[Operation]:
    """Generate a valid register history: each call takes effect between its begin and end."""
    free = [0] * clients
    drawn = []
    for number in range(calls):
        client = min(range(clients), key=free.__getitem__)
        begun = free[client] + rng.randrange(1, 5)
        effect = begun + rng.randrange(1, 50)
        ended = effect + rng.randrange(1, 50)
        free[client] = ended
        drawn.append((effect, begun, ended, Write(number) if rng.random() < 0.5 else Read()))
    value: State = None
    history = []
    for _, begun, ended, call in sorted(drawn, key=lambda item: item[0]):
        gone = rng.random() < lost_share
        if isinstance(call, Write):
            if gone and rng.random() < 0.5:
                history.append(op(begun, ended, call, UNKNOWN))
                continue
            value = call.value
            history.append(op(begun, ended, call, UNKNOWN if gone else DONE))
        elif not gone:
            history.append(op(begun, ended, call, value))
    return history


def test_long_histories_with_many_lost_calls_are_judged() -> None:
    """Lost calls stay open forever, so without pruning each would double the work."""
    rng = random.Random(3)
    history = run_of(rng, clients=4, calls=800, lost_share=0.02)
    assert sum(operation.answer is UNKNOWN for operation in history) > 5
    assert check(history, Register()) is None
    last = max(operation.ended for operation in history)
    assert check([*history, op(last + 1, last + 2, Read(), -1)], Register()) is not None
