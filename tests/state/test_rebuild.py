"""The rules that keep a rebuild from costing data, and a former root disk from coming back."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import MISSING, DiskDamageRecord
from blixard.model.replicated.records import VmReport
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.standby import ReportStandbys
from blixard.model.vm import SnapshotState, VmState
from blixard.model.vm_recovery import OldDiskRecord, RebuildVm, ReturnToOldDisk
from blixard.state.apply import apply
from blixard.state.old_disk_return import return_from_removed_node
from blixard.state.replication.recovery_points import recorded_points
from tests.state.activities.situations import Situation

LOST_VOLUME = {"disk_damage": (DiskDamageRecord(volume="data", problem=MISSING),)}
SNAPSHOT = {"snapshots": (SnapshotRecord(name="kept", state=SnapshotState.READY),)}


class Cluster(Situation):
    def __init__(self) -> None:
        super().__init__()
        self.edit(snapshots=UNSET)
        image = replace(self.state.images[self.vm().image], version="new", sha256="2" * 64)
        self.state = replace(self.state, images=self.state.images.insert(image.key, image))
        self.rebuild = RebuildVm("web", self.vm().revision, image.key, image.sha256)

    def objection(self, body: c.Body) -> str:
        return apply(self.state, self.command(body, "n1")).outcome.message

    def former_root(self) -> OldDiskRecord:
        (disk,) = (disk for disk in self.state.old_disks.values() if disk.node == "n1")
        return disk

    def finish_rebuild(self) -> str:
        self.commit(self.rebuild)
        key = self.former_root().id
        self.commit(c.ReportOldDisk(id=key, paths=(f"/data/vms/old-{key}/root.qcow2",)), "n1")
        self.report("web", VmState.STOPPED)
        return key


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        (LOST_VOLUME, "recover VM web first"),
        (SNAPSHOT, "has the snapshots kept"),
        ({"root_location": DiskLocation(pool="nfs", is_shared=True)}, "shared pool"),
        ({"report": VmReport(VmState.STOPPED, power_generation=2, saved=True)}, "saved memory"),
        ({"unexamined": True}, "yet to look for the disks"),
        ({"revision": 99}, "changed concurrently"),
    ],
)
def test_a_rebuild_that_could_lose_data_is_refused(fields: dict[str, Any], message: str) -> None:
    cluster = Cluster()
    cluster.edit(**fields)
    assert message in cluster.objection(cluster.rebuild)


def test_an_unreachable_node_keeps_the_vms_replicas() -> None:
    cluster = Cluster()
    cluster.lose_host()
    assert "node n1" in cluster.objection(cluster.rebuild)


def test_late_reports_about_the_former_root_disk_are_refused() -> None:
    cluster = Cluster()
    before = cluster.vm()
    cluster.commit(cluster.rebuild)
    assert before.has_copy and not cluster.vm().has_copy
    assert cluster.objection(c.ReportVm(uuid="web", report=before.report))
    stale = ReportStandbys(uuid="web", epoch=1, standbys=before.kept_standbys)
    assert cluster.objection(stale)
    assert not cluster.objection(replace(stale, standbys=(replace(stale.standbys[0], epoch=1),)))


@pytest.mark.parametrize(
    ("fields", "message", "is_usable"),
    [
        (LOST_VOLUME, "volume data is lost", False),
        ({"node": "n2"}, "must be on node n1", False),
        (SNAPSHOT, "would remain in its volumes", True),
    ],
)
def test_a_return_needs_the_volumes(fields: dict[str, Any], message: str, is_usable: bool) -> None:
    cluster = Cluster()
    key = cluster.finish_rebuild()
    cluster.edit(**fields)
    assert message in cluster.objection(ReturnToOldDisk("web", cluster.vm().revision, key, False))
    (point,) = (p for p in recorded_points(cluster.state, cluster.vm(), 0) if p.id == key)
    assert point.is_usable is is_usable


def test_the_removal_of_a_node_does_not_undo_a_rebuild() -> None:
    cluster = Cluster()
    cluster.finish_rebuild()
    cluster.edit(node="n3")
    assert return_from_removed_node(cluster.state, "n3") is cluster.state


def test_a_host_that_fails_during_a_rebuild_keeps_one_whole_old_disk() -> None:
    cluster = Cluster()
    before, earlier = cluster.vm(), cluster.state.old_disks["old"]
    earlier = replace(earlier, paths=(*earlier.paths, "/data/volumes/old/data.qcow2"))
    cluster.state = replace(cluster.state, old_disks=cluster.state.old_disks.insert("old", earlier))
    cluster.commit(cluster.rebuild)
    cluster.lose_host()
    cluster.commit(ReturnToOldDisk("web", cluster.vm().revision, "old", False, host_is_off=True))
    left = cluster.former_root()
    assert (left.volumes, left.is_root_only) == ({"data": "data"}, False)
    assert left.origin and left.origin.image_sha256 == before.image_sha256
    assert cluster.vm().images == before.images
