"""The options of a volume that a request or a restore cannot have."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode
from blixard.model.replicated.disk_damage import DiskDamageRecord, ReportDiskDamage
from blixard.model.vm import DiskSpec, VmSpec
from blixard.scheduler.backup.excluded_volumes import with_usable_options
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from tests.scheduler.exclusions.scenario import NAME, Scenario

DATA = DiskSpec(volume="data", size_mib=4)
EXCLUDED = replace(DATA, replicate=False)


@pytest.fixture
def s(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Scenario:
    monkeypatch.setattr("blixard.scheduler.vm.ha_checks.check_cluster", lambda state, node: None)
    return Scenario(tmp_path)


def damage_volume(s: Scenario) -> None:
    damage = DiskDamageRecord(volume="data", problem="is corrupt")
    s.commit(ReportDiskDamage(uuid=NAME, epoch=0, disks=(damage,)))


def test_damaged_volume_stays_in_its_replica(s: Scenario) -> None:
    s.replicate()
    damage_volume(s)
    with pytest.raises(BlixardError, match="leaving it out would delete its intact replica"):
        s.update(disks=(EXCLUDED,))


def test_damaged_volume_without_a_replica_can_be_detached(s: Scenario) -> None:
    s.update(disks=(EXCLUDED,))
    s.replicate()
    damage_volume(s)
    s.update(disks=())
    assert s.vm.spec.disks == ()


def test_replicated_vm_gets_no_volume_in_a_shared_pool(s: Scenario) -> None:
    s.replicate()
    with pytest.raises(BlixardError, match="cannot have volume data on the shared pool"):
        s.update(disks=(replace(EXCLUDED, pool="shared"),))


@pytest.mark.parametrize("volume", ["data", "new"])
def test_shared_vm_with_high_availability_gets_no_local_volume(s: Scenario, volume: str) -> None:
    s.move("shared")
    s.update(ha=HaMode.RESTART)
    with pytest.raises(BlixardError, match="needs all disks on shared pools"):
        s.update(disks=(replace(DATA, volume=volume, pool="local"),))


def test_restore_drops_the_options_that_cannot_hold(s: Scenario) -> None:
    spec = VmSpec(disks=(replace(EXCLUDED, limit_iops=100),))
    assert with_usable_options(s.state, spec) == (spec, ())
    restored, (warning,) = with_usable_options(s.state, replace(spec, disk_limit_iops=100))
    assert (restored.disks, "exceed the limits" in warning) == ((EXCLUDED,), True)
    upgrading = replace(s.state, level=RELEASE_0_20_LEVEL - 1)
    restored, (warning,) = with_usable_options(upgrading, spec)
    assert (restored.disks, "upgrade is not finished" in warning) == ((DATA,), True)
