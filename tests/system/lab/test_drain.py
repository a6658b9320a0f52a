"""A sample of what `python -m tests.system.lab.drains` goes through, and how that tells good from
bad.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.system.lab.drains import __main__ as command
from tests.system.lab.drains.nodes import put_right
from tests.system.lab.moves.cluster import Stand, standing

SAMPLE = ("steered", "starting", "whole")


@pytest.fixture(scope="module")
def stand() -> Iterator[Stand]:
    with standing("drains") as made:
        yield made


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)  # the base that hosts are made from takes minutes once
@pytest.mark.parametrize("name", SAMPLE)
def test_what_went_wrong_elsewhere_does_not_here(stand: Stand, name: str) -> None:
    try:
        assert command.SCENARIOS[name].tried(stand)
    finally:
        put_right(stand)


def test_the_table_has_both_sides_and_counts_what_is_wrong() -> None:
    outcome = command.Outcome
    found = {
        "stuck": outcome("it stayed on", ""),
        "full": outcome("", "AssertionError: lost\nmore"),
    }
    lines = command.table(found).splitlines()
    assert " ".join(lines[1].split()) == "stuck a VM failed to leave, and the host was it stayed on"
    assert any("FAIL: AssertionError: lost" in line for line in lines)
    assert lines[-1] == "2 tried, 1 wrong"


def test_a_scenario_has_to_exist(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        command.main(["nothing"])
    assert "there is no nothing" in capsys.readouterr().err
