"""An adopted VM gets back only the snapshots that libvirt can still define."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import SnapshotState
from blixard.scheduler.described_adoption import _with_history
from tests.support.clusters.records import state_with, vm


def test_snapshots_need_the_same_uuid_and_volumes() -> None:
    new = vm("web", "data")
    snapshot = SnapshotRecord(name="before", state=SnapshotState.READY)
    former, state = replace(new, snapshots=(snapshot,)), state_with()
    assert _with_history(state, new, former).kept_snapshots == (snapshot,)
    for other in (replace(new, uuid="other"), vm("web"), vm("web", "renamed")):
        assert not _with_history(state, other, former).kept_snapshots
