"""Marking a node as unreachable, and as reachable again."""

from __future__ import annotations

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord
from blixard.reconcile.cluster.liveness_loop import UNREACHABLE_SECONDS, liveness_changes
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason, unreachable_since

WINDOW_MS = 3_600_000


def apply_command(state: ClusterState, node: str, body: c.Body, at_ms: int = 1000) -> ClusterState:
    command = c.Command(level=c.FEATURE_LEVEL, at_ms=at_ms, proposer=node, body=body)
    state, outcome = apply(state, command)
    assert outcome.code is None, outcome
    return state


def cluster() -> ClusterState:
    state = apply_command(
        ClusterState(), "n1", c.Initialise(cluster_id="c", result_window_ms=WINDOW_MS)
    )
    for name in ("n1", "n2", "n3"):
        state = apply_command(state, name, c.PutNode(node=NodeRecord(name=name)))
    return state


def test_node_is_marked_unreachable_once_after_the_timeout() -> None:
    state, missing_since = cluster(), dict[str, float]()
    assert liveness_changes(state, "n1", missing_since, {"n2"}, 10.0) == ()
    assert liveness_changes(state, "n1", missing_since, {"n2"}, 9.9 + UNREACHABLE_SECONDS) == ()
    (change,) = liveness_changes(state, "n1", missing_since, {"n2"}, 10.0 + UNREACHABLE_SECONDS)
    assert change == c.NoteSilence(node="n3", silent=True)
    state = apply_command(state, "n1", change, at_ms=1_766_458_445_000)
    assert liveness_changes(state, "n1", missing_since, {"n2"}, 99.0 + UNREACHABLE_SECONDS) == ()
    assert (
        unreachable_reason(state, "n3")
        == "node n3 has been unreachable since 2025-12-23 02:54:05 UTC"
    )
    assert apply_command(state, "n1", change, at_ms=1_766_458_999_000).nodes is state.nodes

    (recovery,) = liveness_changes(
        state, "n1", missing_since, {"n2", "n3"}, 100.0 + UNREACHABLE_SECONDS
    )
    assert recovery == c.NoteSilence(node="n3", silent=False)
    assert not unreachable_since(apply_command(state, "n1", recovery), "n3")


def test_response_from_a_node_resets_its_timeout() -> None:
    state, missing_since = cluster(), dict[str, float]()
    liveness_changes(state, "n1", missing_since, {"n2"}, 0.0)
    liveness_changes(state, "n1", missing_since, {"n2", "n3"}, UNREACHABLE_SECONDS - 1)
    assert liveness_changes(state, "n1", missing_since, {"n2"}, UNREACHABLE_SECONDS + 1) == ()


def test_starting_node_clears_its_unreachable_mark() -> None:
    state = apply_command(cluster(), "n1", c.NoteSilence(node="n3", silent=True))
    assert unreachable_since(state, "n3")
    assert not unreachable_since(
        apply_command(state, "n3", c.PutNode(node=NodeRecord(name="n3"))), "n3"
    )
