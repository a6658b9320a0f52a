"""Runs the Raft core against etcd-io/raft's public scenario files in RAFT_TESTDATA.

Log lines are ignored on both sides. All other output must match exactly.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Protocol

import pytest

from tests.support.raft.datadriven import Directive, read, without_log_lines
from tests.support.raft.interaction import Interaction
from tests.support.raft.tables import ConfChangeRunner, QuorumRunner

ROOT = Path(__file__).parents[3]
TESTDATA = (ROOT / os.environ.get("RAFT_TESTDATA", "../shared/raft-testdata")).resolve()

# Features that the core deliberately omits.
_ASYNC = "the core has no asynchronous storage writes: a Ready is stored before the next is taken"
_FORGET = "the core has no forget-leader: a driver that wants an election uses campaign"
EXCLUDED = {
    "async_storage_writes.txt": _ASYNC,
    "async_storage_writes_append_aba_race.txt": _ASYNC,
    "forget_leader.txt": _FORGET,
    "forget_leader_prevote_checkquorum.txt": _FORGET,
    "forget_leader_read_only_lease_based.txt": _FORGET,
}


class _Runner(Protocol):
    def run(self, directive: Directive) -> str: ...


def _files(folder: str) -> list[pytest.ParameterSet]:
    found = sorted((TESTDATA / folder).glob("*.txt"))
    if not found:
        reason = f"no scenarios in {TESTDATA / folder}: set RAFT_TESTDATA to their directory"
        return [pytest.param(None, id="absent", marks=pytest.mark.skip(reason=reason))]
    return [
        pytest.param(
            path,
            id=path.stem,
            marks=[pytest.mark.skip(reason=EXCLUDED[path.name])] if path.name in EXCLUDED else [],
        )
        for path in found
    ]


def _check_scenario(path: Path, runner: _Runner) -> None:
    directives = list(read(path))
    assert directives
    for directive in directives:
        got, expected = runner.run(directive), directive.expected
        assert without_log_lines(got) == without_log_lines(expected), directive.place


@pytest.mark.parametrize("path", _files("quorum"))
def test_quorum(path: Path) -> None:
    _check_scenario(path, QuorumRunner())


@pytest.mark.parametrize("path", _files("confchange"))
def test_confchange(path: Path) -> None:
    _check_scenario(path, ConfChangeRunner())


@pytest.mark.parametrize("path", _files("interaction"))
def test_interaction(path: Path) -> None:
    _check_scenario(path, Interaction())
