"""The rules for volumes that are attached after a snapshot."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.hardware import DiskBus
from blixard.model.replicated import commands as c
from blixard.model.standby import StandbyRecord
from blixard.model.vm import DesiredState, Power, SnapshotState, VmSpec
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.failover import record_after_failover
from blixard.state.replay_levels import SNAPSHOT_DISKS_LEVEL
from blixard.state.vm.snapshots import volume_change_blocker
from tests.scheduler.exclusions.features import attach, take_snapshot
from tests.scheduler.exclusions.scenario import NAME, Scenario


@pytest.fixture
def s(tmp_path: Path) -> Scenario:
    """A VM with the snapshot `before`, which includes the volume `data` but not `more`."""
    scenario = Scenario(tmp_path)
    take_snapshot(scenario)
    attach(scenario)
    return scenario


def test_only_the_later_volume_can_be_detached(s: Scenario) -> None:
    data, more = s.vm.spec.disks
    for disks in ((more,), (replace(data, read_only=True), more)):
        with pytest.raises(BlixardError, match="include volume data"):
            s.update(disks=disks)
    assert volume_change_blocker(
        s.state, s.vm, replace(s.vm.spec, disks=(data,)), SNAPSHOT_DISKS_LEVEL - 1
    )
    s.update(disks=(data,))
    assert s.vm.snapshot_scopes is UNSET


def test_a_pending_snapshot_fixes_the_volumes(s: Scenario) -> None:
    s.commit(c.CreateVmSnapshot(uuid=NAME, expect_revision=s.vm.revision, name="next"))
    data, more = s.vm.spec.disks
    with pytest.raises(BlixardError, match="snapshots next, which include volume more"):
        s.update(disks=(data,))
    with pytest.raises(BlixardError, match="in progress"):
        s.update(disks=(data, more, replace(more, volume="third")))


def test_a_clone_of_the_snapshot_omits_the_later_volume(s: Scenario) -> None:
    desired = DesiredVm(
        spec=VmSpec(name="copy"),
        given=frozenset(),
        state=DesiredState.STOPPED,
        clone_of=NAME,
        from_snapshot="before",
    )
    plan = plan_vm(s.state, desired)
    assert plan.after is not None
    assert [disk.volume for disk in plan.after.spec.disks] == ["data-copy"]
    assert any("volume more is not cloned" in warning for warning in plan.warnings)


def test_a_sata_guest_does_not_resume_without_its_later_volume(s: Scenario) -> None:
    s.update(disk_bus=DiskBus.SATA)
    with_memory = replace(s.vm.kept_snapshots[0], power=Power.RUNNING)
    s.commit(c.ReportVmSnapshot(uuid=NAME, seen=SnapshotState.READY, snapshot=with_memory))
    revert = c.RevertVm(
        uuid=NAME, expect_revision=s.vm.revision, snapshot="before", power=Power.RUNNING
    )
    with pytest.raises(BlixardError, match="cannot be hot-plugged"):
        s.commit(revert)
    s.commit(replace(revert, power=Power.STOPPED))


@pytest.mark.parametrize(("shared", "kept"), [(("data",), ["before"]), ((), [])])
def test_a_failover_keeps_snapshots_that_lack_the_lost_volume(
    s: Scenario, shared: tuple[str, ...], kept: list[str]
) -> None:
    s.move("shared")
    source = StandbyRecord(node="n2", volumes=shared)
    after = record_after_failover(s.state, s.vm, source, Power.STOPPED)
    assert [snapshot.name for snapshot in after.kept_snapshots] == kept
    assert after.snapshot_scopes is UNSET
