"""A node that lies about an image's manifest, in every order against those who fetch it."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.transfer import Priority
from blixard.reconcile.images import steps as s
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.images import witnesses
from tests.reconcile.images.test_steps import prefetch
from tests.reconcile.interleavings import FORGED, TRUE, Actor, Broken, Forge, World, Write, explore
from tests.state.images.test_replicas import hold, spread, tell
from tests.state.test_apply import SHA, image

__all__ = ["spread"]

OLD = "0" * 64


@pytest.fixture
def empty(spread: ClusterState) -> ClusterState:
    """Three nodes that know of witnesses, and no image."""
    state = tell(spread, "n1", c.DropImage(name="tiny", version="1"))
    return replace(state, level=c.WITNESSES_LEVEL)


def put(node: str, manifest: str, version: str = "1", **more: Any) -> c.PutImage:
    record = replace(image(version=version, holders=(node,)), manifest=manifest, **more)
    return c.PutImage(image=record)


def imports(node: str) -> Actor:
    def steps() -> Generator[Any, Any, None]:
        yield Write()
        yield s.Propose(put(node, (yield from s.hold_replica(node, SHA))))

    return Actor(f"import on {node}", node, steps)


def lies(node: str, *bodies: c.Body) -> Actor:
    def steps() -> Generator[Any, Any, None]:
        yield Forge()
        for body in bodies:
            yield s.Propose(body)

    return Actor(f"lie on {node}", node, steps)


def ends_of(state: ClusterState, liars: set[str], *actors: Actor) -> list[World]:
    world = World(state, frozenset(), actors, liars=frozenset(liars), level=c.WITNESSES_LEVEL)
    return explore(world)[1]


LIES = {
    "twice": (put("n1", FORGED), hold("n1", FORGED)),
    "for others": (put("n1", FORGED, witnesses=("n2", "n3")), hold("n2", FORGED)),
    "under two names": (put("n1", FORGED), put("n1", FORGED, "2")),
    "after the truth": (hold("n1", TRUE), put("n1", FORGED, "0")),
    "in its place": (c.DropImage(name="tiny", version="1"), put("n1", FORGED)),
}


@pytest.mark.parametrize("lie", LIES)
def test_one_liar_fools_nobody(empty: ClusterState, lie: str) -> None:
    ends = ends_of(empty, {"n1"}, lies("n1", *LIES[lie]), imports("n2"), prefetch("n3"))
    assert any("n3" in end.files for end in ends)


def test_two_liars_do(empty: ClusterState) -> None:
    both = lies("n1", put("n1", FORGED)), lies("n2", hold("n2", FORGED))
    with pytest.raises(Broken, match="n3 has other bytes"):
        ends_of(empty, {"n1", "n2"}, *both, prefetch("n3"))


def test_one_witness_is_too_few(empty: ClusterState, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(witnesses, "WITNESSES_REQUIRED", 1)
    with pytest.raises(Broken, match="n3 has other bytes"):
        ends_of(empty, {"n1"}, lies("n1", put("n1", FORGED)), prefetch("n3"))


def test_the_first_node_that_fetches_confirms(empty: ClusterState) -> None:
    for end in ends_of(empty, set(), imports("n1"), prefetch("n2")):
        if records := end.state.images_sorted():
            order = s.build_fetch_request(end.state, "n3", SHA, Priority.BOOT)
            assert order.is_confirmed == (records[0].holders == ("n1", "n2"))


def after(state: ClusterState, level: int, *said: tuple[str, c.Body]) -> ClusterState:
    for node, body in said:
        state, outcome = apply(state, c.Command(level=level, at_ms=1, proposer=node, body=body))
        assert outcome.code is None
    return state


def test_older_levels_have_no_witnesses(empty: ClusterState) -> None:
    said = ("n1", put("n1", OLD, witnesses=("n2", "n3"))), ("n2", hold("n2", OLD))
    state = after(empty, c.WITNESSES_LEVEL - 1, *said)
    assert state.images["tiny:1"].witnesses is UNSET
    # An old image keeps its manifest, and gets its witnesses from now on.
    state = after(state, c.WITNESSES_LEVEL, ("n1", put("n1", TRUE, "0")), ("n2", hold("n2", OLD)))
    order = s.build_fetch_request(state, "n3", SHA, Priority.BOOT)
    assert (order.manifest_digest, order.is_confirmed) == (OLD, False)
    state = after(state, c.WITNESSES_LEVEL, ("n3", hold("n3", OLD)), ("n1", hold("n1", OLD)))
    assert state.images["tiny:1"].witnesses == ("n2", "n3")
    assert s.build_fetch_request(state, "n1", SHA, Priority.BOOT).is_confirmed


def test_older_members_are_told_of_no_manifest_that_they_cannot_read(empty: ClusterState) -> None:
    state = after(empty, c.PLACING_LEVEL, ("n1", c.PutImage(image=image(holders=("n1",)))))
    steps = s.record_replica("n2", SHA)
    next(steps)
    steps.send(TRUE)
    assert steps.send(replace(state, level=c.WITNESSES_LEVEL - 1)) == s.Propose(hold("n2", ""))
