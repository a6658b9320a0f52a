"""Runs the steps of several actors in every interleaving, with a crash at any point.

There is one image, `SHA`. A generator cannot be copied, so each transition restarts the actor's
program and replays its earlier answers. That lets the search branch at any step.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.reconcile.images import steps as s
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import records_with_sha256
from blixard.state.images.sources import source_nodes
from tests.state.test_apply import SHA


class Write(s.Value, frozen=True):
    """The end of an upload: the file is in the store under its hash."""


class Forge(s.Value, frozen=True):
    """A malicious node stores forged content under the image's hash, with a matching manifest."""


GENUINE, FORGED = "blake3:" + "1" * 64, "blake3:" + "f" * 64
"""The manifests of the real image and of the forged content."""


class Build(s.Value, frozen=True):
    """A disk is created with the image as its backing file, which must exist from then on."""


Program = Callable[[], Generator[Any, Any, None]]


@dataclass(frozen=True)
class Actor:
    """A program on `node`. `answers` are its step results so far; `outcome` is '' until it ends."""

    name: str
    node: str
    program: Program = field(compare=False)
    answers: tuple[Any, ...] = ()
    outcome: str = ""


@dataclass(frozen=True)
class World:
    """One state of the search.

    `files` and `disks` are the nodes with the image file and with a disk based on it. `forged` is
    the subset of `files` with forged content. `locks` has (actor, node, kind) for each hold and
    claim.
    """

    state: ClusterState
    files: frozenset[str]
    actors: tuple[Actor, ...]
    disks: frozenset[str] = frozenset()
    locks: frozenset[tuple[str, str, str]] = frozenset()
    forged: frozenset[str] = frozenset()
    liars: frozenset[str] = frozenset()

    def key(self) -> tuple[Any, ...]:
        """Identify equivalent worlds. An actor's answers determine its future steps."""
        actors = tuple(
            (actor.outcome, repr(actor.answers) if not actor.outcome else "")
            for actor in self.actors
        )
        return codec.digest(self.state), self.files, self.forged, self.disks, self.locks, actors


class InvariantViolation(AssertionError):
    """An invariant was violated. The message lists the steps that led there."""


def explore(world: World, *, crashes: int = 1, nodes_wanted: int = 1) -> tuple[int, list[World]]:
    """Explore all interleavings. Return the number of worlds, and the final worlds.

    :raises InvariantViolation: with the steps that led to the violation.
    """
    seen: set[tuple[Any, ...]] = set()
    ends: list[World] = []
    stack: list[tuple[World, int, tuple[str, ...]]] = [(world, crashes, ())]
    while stack:
        current, may_crash, trace = stack.pop()
        if (key := (*current.key(), may_crash)) in seen:
            continue
        seen.add(key)
        if violation := _violation(current, nodes_wanted):
            raise InvariantViolation(f"{violation} after: {'; '.join(trace)}")
        if all(actor.outcome for actor in current.actors):
            ends.append(current)
        for label, following in _transitions(current):
            stack.append((following, may_crash, (*trace, label)))
        if may_crash:
            stack += [
                (
                    _finish(current, actor, "crashed"),
                    may_crash - 1,
                    (*trace, f"{actor.name} crashes"),
                )
                for actor in current.actors
                if not actor.outcome and actor.answers
            ]
    return len(seen), ends


def _violation(world: World, wanted: int) -> str:
    records = records_with_sha256(world.state, SHA)
    if deceived := world.forged - world.liars:
        return f"{', '.join(deceived)} has forged content"
    if missing := source_nodes(records) - world.files:
        return f"{', '.join(missing)} has a replica record but no file"
    if bare := world.disks - world.files:
        return f"the disk on {', '.join(bare)} has lost its backing file"
    if records and len(world.files) < wanted:
        return f"{len(world.files)} replicas are left of {wanted}"
    return ""


def _transitions(world: World) -> Iterator[tuple[str, World]]:
    for actor in world.actors:
        if actor.outcome:
            continue
        step, outcome = _next_step(actor, None)
        if step is None:
            yield f"{actor.name} ends", _finish(world, actor, outcome)
            continue
        done = _apply_step(world, actor, step)
        if done is not None:
            yield f"{actor.name}: {type(step).__name__}", done


def _next_step(actor: Actor, error: BlixardError | None) -> tuple[Any, str]:
    """Return the actor's next step, or None and the outcome if the actor has finished."""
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


def _apply_step(world: World, actor: Actor, step: Any) -> World | None:
    """Return the world after a step, or None if the actor has to wait."""
    node, answer = actor.node, None
    mine = {(actor.name, node, kind) for kind in ("hold", "claim")}
    others = {kind for owner, at, kind in world.locks - mine if at == node}
    match step:
        case s.ReadState():
            answer = world.state
        case s.Hold():
            if "claim" in others:
                return None
            if node in world.files:
                answer = FORGED if node in world.forged else GENUINE
                world = replace(world, locks=world.locks | {(actor.name, node, "hold")})
        case s.Claim():
            answer = not others
            if answer:
                world = replace(world, locks=world.locks | {(actor.name, node, "claim")})
        case s.ConfirmReplicas():
            answer = tuple(node for node in step.nodes if node in world.files)
        case s.Propose():
            command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, proposer=node, body=step.body)
            state, answer = apply(world.state, command)
            world = replace(world, state=state)
        case s.Fetch():
            # Chunks must match the manifest. The hash of the complete file checks an unconfirmed
            # manifest.
            is_forged = step.order.manifest_digest == FORGED
            sources = world.forged if is_forged else world.files - world.forged
            if not sources & set(step.order.holders) or (is_forged and not step.order.is_confirmed):
                unavailable = BlixardError(Code.UNAVAILABLE, "no node has the image")
                return _finish(world, actor, _next_step(actor, unavailable)[1])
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
    advanced = replace(actor, answers=(*actor.answers, answer))
    return replace(world, actors=_replace_actor(world, actor, advanced))


def _finish(world: World, actor: Actor, outcome: str) -> World:
    """Return the world after an actor has ended and released its locks."""
    locks = frozenset(lock for lock in world.locks if lock[0] != actor.name)
    ended = replace(actor, outcome=outcome)
    return replace(world, locks=locks, actors=_replace_actor(world, actor, ended))


def _replace_actor(world: World, old: Actor, new: Actor) -> tuple[Actor, ...]:
    return tuple(new if actor is old else actor for actor in world.actors)
