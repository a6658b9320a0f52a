"""Empty storage is accepted only in place of a pool that is really gone."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.pool import PoolReport
from blixard.model.replicated.pools import AcceptEmptyPool
from blixard.state.cluster import ClusterState
from tests.support.clusters.records import NODES, nas, refusal, state_with

ACCEPT = AcceptEmptyPool(name="nas", id=nas().id)


def found_empty_by(*nodes: str) -> ClusterState:
    empty = PoolReport(token="t", problem="the token file is missing", is_empty=True)
    return state_with(replace(nas(), reports=nas().reports | dict.fromkeys(nodes, empty)))


def test_shared_pool_is_not_accepted_while_a_node_can_use_it() -> None:
    assert refusal(found_empty_by(*NODES), ACCEPT) is None
    assert refusal(found_empty_by("n1", "n2"), ACCEPT) is Code.FAILED_PRECONDITION


def test_acceptance_does_not_apply_to_a_later_pool_of_the_same_name() -> None:
    assert refusal(found_empty_by(*NODES), replace(ACCEPT, id="1" * 16)) is Code.CONFLICT
