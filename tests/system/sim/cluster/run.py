"""Runs one list of steps in a child process, so that no run can influence the next."""

from __future__ import annotations

import asyncio
import fcntl
import gc
import logging
import os
import pickle
import resource
import shutil
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

import msgspec
import pytest
import structlog

from blixard.fileio.descriptors import closing_fd
from blixard.model.errors import BlixardError
from tests.support.simulation import threads
from tests.support.simulation.loop import VirtualLoop, current_process
from tests.system.sim.cluster.actor import Actor, NotApplicableError, current_actor
from tests.system.sim.cluster.checks.ending import check_ending, wait_for_steps
from tests.system.sim.cluster.checks.waiting import ViolationError
from tests.system.sim.cluster.plan import PlannedStep
from tests.system.sim.cluster.requests import describe
from tests.system.sim.cluster.variants import Variant
from tests.system.sim.cluster.world import World

_PAUSES_SECONDS = (0, 0.002, 0.02, 0.05, 0.2, 0.5)


@dataclass
class Result:
    """`rule` is the rule that the run has broken, or ''. `lines` describes the steps."""

    rule: str = ""
    detail: str = ""
    steps: list[PlannedStep] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    tried: Counter[str] = field(default_factory=Counter)
    accepted: Counter[str] = field(default_factory=Counter)
    rpcs: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)
    final_outcomes: Counter[str] = field(default_factory=Counter)
    digest: int = 0
    virtual_seconds: float = 0
    cpu_seconds: float = 0


def run(
    seed: int, variant: Variant, steps: Iterable[PlannedStep], count: int, *, trace: bool = False
) -> Result:
    """Run steps until `count` of them were accepted, and then check the ending."""
    sys.stdout.flush()
    with _directory(seed) as root:
        reader, writer = os.pipe()
        if (child := os.fork()) == 0:
            _run_in_child(_Run(seed, variant, root, trace), steps, count, writer)
        os.close(writer)
        with open(reader, "rb") as pipe:
            data = pipe.read()
        os.waitpid(child, 0)
    result, modules = pickle.loads(data) if data else (Result("the simulation crashed"), ())
    for name in modules:  # Spare the next child the slow imports of the CLI.
        if name.startswith(("blixard.cli.", "typer.", "pydantic.")):
            import_module(name)
    return result


@contextmanager
def _directory(seed: int) -> Iterator[Path]:
    """Lock and yield a seed's directory. The name is fixed, because paths are hashed."""
    root = Path(f"/dev/shm/blixard-simulation-{seed}")
    while True:
        root.mkdir(mode=0o700, exist_ok=True)
        with closing_fd(os.open(root, os.O_DIRECTORY | os.O_NOFOLLOW)) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not os.fstat(lock).st_nlink:
                continue  # The previous holder has removed the directory.
            try:
                if not any(root.iterdir()):  # Otherwise a killed run has left its files.
                    yield root
                    return
            finally:
                shutil.rmtree(root)


def _run_in_child(one: _Run, steps: Iterable[PlannedStep], count: int, pipe: int) -> NoReturn:
    try:
        # A killed daemon does not close its files.
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
        # A collection runs finalizers, at a moment that depends on all earlier allocations.
        gc.disable()
        result = VirtualLoop(one.seed).run_until_complete(one.run(steps, count))
        with open(pipe, "wb") as file:
            pickle.dump((result, list(sys.modules)), file)
    except BaseException:
        traceback.print_exc(file=sys.__stderr__)
    finally:
        sys.__stdout__.flush()
        os._exit(0)


class _Run:
    def __init__(self, seed: int, variant: Variant, root: Path, trace: bool) -> None:
        self.seed, self._variant, self._root, self._is_traced = seed, variant, root, trace
        self._actors: list[Actor] = []
        self._accepted = 0

    async def run(self, steps: Iterable[PlannedStep], count: int) -> Result:
        world = self._world = World(self._root, pytest.MonkeyPatch(), self.seed, self._variant)
        if self._is_traced:
            world.trace = self._print
        logger = structlog.make_filtering_bound_logger(logging.INFO)
        structlog.configure([self._on_log], logger, cache_logger_on_first_use=True)
        work = threads.in_thread(self._run_steps, steps, count)
        await asyncio.wait([work, world.failure], return_when=asyncio.FIRST_COMPLETED)
        actors = self._actors
        return Result(
            *(world.failure.result() if world.failure.done() else ("", "")),
            steps=[actor.planned for actor in actors],
            lines=list(map(str, actors)),
            tried=Counter(actor.planned.kind for actor in actors if actor.events),
            accepted=Counter(actor.planned.kind for actor in actors if actor.is_accepted),
            rpcs=world.accepted_rpcs,
            outcomes=world.outcomes,
            final_outcomes=world.final_outcomes,
            digest=world.digest,
            virtual_seconds=world.elapsed,
            cpu_seconds=time.process_time(),
        )

    def _run_steps(self, steps: Iterable[PlannedStep], count: int) -> None:
        world = self._world
        with self._reporting():
            threads.run(world.open())
            for planned in steps:
                if self._accepted >= count:
                    break
                self._begin(Actor(world, planned))
            world.faults_ended.set()
            wait_for_steps(world, world.running_steps)
            check_ending(world)

    def _begin(self, actor: Actor) -> None:
        self._actors.append(actor)
        self._world.running_steps.append(actor)
        threads.Thread(self._act, (actor,)).start_now()
        if actor not in self._world.running_steps and not actor.events:
            self._actors.pop()  # The step has found no target, and has had no effect.
            return
        pause = _PAUSES_SECONDS[actor.planned.number % len(_PAUSES_SECONDS)]
        # An outage lasts long, and would otherwise take up most steps of a run.
        threads.sleep(pause * 5 ** min(len(self._world.faulty), 2))
        wait_for_steps(self._world, self._world.exclusive)

    def _act(self, actor: Actor) -> None:
        current_actor.set(actor)
        with self._reporting(), suppress(BlixardError, NotApplicableError):
            actor.kind.run(actor)
        self._world.running_steps.remove(actor)
        self._accepted += actor.is_accepted

    @contextmanager
    def _reporting(self) -> Iterator[None]:
        try:
            yield
        except ViolationError as violation:
            self._world.fail(*violation.args)
        except Exception as error:
            self._world.on_crash(error)

    def _on_log(self, logger: object, level: str, event: dict[str, Any]) -> NoReturn:
        if error := event.get("exc_info"):
            self._world.on_crash(error if isinstance(error, BaseException) else sys.exception())
        self._world.trace(current_process().host, "logs", event)
        raise structlog.DropEvent

    def _print(self, *values: object) -> None:
        texts = (
            type(value).__name__ + describe(value) if isinstance(value, msgspec.Struct) else value
            for value in values
        )
        print(f"{self._world.elapsed:.3f}", *texts, file=sys.__stdout__)
