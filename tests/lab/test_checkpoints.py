"""All that `python -m tests.lab.checkpoints` goes through."""

from __future__ import annotations

import pytest

from tests.lab.checkpoints.__main__ import run
from tests.lab.checkpoints.attempt import CELLS
from tests.support.lab import TIMEOUT_S

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]


def test_the_next_checkpoint_is_right_whatever_fails() -> None:
    assert run(CELLS) == []
