"""No interleaving of image replica operations loses a replica that is needed."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.image import ImageRules
from blixard.model.replicated import commands as c
from blixard.model.transfer import Priority
from blixard.reconcile.images import steps as s
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.images.sources import source_nodes
from tests.reconcile.interleavings import (
    Actor,
    Build,
    InvariantViolation,
    Program,
    World,
    Write,
    explore,
)
from tests.state.images.test_replicas import spread, tell
from tests.state.test_apply import SHA, image, vm

__all__ = ["spread"]


def drop(node: str) -> Actor:
    return Actor(f"drop on {node}", node, lambda: s.drop_replica(node, SHA))


def prefetch(node: str) -> Actor:
    return Actor(f"prefetch to {node}", node, lambda: s.add_replica(node, SHA, Priority.PREFETCH))


def record(node: str) -> Actor:
    return Actor(f"record on {node}", node, lambda: s.record_replica(node, SHA))


def boot(node: str) -> Actor:
    """CreateVm, followed by the steps of the VM's worker."""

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
    """DeleteVmImage, followed by the removal of the unreferenced file."""

    def steps() -> Generator[Any, Any, None]:
        yield s.Propose(c.DropImage(name="tiny", version="1"))
        if (yield s.Claim(SHA)) and not records_with_sha256((yield s.ReadState()), SHA):
            yield s.Remove(SHA)

    return Actor(f"delete on {node}", node, steps)


RACES: dict[str, tuple[Callable[[], Actor], ...]] = {
    "three nodes drop at once": tuple(lambda n=n: drop(n) for n in ("n1", "n2", "n3")),
    "a drop and a boot": (lambda: drop("n1"), lambda: boot("n1"), lambda: drop("n2")),
    "a drop and a prefetch": (lambda: drop("n1"), lambda: prefetch("n1"), lambda: drop("n2")),
    "a drop and a record": (lambda: drop("n1"), lambda: record("n1"), lambda: drop("n2")),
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
def test_no_interleaving_loses_a_needed_replica(spread: ClusterState, race: str) -> None:
    actors = tuple(make() for make in RACES[race])
    worlds, ends = explore(World(spread, frozenset({"n1", "n2", "n3"}), actors))
    assert worlds > 100
    assert ends
    for end in ends:
        # After a crash, the next reconciliation can record a leftover file.
        for node in end.files - source_nodes(records_with_sha256(end.state, SHA)):
            if records_with_sha256(end.state, SHA):
                tell(end.state, node, c.HoldImage(sha256=SHA, node=node))


def test_concurrent_drops_keep_the_configured_replica_count(spread: ClusterState) -> None:
    state = tell(spread, "n1", c.SetImageRules(rules=ImageRules(replicas=2)))
    actors = tuple(drop(node) for node in ("n1", "n2", "n3"))
    _, ends = explore(World(state, frozenset({"n1", "n2", "n3"}), actors), nodes_wanted=2)
    assert {len(end.files) for end in ends} == {2, 3}


def test_boot_always_gets_its_disk(spread: ClusterState) -> None:
    """This holds for any concurrent drop, as long as the boot does not crash."""
    world = World(spread, frozenset({"n1", "n2", "n3"}), (drop("n1"), boot("n1"), drop("n2")))
    _, ends = explore(world, crashes=0)
    assert all("n1" in end.disks for end in ends)


def without_step(
    steps: Callable[[], Generator[Any, Any, None]], skipped: type, answer: Any
) -> Program:
    """Skip the steps of one type, and answer them as if they had succeeded."""

    def filtered() -> Generator[Any, Any, None]:
        program = steps()
        try:
            step = next(program)
            while True:
                step = program.send(answer if isinstance(step, skipped) else (yield step))
        except StopIteration:
            return

    return filtered


def skipping(actor: Actor, skipped: type, answer: Any) -> Actor:
    return Actor(actor.name, actor.node, without_step(actor.program, skipped, answer))


def unconfirmed_drop(actor: Actor) -> Actor:
    """Assume that the other replicas are intact, and remove the file before the drop commits."""

    def steps() -> Generator[Any, Any, None]:
        yield s.Claim(SHA)
        yield s.Remove(SHA)
        yield s.Propose(c.DropReplica(sha256=SHA, node=actor.node, confirmed=("n1", "n2", "n3")))

    return Actor(actor.name, actor.node, steps)


@pytest.mark.parametrize(
    "actors",
    [
        (skipping(drop("n1"), s.Claim, True), boot("n1")),
        (skipping(drop("n1"), s.Claim, True), prefetch("n1")),
        (drop("n1"), skipping(prefetch("n1"), s.Hold, "")),
        (drop("n1"), skipping(upload("n1"), s.Hold, "")),
        (unconfirmed_drop(drop("n1")), unconfirmed_drop(drop("n2"))),
    ],
    ids=["drop without claim, boot", "drop without claim, prefetch", "prefetch without hold",
         "import without hold", "removed before it is allowed"],
)  # fmt: skip
def test_each_safeguard_is_needed(spread: ClusterState, actors: tuple[Actor, ...]) -> None:
    """The search finds a violation when a safeguard is left out."""
    with pytest.raises(InvariantViolation):
        explore(World(spread, frozenset({"n1", "n2", "n3"}), actors))
