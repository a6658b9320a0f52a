"""How Raft adapts its choice of transport, and the hysteresis that prevents flapping."""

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
HEALTHY = dict.fromkeys(TransportKind, CircuitState.CLOSED)


def round_trip_of(*seconds: float) -> RoundTrip:
    result = RoundTrip()
    for each in seconds:
        result = with_sample(result, each)
    return result


def steady(seconds: float, samples: int = 100) -> RoundTrip:
    return round_trip_of(*[seconds] * samples)


def test_loss_raises_the_expected_round_trip_although_most_samples_are_fast() -> None:
    lossy = round_trip_of(*([0.001] * 20 + [0.2]) * 5)
    assert lossy.expected > steady(0.003).expected
    assert steady(0.003).expected < 0.0031


def test_switch_requires_a_sustained_advantage() -> None:
    better = {GRPC: steady(0.010), IROH: steady(0.005)}
    choice = update_choice(Choice(), states=HEALTHY, round_trips=better, now=0)
    choice = update_choice(choice, states=HEALTHY, round_trips=better, now=SWITCH_AFTER_SECONDS - 1)
    assert choice.transport is GRPC
    worse = better | {IROH: steady(0.009)}
    interrupted = update_choice(
        choice, states=HEALTHY, round_trips=worse, now=SWITCH_AFTER_SECONDS - 1
    )
    interrupted = update_choice(
        interrupted, states=HEALTHY, round_trips=better, now=SWITCH_AFTER_SECONDS
    )
    assert interrupted.transport is GRPC
    choice = update_choice(choice, states=HEALTHY, round_trips=better, now=SWITCH_AFTER_SECONDS)
    assert choice == Choice(transport=IROH)


def test_too_few_samples_do_not_start_a_switch() -> None:
    few = {GRPC: steady(0.010), IROH: steady(0.001, SAMPLES_MIN - 1)}
    choice = update_choice(Choice(), states=HEALTHY, round_trips=few, now=0)
    assert choice.better_since is None


def test_failed_transport_is_left_immediately_unless_both_have_failed() -> None:
    equal = {GRPC: steady(0.01), IROH: steady(0.01)}
    for state in (CircuitState.OPEN, CircuitState.HALF_OPEN):
        result = update_choice(Choice(), states=HEALTHY | {GRPC: state}, round_trips=equal, now=0)
        assert result.transport is IROH
        both = dict.fromkeys(TransportKind, state)
        assert update_choice(Choice(), states=both, round_trips=equal, now=0).transport is GRPC


@given(st.integers(), st.floats(0.0001, 0.1), st.floats(0, 1))
def test_similar_transports_do_not_flap(seed: int, base: float, noise: float) -> None:
    random, choice, changes = Random(seed), Choice(), []
    found = {GRPC: RoundTrip(), IROH: RoundTrip()}
    for now in range(600):
        for kind in TransportKind:
            found[kind] = with_sample(found[kind], base * (1 + noise * random.random()))
        after = update_choice(choice, states=HEALTHY, round_trips=found, now=now)
        if after.transport is not choice.transport:
            changes.append(now)
        choice = after
    assert all(
        later - earlier >= SWITCH_AFTER_SECONDS for earlier, later in pairwise([0, *changes])
    )
