"""Commands that meet the unfinished work of another command."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.pool import DiskLocation
from blixard.model.replicated.records import Cloning
from blixard.model.vm import DiskSpec
from blixard.model.volume import VolumeState
from blixard.state.activities.kinds import Action, Activity
from blixard.state.activities.vm_activities import blocker
from blixard.state.backup.restores import inherit_revisions
from blixard.state.outcome import Refused
from blixard.state.replay_levels import ACTIVITIES_LEVEL
from blixard.state.vm.clones import check_source
from tests.state.activities.situations import Situation


@pytest.mark.parametrize(
    ("level", "new_pool", "obsolete"),
    [
        (ACTIVITIES_LEVEL, "", "nas"),
        (ACTIVITIES_LEVEL, "nas", None),
        (ACTIVITIES_LEVEL - 1, "", None),
    ],
)
def test_a_restore_keeps_the_record_of_an_obsolete_copy_that_it_does_not_replace(
    level: int, new_pool: str, obsolete: str | None
) -> None:
    cluster = Situation()
    old = replace(cluster.vm(), root_location=DiskLocation(obsolete="nas"))
    cluster.edit(root_location=DiskLocation(pool=new_pool))
    state = inherit_revisions(replace(cluster.state, level=level), old)
    assert state.vms["web"].location.obsolete == obsolete


@pytest.mark.parametrize("disk", ["root", "volume"])
def test_a_clone_is_planned_again_if_its_source_has_grown(disk: str) -> None:
    cluster = Situation()
    source, volume = cluster.vm(), cluster.state.volumes["data"]
    spec = replace(source.spec, disks=(DiskSpec(volume="copy", size_mib=1),))
    clone = replace(source, spec=spec, clone_of="web", cloning=Cloning(volumes={"copy": "data"}))
    grown = replace(spec, disks=(DiskSpec(volume="data", size_mib=1 + (disk == "volume")),))
    cluster.edit(spec=grown, disk_bytes=source.disk_bytes + (disk == "root"))
    report = replace(volume.report, state=VolumeState.READY, size_mib=1)
    volume = replace(volume, report=report)
    state = replace(cluster.state, volumes=cluster.state.volumes.insert("data", volume))
    check_source(replace(state, level=ACTIVITIES_LEVEL - 1), clone)
    with pytest.raises(Refused, match="resized concurrently"):
        check_source(state, clone)


def test_the_advice_to_cancel_a_live_copy_names_its_conditions() -> None:
    cluster = Situation(Activity.LIVE_COPY)
    assert blocker(cluster.state, cluster.vm(), Action.TRANSFER).endswith("would discard")
    cluster.edit(spec=replace(cluster.vm().spec, deletion_protection=True))
    assert blocker(cluster.state, cluster.vm(), Action.TRANSFER).endswith("protection is off")
    cluster = Situation(Activity.LIVE_COPY, Activity.CLONE_SOURCE)
    assert blocker(cluster.state, cluster.vm(), Action.DELETE).endswith("clones are deleted")
