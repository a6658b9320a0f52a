"""Runs a sample of the Raft core simulation, and checks that it finds bugs and is reproducible."""

from __future__ import annotations

import random

import pytest

from blixard.consensus.core import read_index
from blixard.consensus.core.messages import ConfState
from tests.system.sim.__main__ import format_outcome, main
from tests.system.sim.core_invariants import Acknowledged, Violation
from tests.system.sim.core_run import run
from tests.system.sim.planted_core import DEFECTS

SEEDS = 12
EVENTS = 5_000


@pytest.mark.slow
def test_random_seeds_satisfy_the_invariants(pytestconfig: pytest.Config) -> None:
    first = pytestconfig.getoption("--seed") or random.SystemRandom().randrange(2**31)
    outcomes = [run(seed, EVENTS) for seed in range(first, first + SEEDS)]
    failed = [format_outcome(outcome) for outcome in outcomes if outcome.violation]
    assert not failed
    assert sum(outcome.committed for outcome in outcomes) > 100


def test_same_seed_gives_the_same_run() -> None:
    first_run, second_run = run(11, 2_000), run(11, 2_000)
    assert (first_run.violation, second_run.violation) == ("", "")
    assert first_run.fingerprint == second_run.fingerprint
    assert first_run.committed
    assert run(12, 2_000).fingerprint != first_run.fingerprint


def test_failing_seed_is_reproducible(capsys: pytest.CaptureFixture[str]) -> None:
    (defect,) = [defect for defect in DEFECTS if defect.name == "two_votes_a_term"]
    with defect.planted():
        first_run, second_run = run(1, 6_000), run(1, 6_000)
        assert main(["--core", "--seed", "1", "--events", "6000"]) == 1
    assert "voted for" in first_run.violation
    assert (first_run.violation, first_run.fingerprint) == (
        second_run.violation,
        second_run.fingerprint,
    )
    output = capsys.readouterr().out
    assert f"FAIL {first_run.violation}" in output
    assert "python -m tests.system.sim --core --seed 1" in output


def test_reads_that_never_end_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_index, "_grant_read", lambda *_: None)
    assert "no read has ended" in run(3, 500).violation


def test_acknowledged_command_missing_from_a_quorum_is_found() -> None:
    on_disk = {(1, 5): 2, (2, 5): 1, (3, 5): None, (1, 6): 2, (2, 6): 2, (3, 6): None}
    acknowledged = Acknowledged()

    def check(*voters: int, outgoing: tuple[int, ...] = ()) -> None:
        state = ConfState(voters=voters, voters_outgoing=outgoing)
        acknowledged.check_all_present(state, lambda node, index: on_disk[node, index])

    acknowledged.write(6, 2)
    check(1, 2, 3)
    with pytest.raises(Violation, match=r"2/6 was acknowledged, but only \[2\] of"):
        check(1, 2, 3, outgoing=(2, 3))
    acknowledged.write(5, 2)
    with pytest.raises(Violation, match=r"2/5 was acknowledged, but only \[1\] of"):
        check(1, 2, 3)
    on_disk[2, 5] = 0
    check(1, 2, 3)


def test_command_prints_seeds_events_and_speed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--core", "--seed", "5", "--seeds", "2", "--events", "500", "--verbose"]) == 0
    output = capsys.readouterr().out
    assert "seed 5: " in output
    assert "seed 6: " in output
    assert "events/s a core, 0 failed" in output
