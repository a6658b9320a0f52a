"""The rules that keep a moving volume's data safe."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import VolumeRecord, VolumeReport, VolumeState
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.vm import volume_moves, volumes

VOLUME = VolumeRecord("data", "u", "n1", 1, report=VolumeReport(VolumeState.READY, 1))


def state_with(volume: VolumeRecord) -> ClusterState:
    state = ClusterState()
    nodes = state.nodes.update({name: NodeRecord(name=name) for name in ("n1", "n2")})
    return replace(state, nodes=nodes, volumes=state.volumes.insert("data", volume))


def command(body: c.Body) -> c.Command:
    return c.Command(level=c.FEATURE_LEVEL, at_ms=0, proposer="n1", body=body)


def test_copy_of_an_earlier_revision_is_not_accepted() -> None:
    state = state_with(volume_moves.with_move(state_with(VOLUME), VOLUME, "n2"))
    end = c.EndVolumeMove("data", "u", state.volumes["data"].revision, moved=True)
    moved = volume_moves.end(state, command(end), end)[0].volumes["data"]
    assert (moved.node, moved.left_on, moved.made) == ("n2", ("n1",), True)

    grow = c.ChangeVolume("data", end.expect_revision, 2)
    with pytest.raises(Refused) as caught:
        volume_moves.end(volumes.change(state, command(grow), grow)[0], command(end), end)
    assert caught.value.outcome.code is Code.CONFLICT


def test_volume_is_not_blank_after_a_recovery() -> None:
    state = state_with(VOLUME)
    blank = replace(VOLUME, blank_in=state.incarnation)
    assert volumes.is_attachable_at_once(state, blank, "n2")
    recovered = replace(state, incarnation=state.incarnation + 1)
    assert not volumes.is_attachable_at_once(recovered, blank, "n2")


def test_move_does_not_overwrite_a_future_old_disk() -> None:
    state, old = state_with(VOLUME), OldDiskRecord("o", "vm", "web", "n2", 0, {"u": "data"})
    state = replace(state, old_disks=state.old_disks.insert("o", old))
    with pytest.raises(Refused):
        volume_moves.with_move(state, VOLUME, "n2")


def test_move_does_not_overwrite_the_files_of_a_migration() -> None:
    kind, way = OperationKind.MIGRATE_VM, MigrationWay.LIVE
    migration = OperationRecord("o", kind, "vm", "web", "n2", "n1", way)
    migration = replace(migration, volumes=("u",), left_on=("n2",))
    state = state_with(VOLUME)
    state = replace(state, operations=state.operations.insert("o", migration))
    assert "cleaned up after a migration" in volume_moves.move_blocker(state, VOLUME, "n2")


def test_failed_volume_does_not_move() -> None:
    failed = replace(VOLUME, report=VolumeReport(VolumeState.FAILED, 1, message="damaged"))
    assert volume_moves.move_blocker(state_with(failed), failed, "n2") == "damaged"


def test_moving_volume_does_not_change_its_pool() -> None:
    moving = volume_moves.with_move(state_with(VOLUME), VOLUME, "n2")
    change = c.ChangeVolume("data", moving.revision, 1, pool="fast")
    with pytest.raises(Refused) as caught:
        volumes.change(state_with(moving), command(change), change)
    assert "is moving to another node" in caught.value.outcome.message
