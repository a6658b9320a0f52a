"""All that `python -m tests.system.lab.checkpoints` goes through."""

from __future__ import annotations

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.lab.checkpoints.__main__ import run
from tests.system.lab.checkpoints.attempt import CELLS

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]


def test_the_next_checkpoint_is_right_whatever_fails() -> None:
    assert run(CELLS) == []
