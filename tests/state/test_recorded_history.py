"""Recorded histories must replay to their digests on every Python and Blixard version.

The rules of a feature level never change: a log written by an old version must lead a new version
to the same state. A failure here means that a rule changed. The remedy is a new level, not a new
digest. tests/state/record_history.py records one history for each level.
"""

from __future__ import annotations

import base64
import typing
from pathlib import Path

import pytest

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.state import codec
from blixard.state.machine import StateMachine

RECORDED = sorted(
    Path(__file__).parent.glob("recorded-history-*.txt"),
    key=lambda path: int(path.stem.rpartition("-")[2]),
)


def code_of(outcome: Outcome) -> str:
    """Return the label of an outcome in a recorded history."""
    return "ok" if outcome.code is None else outcome.code.value


@pytest.mark.parametrize("path", RECORDED, ids=lambda path: path.stem)
def test_recorded_history_replays_to_its_digest(path: Path) -> None:
    """Each line is ``OUTCOME BASE64-COMMAND``; the last line is the digest of the state."""
    *entries, last = path.read_text().splitlines()
    machine = StateMachine()
    outcomes = set()
    for index, line in enumerate(entries, 1):
        expected, payload = line.split()
        code = code_of(machine.apply(index, base64.b64decode(payload)))
        assert code == expected, f"line {index}"
        outcomes.add(code)
    assert codec.digest(machine.state) == last
    # A history must cover refusals too.
    assert {"ok", Code.CONFLICT.value, Code.PERMISSION_DENIED.value} <= outcomes


def test_each_level_has_a_history_and_the_latest_covers_every_command() -> None:
    assert len(RECORDED) == c.FEATURE_LEVEL
    *entries, _ = RECORDED[-1].read_text().splitlines()
    kinds = {type(c.decode(base64.b64decode(line.split()[1])).body) for line in entries}
    # Only nodes upgraded from 0.1.0 have secrets to seal.
    assert kinds == set(typing.get_args(c.Body)) - {c.SealVm}
