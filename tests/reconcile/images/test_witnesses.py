"""A node forges an image's manifest, in every interleaving with nodes that fetch the image."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.transfer import Priority
from blixard.reconcile.images import steps as s
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.images import witnesses
from blixard.state.replay_levels import WITNESSES_LEVEL
from tests.reconcile.images.test_steps import prefetch
from tests.reconcile.interleavings import (
    FORGED,
    GENUINE,
    Actor,
    Forge,
    InvariantViolation,
    World,
    Write,
    explore,
)
from tests.state.images.test_replicas import hold, spread, tell
from tests.state.test_apply import SHA, image

__all__ = ["spread"]

OLD = "0" * 64


@pytest.fixture
def empty(spread: ClusterState) -> ClusterState:
    """Three nodes without an image."""
    return tell(spread, "n1", c.DropImage(name="tiny", version="1"))


def put(node: str, manifest: str, version: str = "1", **fields: Any) -> c.PutImage:
    record = replace(image(version=version, holders=(node,)), manifest=manifest, **fields)
    return c.PutImage(image=record)


def importer(node: str) -> Actor:
    def steps() -> Generator[Any, Any, None]:
        yield Write()
        yield s.Propose(put(node, (yield from s.hold_replica(node, SHA))))

    return Actor(f"import on {node}", node, steps)


def forger(node: str, *bodies: c.Body) -> Actor:
    def steps() -> Generator[Any, Any, None]:
        yield Forge()
        for body in bodies:
            yield s.Propose(body)

    return Actor(f"lie on {node}", node, steps)


def final_worlds(state: ClusterState, liars: set[str], *actors: Actor) -> list[World]:
    world = World(state, frozenset(), actors, liars=frozenset(liars))
    return explore(world)[1]


FORGERIES = {
    "twice": (put("n1", FORGED), hold("n1", FORGED)),
    "for others": (put("n1", FORGED, witnesses=("n2", "n3")), hold("n2", FORGED)),
    "under two names": (put("n1", FORGED), put("n1", FORGED, "2")),
    "after the truth": (hold("n1", GENUINE), put("n1", FORGED, "0")),
    "in its place": (c.DropImage(name="tiny", version="1"), put("n1", FORGED)),
}


@pytest.mark.parametrize("forgery", FORGERIES)
def test_one_forging_node_cannot_deceive_another_node(empty: ClusterState, forgery: str) -> None:
    ends = final_worlds(
        empty, {"n1"}, forger("n1", *FORGERIES[forgery]), importer("n2"), prefetch("n3")
    )
    assert any("n3" in end.files for end in ends)


def test_two_forging_nodes_can_deceive_another_node(empty: ClusterState) -> None:
    both = forger("n1", put("n1", FORGED)), forger("n2", hold("n2", FORGED))
    with pytest.raises(InvariantViolation, match="n3 has forged content"):
        final_worlds(empty, {"n1", "n2"}, *both, prefetch("n3"))


def test_one_witness_is_not_enough(empty: ClusterState, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(witnesses, "WITNESSES_REQUIRED", 1)
    with pytest.raises(InvariantViolation, match="n3 has forged content"):
        final_worlds(empty, {"n1"}, forger("n1", put("n1", FORGED)), prefetch("n3"))


def test_first_node_that_fetches_confirms_the_manifest(empty: ClusterState) -> None:
    for end in final_worlds(empty, set(), importer("n1"), prefetch("n2")):
        if records := end.state.images_sorted():
            request = s.build_fetch_request(end.state, "n3", SHA, Priority.BOOT)
            assert request.is_confirmed == (records[0].holders == ("n1", "n2"))


def apply_all(state: ClusterState, level: int, *commands: tuple[str, c.Body]) -> ClusterState:
    for node, body in commands:
        state, outcome = apply(state, c.Command(level=level, at_ms=1, proposer=node, body=body))
        assert outcome.code is None
    return state


def test_older_levels_have_no_witnesses(empty: ClusterState) -> None:
    commands = ("n1", put("n1", OLD, witnesses=("n2", "n3"))), ("n2", hold("n2", OLD))
    state = apply_all(empty, WITNESSES_LEVEL - 1, *commands)
    assert state.images["tiny:1"].witnesses is UNSET
    # An old image keeps its manifest and collects witnesses after the upgrade.
    state = apply_all(
        state, WITNESSES_LEVEL, ("n1", put("n1", GENUINE, "0")), ("n2", hold("n2", OLD))
    )
    request = s.build_fetch_request(state, "n3", SHA, Priority.BOOT)
    assert (request.manifest_digest, request.is_confirmed) == (OLD, False)
    state = apply_all(state, WITNESSES_LEVEL, ("n3", hold("n3", OLD)), ("n1", hold("n1", OLD)))
    assert state.images["tiny:1"].witnesses == ("n2", "n3")
    assert s.build_fetch_request(state, "n1", SHA, Priority.BOOT).is_confirmed
