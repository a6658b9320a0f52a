"""Off-site runs spare the released backups of a VM that needs a recovery."""

from __future__ import annotations

import pytest

from blixard.state.replication.recovery_points import needs_recovery
from tests.services.problems.test_rules import CASES, after


@pytest.mark.parametrize(("kind", "expected"), [("vm_disk_lost", True), ("vm_crash_loop", False)])
def test_only_a_vm_without_usable_disks_needs_a_recovery(kind: str, expected: bool) -> None:
    state = after(*next(case[3] for case in CASES if case[0] == kind)).state
    assert state.vms
    assert any(needs_recovery(state, uuid) for uuid in state.vms) is expected
    assert not needs_recovery(state, "a deleted VM")
