"""Which copies of a moving volume a node accepts and deletes."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.vm_recovery import OldDiskRecord
from blixard.model.volume import VolumeMove
from blixard.reconcile.volumes.moves import VolumeMoves
from blixard.state.cluster import ClusterState
from tests.state.vm.test_volume_moves import VOLUME, state_with

LEFT_ON_N2 = replace(VOLUME, left_on=("n2",))
MOVING = replace(LEFT_ON_N2, move=VolumeMove("n1", "n2"))


def moves_of_n2(state: ClusterState) -> VolumeMoves:
    ports = Mock(node="n2", state=lambda: state, read_index=AsyncMock())
    return VolumeMoves(ports, Mock(), mib_per_second=0, on_failure=Mock())


def test_target_of_a_move_keeps_its_copy() -> None:
    assert moves_of_n2(state_with(LEFT_ON_N2))._is_obsolete(LEFT_ON_N2)
    assert not moves_of_n2(state_with(MOVING))._is_obsolete(MOVING)


def test_future_old_disk_is_not_deleted_as_an_obsolete_copy() -> None:
    state, old = state_with(LEFT_ON_N2), OldDiskRecord("o", "vm", "web", "n2", 0, {"u": "data"})
    state = replace(state, old_disks=state.old_disks.insert("o", old))
    assert not moves_of_n2(state)._is_obsolete(LEFT_ON_N2)


async def test_only_the_source_of_a_move_may_send_the_file() -> None:
    with pytest.raises(BlixardError, match="is not moving to node n2"):
        await moves_of_n2(state_with(MOVING))._admit("n3", "volume/data/u/1", MOVING.revision)


async def test_node_that_has_the_volume_again_keeps_the_file(tmp_path: Path) -> None:
    """The volume's VM can migrate or fail over to a node before that node has cleaned up."""
    volume = replace(LEFT_ON_N2, node="n2")
    ports = AsyncMock(node="n2", state=lambda: state_with(volume))
    ports.pools.available_layouts.return_value = ()
    ports.pools.paths.data.volume = tmp_path.joinpath
    await VolumeMoves(ports, Mock(), mib_per_second=0, on_failure=Mock())._delete_copy(volume)
    ports.propose.assert_awaited_once()
    ports.volumes.discard.assert_not_called()
