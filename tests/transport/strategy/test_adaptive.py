"""By what Raft's transport adapts, and how reluctantly."""

from __future__ import annotations

from itertools import pairwise
from random import Random

from hypothesis import given
from hypothesis import strategies as st

from blixard.model.transport import CircuitState, TransportKind
from blixard.transport.strategy.adaptive import (
    SAMPLES_MIN,
    SWITCH_AFTER_SECONDS,
    Choice,
    RoundTrip,
    update_choice,
    with_sample,
)

GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
WORKS = dict.fromkeys(TransportKind, CircuitState.CLOSED)


def trips(*seconds: float) -> RoundTrip:
    one = RoundTrip()
    for each in seconds:
        one = with_sample(one, each)
    return one


def steady(seconds: float, samples: int = 100) -> RoundTrip:
    return trips(*[seconds] * samples)


def test_loss_counts_although_the_most_are_fast() -> None:
    lossy = trips(*([0.001] * 20 + [0.2]) * 5)
    assert lossy.expected > steady(0.003).expected
    assert steady(0.003).expected < 0.0031


def test_the_other_one_has_to_be_better_for_a_while() -> None:
    better = {GRPC: steady(0.010), IROH: steady(0.005)}
    choice = update_choice(Choice(), states=WORKS, round_trips=better, now=0)
    choice = update_choice(choice, states=WORKS, round_trips=better, now=SWITCH_AFTER_SECONDS - 1)
    assert choice.transport is GRPC
    worse = better | {IROH: steady(0.009)}
    interrupted = update_choice(
        choice, states=WORKS, round_trips=worse, now=SWITCH_AFTER_SECONDS - 1
    )
    interrupted = update_choice(
        interrupted, states=WORKS, round_trips=better, now=SWITCH_AFTER_SECONDS
    )
    assert interrupted.transport is GRPC
    choice = update_choice(choice, states=WORKS, round_trips=better, now=SWITCH_AFTER_SECONDS)
    assert choice == Choice(transport=IROH)


def test_a_few_round_trips_tell_nothing() -> None:
    few = {GRPC: steady(0.010), IROH: steady(0.001, SAMPLES_MIN - 1)}
    choice = update_choice(Choice(), states=WORKS, round_trips=few, now=0)
    assert choice.better_since is None


def test_one_that_fails_is_left_at_once_and_not_for_one_that_fails_too() -> None:
    equal = {GRPC: steady(0.01), IROH: steady(0.01)}
    for state in (CircuitState.OPEN, CircuitState.HALF_OPEN):
        one = update_choice(Choice(), states=WORKS | {GRPC: state}, round_trips=equal, now=0)
        assert one.transport is IROH
        both = dict.fromkeys(TransportKind, state)
        assert update_choice(Choice(), states=both, round_trips=equal, now=0).transport is GRPC


@given(st.integers(), st.floats(0.0001, 0.1), st.floats(0, 1))
def test_two_that_are_alike_never_take_turns_quickly(seed: int, base: float, noise: float) -> None:
    random, choice, changes = Random(seed), Choice(), []
    found = {GRPC: RoundTrip(), IROH: RoundTrip()}
    for now in range(600):
        for way in TransportKind:
            found[way] = with_sample(found[way], base * (1 + noise * random.random()))
        after = update_choice(choice, states=WORKS, round_trips=found, now=now)
        if after.transport is not choice.transport:
            changes.append(now)
        choice = after
    assert all(
        later - earlier >= SWITCH_AFTER_SECONDS for earlier, later in pairwise([0, *changes])
    )
