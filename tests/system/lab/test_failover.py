"""`python -m tests.system.lab.losses`."""

from __future__ import annotations

import pytest

from tests.system.lab.losses.__main__ import main


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)  # the base that hosts are made from takes minutes once
def test_a_lost_disk_is_no_lost_vm() -> None:
    assert main([]) == 0
