"""Empty storage is accepted only in place of a pool that is really gone."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.pool import DiskLocation, PoolReport
from blixard.model.replicated.pools import AcceptEmptyPool
from blixard.model.volume import VolumeReport
from blixard.state.cluster import ClusterState
from tests.support.clusters.records import NODES, accepted, nas, refusal, state_with, volume

ACCEPT = AcceptEmptyPool(name="nas", id=nas().id)


def found_empty_by(*nodes: str, records: tuple[object, ...] = ()) -> ClusterState:
    empty = PoolReport(token="t", problem="the token file is missing", is_empty=True)
    return state_with(replace(nas(), reports=nas().reports | dict.fromkeys(nodes, empty)), *records)


def test_shared_pool_is_not_accepted_while_a_node_can_use_it() -> None:
    assert refusal(found_empty_by(*NODES), ACCEPT) is None
    assert refusal(found_empty_by("n1", "n2"), ACCEPT) is Code.FAILED_PRECONDITION


def test_volume_without_a_file_is_not_lost() -> None:
    made = volume("made", pool="nas", file_location=DiskLocation("nas", is_shared=True))
    new = replace(made, name="new", uuid="new", report=VolumeReport())
    state = accepted(found_empty_by(*NODES, records=(made, new)), ACCEPT)
    assert state.volumes["made"].report.lost
    assert state.volumes["new"] == new


def test_acceptance_does_not_apply_to_a_later_pool_of_the_same_name() -> None:
    assert refusal(found_empty_by(*NODES), replace(ACCEPT, id="1" * 16)) is Code.CONFLICT
