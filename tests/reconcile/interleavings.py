"""Runs the steps of several actors in every possible order, with a crash of any of them anywhere.

There is one image, `SHA`. A program is begun anew for each move and sent the answers that it had,
so that it can go on from one point in several ways.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.reconcile.images import steps as s
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.images.sources import source_nodes
from tests.state.test_apply import SHA


class Write(s.Value, frozen=True):
    """An upload's last byte: the file is in the store, under its hash."""


class Forge(s.Value, frozen=True):
    """A node that lies puts other bytes into its store under that hash, with their manifest."""


TRUE, FORGED = "blake3:" + "1" * 64, "blake3:" + "f" * 64
"""The manifests of the image, and of those other bytes."""


class Build(s.Value, frozen=True):
    """A disk is made on the file, which has to be there from then on."""


Program = Callable[[], Generator[Any, Any, None]]


@dataclass(frozen=True)
class Actor:
    """On `node`. `answers` are those so far; `over` says how it ended, '' while it goes on."""

    name: str
    node: str
    program: Program = field(compare=False)
    answers: tuple[Any, ...] = ()
    over: str = ""


@dataclass(frozen=True)
class World:
    """`files` and `disks` are the nodes that have one; `locks` who holds or claims, and where.

    `forged` are those of `files` that have other bytes. Commands are of `level`.
    """

    state: ClusterState
    files: frozenset[str]
    actors: tuple[Actor, ...]
    disks: frozenset[str] = frozenset()
    locks: frozenset[tuple[str, str, str]] = frozenset()
    forged: frozenset[str] = frozenset()
    liars: frozenset[str] = frozenset()
    level: int = c.PLACING_LEVEL

    def key(self) -> tuple[Any, ...]:
        """What tells it from others: how an actor got where it is does not matter if it will do the
        same, and its answers say that.
        """
        actors = tuple((one.over, repr(one.answers) if not one.over else "") for one in self.actors)
        return codec.digest(self.state), self.files, self.forged, self.disks, self.locks, actors


class Broken(AssertionError):
    """Something went that was needed; says after which moves."""


def explore(world: World, *, crashes: int = 1, nodes_wanted: int = 1) -> tuple[int, list[World]]:
    """Go through all orders: how many worlds there are, and those in which all actors are done.

    :raises Broken: with the moves that led there.
    """
    seen: set[tuple[Any, ...]] = set()
    ends: list[World] = []
    left: list[tuple[World, int, tuple[str, ...]]] = [(world, crashes, ())]
    while left:
        now, may_crash, moves = left.pop()
        if (key := (*now.key(), may_crash)) in seen:
            continue
        seen.add(key)
        if why := _broken(now, nodes_wanted):
            raise Broken(f"{why} after: {'; '.join(moves)}")
        if all(actor.over for actor in now.actors):
            ends.append(now)
        for move, following in _moves(now):
            left.append((following, may_crash, (*moves, move)))
        if may_crash:
            left += [
                (_ended(now, actor, "crashed"), may_crash - 1, (*moves, f"{actor.name} crashes"))
                for actor in now.actors
                if not actor.over and actor.answers
            ]
    return len(seen), ends


def _broken(world: World, wanted: int) -> str:
    records = records_with_sha256(world.state, SHA)
    if fooled := world.forged - world.liars:
        return f"{', '.join(fooled)} has other bytes than the hash says"
    if said := source_nodes(records) - world.files:
        return f"{', '.join(said)} is said to have a copy that is not there"
    if bare := world.disks - world.files:
        return f"the disk on {', '.join(bare)} has lost what it is built on"
    if records and len(world.files) < wanted:
        return f"{len(world.files)} copies are left of {wanted}"
    return ""


def _moves(world: World) -> Iterator[tuple[str, World]]:
    for actor in world.actors:
        if actor.over:
            continue
        step, over = _next_step(actor, None)
        if step is None:
            yield f"{actor.name} ends", _ended(world, actor, over)
            continue
        done = _do(world, actor, step)
        if done is not None:
            yield f"{actor.name}: {type(step).__name__}", done


def _next_step(actor: Actor, error: BlixardError | None) -> tuple[Any, str]:
    """What an actor does next; None and how it ended where that is nothing."""
    program = actor.program()
    try:
        step = next(program)
        for answer in actor.answers:
            step = program.send(answer)
        if error is not None:
            program.throw(error)
    except StopIteration:
        return None, "done"
    except BlixardError as refusal:
        return None, f"{refusal.code.value}: {refusal.message}"
    return step, ""


def _do(world: World, actor: Actor, step: Any) -> World | None:
    """The world after a step; None where the actor has to wait."""
    node, answer = actor.node, None
    mine = {(actor.name, node, kind) for kind in ("hold", "claim")}
    others = {kind for who, at, kind in world.locks - mine if at == node}
    match step:
        case s.ReadState():
            answer = world.state
        case s.Hold():
            if "claim" in others:
                return None
            if node in world.files:
                answer = FORGED if node in world.forged else TRUE
                world = replace(world, locks=world.locks | {(actor.name, node, "hold")})
        case s.Claim():
            answer = not others
            if answer:
                world = replace(world, locks=world.locks | {(actor.name, node, "claim")})
        case s.ConfirmReplicas():
            answer = tuple(one for one in step.nodes if one in world.files)
        case s.Propose():
            command = c.Command(level=world.level, at_ms=1, proposer=node, body=step.body)
            state, answer = apply(world.state, command)
            world = replace(world, state=state)
        case s.Fetch():
            # Only chunks that match the manifest get in, and the whole tells whether that is true.
            is_forged = step.order.manifest_digest == FORGED
            givers = world.forged if is_forged else world.files - world.forged
            if not givers & set(step.order.holders) or (is_forged and not step.order.is_confirmed):
                away = BlixardError(Code.UNAVAILABLE, "nobody has it")
                return _ended(world, actor, _next_step(actor, away)[1])
            forged = world.forged | {node} if is_forged else world.forged
            world = replace(world, files=world.files | {node}, forged=forged)
        case Forge():
            world = replace(world, files=world.files | {node}, forged=world.forged | {node})
        case Write():
            world = replace(world, files=world.files | {node})
        case Build():
            world = replace(world, disks=world.disks | {node})
        case s.Remove():
            world = replace(world, files=world.files - {node})
    moved = replace(actor, answers=(*actor.answers, answer))
    return replace(world, actors=_with(world, actor, moved))


def _ended(world: World, actor: Actor, over: str) -> World:
    """The world when an actor is done, one way or another: it lets go of what it held."""
    locks = frozenset(lock for lock in world.locks if lock[0] != actor.name)
    ended = replace(actor, over=over)
    return replace(world, locks=locks, actors=_with(world, actor, ended))


def _with(world: World, old: Actor, new: Actor) -> tuple[Actor, ...]:
    return tuple(new if one is old else one for one in world.actors)
