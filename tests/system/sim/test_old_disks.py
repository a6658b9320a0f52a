"""Model checks the return to an old disk, and plants bugs that the check must find."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.vm import Power
from blixard.state import old_disk_return
from blixard.state.replication import old_disks
from tests.system.sim.ha.old_disks import OldDiskSearch
from tests.system.sim.model_check import InvariantError

_record_old_disk = old_disks.record_old_disk


def _ignoring_unfinished_returns(state: Any, vm: Any, *arguments: Any) -> Any:
    return _record_old_disk(state, replace(vm, recovery=UNSET), *arguments)


@pytest.mark.parametrize(
    "events",
    [3, pytest.param(4, marks=[pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1800)])],
)
def test_no_vm_runs_twice_and_no_disk_is_lost(events: int) -> None:
    found = OldDiskSearch(events).run()
    print(found)
    assert found.exhaustive


@pytest.mark.parametrize(
    ("module", "name", "bug", "violation"),
    [
        (old_disk_return, "check_fenced", lambda *_: None, "runs twice"),
        (old_disk_return, "cannot_start", lambda vm: vm.power is Power.STOPPED, "runs twice"),
        (old_disks, "record_old_disk", _ignoring_unfinished_returns, "is incomplete"),
        (old_disks, "after_return", lambda state, vm: state, "is incomplete"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, module: object, name: str, bug: object, violation: str
) -> None:
    monkeypatch.setattr(module, name, bug)
    with pytest.raises(InvariantError, match=violation):
        OldDiskSearch(events=3).run()
