"""A sample of the simulation, and that it finds something, and replays."""

from __future__ import annotations

import random

import pytest

from blixard.consensus.core import read_index
from blixard.consensus.core.messages import ConfState
from tests.system.sim.__main__ import main, text
from tests.system.sim.core_invariants import Acknowledged, Violation
from tests.system.sim.core_run import run
from tests.system.sim.planted_core import DEFECTS

SEEDS = 12
EVENTS = 5_000


@pytest.mark.slow
def test_a_sample_holds(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.getoption("--seed") or random.SystemRandom().randrange(2**31)
    outcomes = [run(seed, EVENTS) for seed in range(first, first + SEEDS)]
    failed = [text(outcome) for outcome in outcomes if outcome.violation]
    assert not failed
    assert sum(outcome.committed for outcome in outcomes) > 100


def test_a_seed_replays_to_the_same_end() -> None:
    one, other = run(11, 2_000), run(11, 2_000)
    assert (one.violation, other.violation) == ("", "")
    assert one.fingerprint == other.fingerprint
    assert one.committed
    assert run(12, 2_000).fingerprint != one.fingerprint


def test_a_failing_seed_fails_again(capsys: pytest.CaptureFixture[str]) -> None:
    (defect,) = [defect for defect in DEFECTS if defect.name == "two_votes_a_term"]
    with defect.planted():
        one, other = run(1, 6_000), run(1, 6_000)
        assert main(["--core", "--seed", "1", "--events", "6000"]) == 1
    assert "voted for" in one.violation
    assert (one.violation, one.fingerprint) == (other.violation, other.fingerprint)
    output = capsys.readouterr().out
    assert f"FAIL {one.violation}" in output
    assert "python -m tests.system.sim --core --seed 1" in output


def test_reads_that_never_end_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_index, "_grant_read", lambda *_: None)
    assert "no read has ended" in run(3, 500).violation


def test_an_acknowledged_command_that_a_quorum_lacks_is_found() -> None:
    on_disk = {(1, 5): 2, (2, 5): 1, (3, 5): None, (1, 6): 2, (2, 6): 2, (3, 6): None}
    acknowledged = Acknowledged()

    def check(*voters: int, outgoing: tuple[int, ...] = ()) -> None:
        state = ConfState(voters=voters, voters_outgoing=outgoing)
        acknowledged.all_present(state, lambda node, index: on_disk[node, index])

    acknowledged.write(6, 2)
    check(1, 2, 3)
    with pytest.raises(Violation, match=r"2/6 was acknowledged, but only \[2\] of"):
        check(1, 2, 3, outgoing=(2, 3))
    acknowledged.write(5, 2)
    with pytest.raises(Violation, match=r"2/5 was acknowledged, but only \[1\] of"):
        check(1, 2, 3)
    on_disk[2, 5] = 0
    check(1, 2, 3)


def test_the_command_says_seed_events_and_speed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--core", "--seed", "5", "--seeds", "2", "--events", "500", "--verbose"]) == 0
    output = capsys.readouterr().out
    assert "seed 5: " in output
    assert "seed 6: " in output
    assert "events/s a core, 0 failed" in output
