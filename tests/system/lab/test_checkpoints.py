"""Runs all cases of `python -m tests.system.lab.checkpoints`."""

from __future__ import annotations

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.checkpoints.__main__ import run
from tests.system.lab.checkpoints.attempt import CELLS

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]


def test_next_backup_and_replica_are_correct_after_each_fault() -> None:
    assert run(CELLS) == []
