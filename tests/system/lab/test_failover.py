"""Runs `python -m tests.system.lab.losses`."""

from __future__ import annotations

import pytest

from tests.system.lab.losses.__main__ import main


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(3600)  # building the base image takes minutes, once
def test_vms_survive_the_loss_of_a_hosts_disk() -> None:
    assert main([]) == 0
