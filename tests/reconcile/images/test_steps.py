"""Copies of images come and go in every order: none is lost that is needed."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.image import ImageRules
from blixard.model.transfer import Priority
from blixard.reconcile.images import steps as s
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.images.sources import source_nodes
from tests.reconcile.interleavings import Actor, Broken, Build, Program, World, Write, explore
from tests.state.images.test_replicas import spread, tell
from tests.state.test_apply import SHA, image, vm

__all__ = ["spread"]


def drop(node: str) -> Actor:
    return Actor(f"drop on {node}", node, lambda: s.drop_replica(node, SHA))


def prefetch(node: str) -> Actor:
    return Actor(f"prefetch to {node}", node, lambda: s.add_replica(node, SHA, Priority.PREFETCH))


def look(node: str) -> Actor:
    return Actor(f"look on {node}", node, lambda: s.record_replica(node, SHA))


def boot(node: str) -> Actor:
    """CreateVm, and what the VM's worker does then."""

    def steps() -> Generator[Any, Any, None]:
        outcome = yield s.Propose(c.CreateVm(vm=replace(vm(), node=node)))
        if outcome.code is None:
            yield from s.add_replica(node, SHA, Priority.BOOT)
            yield Build()

    return Actor(f"boot on {node}", node, steps)


def upload(node: str) -> Actor:
    """An import of the same content under another name."""

    def steps() -> Generator[Any, Any, None]:
        yield Write()
        yield from s.hold_replica(node, SHA)
        yield s.Propose(c.PutImage(image=image(version="again", holders=(node,))))

    return Actor(f"import on {node}", node, steps)


def delete(node: str) -> Actor:
    """DeleteVmImage, and the removal of bytes that nobody names."""

    def steps() -> Generator[Any, Any, None]:
        yield s.Propose(c.DropImage(name="tiny", version="1"))
        if (yield s.Claim(SHA)) and not records_with_sha256((yield s.ReadState()), SHA):
            yield s.Remove(SHA)

    return Actor(f"delete on {node}", node, steps)


RACES: dict[str, tuple[Callable[[], Actor], ...]] = {
    "three holders drop at once": tuple(lambda n=n: drop(n) for n in ("n1", "n2", "n3")),
    "a drop and a boot": (lambda: drop("n1"), lambda: boot("n1"), lambda: drop("n2")),
    "a drop and a prefetch": (lambda: drop("n1"), lambda: prefetch("n1"), lambda: drop("n2")),
    "a drop and a look": (lambda: drop("n1"), lambda: look("n1"), lambda: drop("n2")),
    "a drop and an import": (lambda: drop("n1"), lambda: upload("n1"), lambda: drop("n2")),
    "a drop, a boot and an import": (
        lambda: drop("n1"), lambda: boot("n1"), lambda: upload("n1"),
    ),
    "a deletion, an import and a prefetch": (
        lambda: delete("n1"), lambda: upload("n1"), lambda: prefetch("n1"),
    ),
}  # fmt: skip


@pytest.mark.parametrize("race", RACES)
@pytest.mark.slow
def test_no_copy_is_lost_that_is_needed(spread: ClusterState, race: str) -> None:
    actors = tuple(make() for make in RACES[race])
    worlds, ends = explore(World(spread, frozenset({"n1", "n2", "n3"}), actors))
    assert worlds > 100
    assert ends
    for end in ends:
        # What a crash leaves, the next look puts right.
        for node in end.files - source_nodes(records_with_sha256(end.state, SHA)):
            if records_with_sha256(end.state, SHA):
                tell(end.state, node, c.HoldImage(sha256=SHA, node=node))


def test_as_many_copies_stay_as_the_rules_ask_for(spread: ClusterState) -> None:
    state = tell(spread, "n1", c.SetImageRules(rules=ImageRules(replicas=2)))
    actors = tuple(drop(node) for node in ("n1", "n2", "n3"))
    _, ends = explore(World(state, frozenset({"n1", "n2", "n3"}), actors), nodes_wanted=2)
    assert {len(end.files) for end in ends} == {2, 3}


def test_a_boot_always_comes_to_its_disk(spread: ClusterState) -> None:
    """Unless it crashes itself, whatever goes at the same time."""
    world = World(spread, frozenset({"n1", "n2", "n3"}), (drop("n1"), boot("n1"), drop("n2")))
    _, ends = explore(world, crashes=0)
    assert all("n1" in end.disks for end in ends)


def without(steps: Callable[[], Generator[Any, Any, None]], left_out: type, answer: Any) -> Program:
    """The steps without those of one kind, which are answered as if they were done."""

    def fewer() -> Generator[Any, Any, None]:
        program = steps()
        try:
            step = next(program)
            while True:
                step = program.send(answer if isinstance(step, left_out) else (yield step))
        except StopIteration:
            return

    return fewer


def careless(actor: Actor, left_out: type, answer: Any) -> Actor:
    return Actor(actor.name, actor.node, without(actor.program, left_out, answer))


def trusting(actor: Actor) -> Actor:
    """Takes the others' copies for whole without asking, and removes its own before it may."""

    def steps() -> Generator[Any, Any, None]:
        yield s.Claim(SHA)
        yield s.Remove(SHA)
        yield s.Propose(c.DropReplica(sha256=SHA, node=actor.node, confirmed=("n1", "n2", "n3")))

    return Actor(actor.name, actor.node, steps)


@pytest.mark.parametrize(
    "actors",
    [
        (careless(drop("n1"), s.Claim, True), boot("n1")),
        (careless(drop("n1"), s.Claim, True), prefetch("n1")),
        (drop("n1"), careless(prefetch("n1"), s.Hold, "")),
        (drop("n1"), careless(upload("n1"), s.Hold, "")),
        (trusting(drop("n1")), trusting(drop("n2"))),
    ],
    ids=["drop without claim, boot", "drop without claim, prefetch", "prefetch without hold",
         "import without hold", "removed before it is allowed"],
)  # fmt: skip
def test_each_precaution_is_needed(spread: ClusterState, actors: tuple[Actor, ...]) -> None:
    """The search finds what goes wrong without it."""
    with pytest.raises(Broken):
        explore(World(spread, frozenset({"n1", "n2", "n3"}), actors))
