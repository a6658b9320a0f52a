"""Generates and parses sequences of steps. Pure.

To add an operation, write a subclass of `Step` and list it in `KINDS`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from random import Random
from typing import get_type_hints

from blixard.model.vm import Power
from tests.system.lab.sequences.model import POOLS, POOLS_WITH_RBD, Model
from tests.system.lab.sequences.steps import (
    backup_operations,
    copies,
    disks,
    failures,
    lifecycle,
    live_restores,
    migrations,
    snapshots,
    state_restore,
    undo,
)
from tests.system.lab.sequences.steps.base import Step

KINDS: tuple[type[Step], ...] = (
    lifecycle.Create,
    lifecycle.Start,
    lifecycle.Pause,
    lifecycle.Stop,
    lifecycle.Delete,
    undo.DeleteProtected,
    undo.Undelete,
    disks.Write,
    disks.Grow,
    disks.Attach,
    disks.Detach,
    disks.Move,
    snapshots.TakeSnapshot,
    snapshots.Revert,
    snapshots.DeleteSnapshot,
    copies.Clone,
    copies.BackUp,
    copies.Restore,
    copies.RestoreInPlace,
    copies.Replicate,
    migrations.Migrate,
    migrations.CancelMigration,
    migrations.Drain,
    failures.RestartDaemon,
    failures.CutPower,
    failures.FailOver,
)
LONG_KINDS: tuple[type[Step], ...] = (
    backup_operations.CancelBackup,
    backup_operations.Drill,
    copies.LoseRootDisk,
    failures.ReturnToOldDisk,
    failures.ShutDownHost,
    live_restores.LiveRestore,
    live_restores.LiveRestoreInPlace,
    state_restore.RestoreState,
)
"""The kinds that the short sequence omits, because they take too long for CI."""
_UNUSED_FACTOR = 30.0
"""Favors the kinds that have not succeeded yet, so that a short sequence has most kinds."""
_RACE_FACTOR = 2.5
"""Favors copying the disks while a change of them is pending."""
_REFUSAL_FACTOR = 0.2


def generate(seed: int, count: int, *, long: bool = False, with_rbd: bool = False) -> list[Step]:
    """Return the first steps of a seed's endless sequence. `long` also draws `LONG_KINDS`."""
    pools = POOLS_WITH_RBD if with_rbd else POOLS
    return list(islice(_random_steps(Random(seed), KINDS + LONG_KINDS * long, pools), count))


def with_every_kind(seed: int, count: int) -> list[Step]:
    """Return a random sequence in which a step of every kind succeeds."""
    random = Random(seed)
    for _ in range(1000):
        steps = generate(random.getrandbits(32), count, long=True)
        model, missing = Model(), set(KINDS + LONG_KINDS)
        for step in steps:
            if not step.refusal(model):
                missing.discard(type(step))
            advance(model, step)
        if not missing:
            return steps
    raise ValueError(f"{count} steps are too few for every kind")


def advance(model: Model, step: Step) -> None:
    """Change the model as the step must change the cluster."""
    if not step.refusal(model):
        step.apply(model)
    model.step_count += 1


def closing_steps(model: Model) -> Iterator[Step]:
    """Yield the steps that restore each backup whose data has not been compared yet."""
    for name, backup in model.backups.items():
        if not backup.was_restored:
            yield copies.Restore(f"from-{name}", name)
            yield lifecycle.Delete(f"from-{name}")


def parse(text: str) -> list[Step]:
    """Parse one step per line, as `str` prints it. A `#` begins a comment.

    :raises ValueError: if a line is not a step.
    """
    kinds, steps = {kind.kind(): kind for kind in KINDS + LONG_KINDS}, []
    for line in text.splitlines():
        if words := line.partition("#")[0].split():
            try:
                kind, fields = kinds[words[0]], (word.split("=") for word in words[1:])
                types = get_type_hints(kind)
                steps.append(kind(**{key: types[key](value) for key, value in fields}))
            except (KeyError, TypeError, ValueError) as error:
                raise ValueError(f"{line!r} is not a step: {error}") from error
    return steps


def coverage_gaps(steps: Iterable[Step]) -> set[str]:
    """Return what a sequence lacks to be the short sequence that CI runs.

    Each kind must succeed. A step that copies, moves or recovers disks counts only if the VM has
    data, and a snapshot only if it races with a hot-plug and with nothing that could block it.
    """
    model, gaps = Model(), {kind.kind() for kind in KINDS}
    unfinished: list[str] = []
    for step in steps:
        counts = not step.refusal(model)
        if isinstance(step, snapshots.TakeSnapshot):
            counts = unfinished[-1:] == ["attach"] and model.vms[step.vm].power is Power.RUNNING
            counts &= step.refused_during.keys().isdisjoint(unfinished)
        elif step.copies_disks or isinstance(step, disks.Move | failures.FailOver):
            counts &= any(disk.fills for disk in model.vms[step.vm].disks.values())
        if counts:
            gaps.discard(step.kind())
        if not step.leaves_work:
            unfinished.clear()
        elif not step.refusal(model):
            unfinished.append(step.kind())
        advance(model, step)
    return gaps


def _random_steps(
    random: Random, kinds: tuple[type[Step], ...], pools: tuple[str, ...]
) -> Iterator[Step]:
    model, unused = Model(pools=pools), set(kinds)
    step = random.choice(list(lifecycle.Create.candidates(model, "", random)))
    while True:
        yield step
        if not step.refusal(model):
            unused.discard(type(step))
        advance(model, step)
        vm = step.vm if step.leaves_work else random.choice(list(model.vms))
        weights = {}
        for kind in kinds:
            if candidates := list(kind.candidates(model, vm, random)):
                candidate, weight = random.choice(candidates), kind.weight
                if candidate.refusal(model):
                    weight *= _REFUSAL_FACTOR
                elif kind in unused:
                    weight *= _UNUSED_FACTOR
                if step.leaves_work and kind.copies_disks:
                    weight *= _RACE_FACTOR
                weights[candidate] = weight
        (step,) = random.choices(list(weights), list(weights.values()))
