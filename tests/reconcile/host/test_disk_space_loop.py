"""When and how a node reports its disk space."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.placement import RoomRecord
from blixard.model.replicated import commands as c
from blixard.model.vm import WaitCondition
from blixard.reconcile.host import disk_space_loop
from blixard.reconcile.host.disk_space_loop import (
    measure_disk_space,
    pending_space_report,
)
from blixard.reconcile.images.eviction import evictable_bytes
from blixard.state.cluster import ClusterState
from tests.images.conftest import small_disk
from tests.support.clusters.in_process_node import InProcessNode

__all__ = ["small_disk"]

NOW = RoomRecord(node="n1", disk_mib=100_000, free_mib=50_000)


def state_with(*rooms: RoomRecord) -> ClusterState:
    state = ClusterState(level=c.FEATURE_LEVEL)
    return replace(state, rooms=state.rooms.update({room.node: room for room in rooms}))


@pytest.mark.parametrize(
    ("previous", "is_reported"),
    [
        (replace(NOW, node="n2"), True),
        (NOW, False),
        (replace(NOW, free_mib=50_999), False),
        (replace(NOW, free_mib=51_000), True),
        (replace(NOW, free_mib=49_000), True),
        (replace(NOW, disk_mib=100_001), True),
    ],
)
def test_significant_change_is_reported(previous: RoomRecord, is_reported: bool) -> None:
    assert pending_space_report(state_with(previous), NOW) == (
        c.ReportRoom(room=NOW) if is_reported else None
    )


def test_separate_replica_disk_is_measured_and_reported(small_disk: Path) -> None:
    data = small_disk.parent
    assert disk_space_loop.measure_replica_disk(data) is UNSET
    (data / "standby").symlink_to(small_disk)
    assert disk_space_loop.measure_replica_disk(data) == (4, 4)
    empty, full = (replace(NOW, replica_disk=(4, free)) for free in (4, 0))
    assert pending_space_report(state_with(empty), empty) is None
    assert pending_space_report(state_with(empty), full) == c.ReportRoom(room=full)


def test_evictable_images_count_as_free_space(tmp_path: Path) -> None:
    bare, with_evictable = (
        measure_disk_space("n1", tmp_path, tmp_path, evictable << 20)
        for evictable in (0, 5_000_000)
    )
    assert 0 <= bare.free_mib < bare.disk_mib
    assert with_evictable.free_mib == with_evictable.disk_mib == bare.disk_mib, (
        "free space never exceeds the disk size"
    )


async def test_node_reports_at_startup_and_when_its_usage_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rooms = iter([7000, 7001, 6000])

    def measure(node: str, files: Path, images: Path, evictable: int) -> RoomRecord:
        return RoomRecord(node=node, disk_mib=10_000, free_mib=next(rooms, 6000))

    monkeypatch.setattr(disk_space_loop, "measure_disk_space", measure)
    monkeypatch.setattr(disk_space_loop, "MIN_INTERVAL_SECONDS", 0.0)
    node = InProcessNode(tmp_path)
    await node.start()
    await node.until(lambda: "n1" in node.state.rooms)
    assert node.state.rooms["n1"].free_mib == 7000
    await node.upload(b"x" * 512)
    for name in ("a", "b"):
        await node.apply(name, image="tiny")
        await node.wait(name, WaitCondition.DEFINED)
    await node.until(lambda: node.state.rooms["n1"].free_mib == 6000)
    (image,) = node.state.images.values()
    stored = {image.sha256: 512, "00" * 32: 512}
    assert evictable_bytes(node.state, "n1", stored) == 0, (
        "neither the only replica nor an unrecorded file is evictable"
    )
    replicated = replace(image, holders=("n1", "n2"))
    state = replace(node.state, images=node.state.images.insert(image.key, replicated))
    state = replace(state, nodes=state.nodes.insert("n2", replace(state.nodes["n1"], name="n2")))
    assert evictable_bytes(state, "n1", stored) == 0, "local VMs need the image"
    assert evictable_bytes(state, "n2", stored) == 512
    await node.stop()
