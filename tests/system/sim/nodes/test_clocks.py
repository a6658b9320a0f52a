"""One host's clock is hours off, and nobody's request is refused for that."""

from __future__ import annotations

import pytest

from tests.system.sim.nodes.options import MILLISECOND, Options
from tests.system.sim.nodes.run import run

EVENTS = 6_000


@pytest.mark.parametrize("voters", [2, 3, 5])
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.slow
def test_one_wrong_clock_has_no_request_refused(voters: int, seed: int) -> None:
    options = Options(
        voters=voters,
        by_table=True,
        callers_times=True,
        fault_interval=300 * MILLISECOND,
        faults={"wrong_clock": 2.0, "transfer": 2.0, "kill": 0.5, "isolate": 0.5, "heal": 2.0},
    )
    outcome = run(seed, EVENTS, options)
    assert outcome.violation == ""
    assert outcome.committed > 50
