"""When it is noted that a node does not answer, and that it does again."""

from __future__ import annotations

from blixard.model import command as c
from blixard.model.record import NodeRecord
from blixard.reconcile.cluster.liveness_loop import UNREACHABLE_SECONDS, liveness_changes
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason, unreachable_since

WINDOW_MS = 3_600_000


def told(state: ClusterState, node: str, body: c.Body, at_ms: int = 1000) -> ClusterState:
    command = c.Command(level=c.SILENCE_LEVEL, at_ms=at_ms, proposer=node, body=body)
    state, outcome = apply(state, command)
    assert outcome.code is None, outcome
    return state


def cluster() -> ClusterState:
    state = told(ClusterState(), "n1", c.Initialise(cluster_id="c", result_window_ms=WINDOW_MS))
    for name in ("n1", "n2", "n3"):
        state = told(state, name, c.PutNode(node=NodeRecord(name=name)))
    return state


def test_who_is_silent_for_long_is_noted_once() -> None:
    state, unheard = cluster(), dict[str, float]()
    assert liveness_changes(state, "n1", unheard, {"n2"}, 10.0) == ()
    assert liveness_changes(state, "n1", unheard, {"n2"}, 9.9 + UNREACHABLE_SECONDS) == ()
    (note,) = liveness_changes(state, "n1", unheard, {"n2"}, 10.0 + UNREACHABLE_SECONDS)
    assert note == c.NoteSilence(node="n3", silent=True)
    state = told(state, "n1", note, at_ms=1_766_458_445_000)
    assert liveness_changes(state, "n1", unheard, {"n2"}, 99.0 + UNREACHABLE_SECONDS) == ()
    assert (
        unreachable_reason(state, "n3") == "node n3 has not answered since 2025-12-23 02:54:05 UTC"
    )
    assert told(state, "n1", note, at_ms=1_766_458_999_000).nodes is state.nodes

    (back,) = liveness_changes(state, "n1", unheard, {"n2", "n3"}, 100.0 + UNREACHABLE_SECONDS)
    assert back == c.NoteSilence(node="n3", silent=False)
    assert not unreachable_since(told(state, "n1", back), "n3")


def test_who_was_heard_in_between_begins_anew() -> None:
    state, unheard = cluster(), dict[str, float]()
    liveness_changes(state, "n1", unheard, {"n2"}, 0.0)
    liveness_changes(state, "n1", unheard, {"n2", "n3"}, UNREACHABLE_SECONDS - 1)
    assert liveness_changes(state, "n1", unheard, {"n2"}, UNREACHABLE_SECONDS + 1) == ()


def test_a_node_that_starts_says_that_it_is_there() -> None:
    state = told(cluster(), "n1", c.NoteSilence(node="n3", silent=True))
    assert unreachable_since(state, "n3")
    assert not unreachable_since(told(state, "n3", c.PutNode(node=NodeRecord(name="n3"))), "n3")
