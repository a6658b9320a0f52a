"""No request is rejected because one host's clock is hours off."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

from blixard.aiokit.pacing import running_clock
from tests.system.sim.nodes.clock import Clock, Loop
from tests.system.sim.nodes.options import MILLISECOND, Options
from tests.system.sim.nodes.run import run

EVENTS = 6_000


@pytest.mark.parametrize("voters", [2, 3, 5])
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
def test_one_wrong_clock_causes_no_rejected_requests(voters: int, seed: int) -> None:
    options = Options(
        voters=voters,
        membership_by_commands=True,
        accurate_client_clocks=True,
        fault_interval=300 * MILLISECOND,
        faults={"wrong_clock": 2.0, "transfer": 2.0, "kill": 0.5, "isolate": 0.5, "heal": 2.0},
    )
    outcome = run(seed, EVENTS, options)
    assert outcome.violation == ""
    assert outcome.committed > 50


def test_time_slices_use_the_simulated_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the real clock, the machine's load would change the order of events."""
    loop = Loop(Clock(), Random(0), rate=1, callbacks_per_turn=1)
    monkeypatch.setattr(asyncio, "get_running_loop", lambda: loop)
    assert running_clock()() == 0
