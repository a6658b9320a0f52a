"""What each node's daemon can do next in a world, and what that does to it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any

from blixard.model.operation import OperationState
from blixard.reconcile.migration.plan import Step, abort_reason, next_step
from tests.system.sim.moves import hypervisor
from tests.system.sim.moves.cluster import NODES, States
from tests.system.sim.moves.hypervisor import Move
from tests.system.sim.moves.programs import PROGRAMS, Here, Propose, has_work
from tests.system.sim.moves.world import Broken, Disk, Guest, Job, Phase, Task, World, put


class Daemons:
    """Daemons of all nodes, over states that are known by number."""

    def __init__(self, states: States) -> None:
        self._states = states
        self._next = lru_cache(maxsize=None)(self._next_of)
        self._plan = lru_cache(maxsize=None)(self._planned)
        self._works = lru_cache(maxsize=None)(self._has_work)

    def moves(self, world: World) -> Iterator[Move]:
        """What they do where nothing goes wrong."""
        for node in range(len(world.known)):
            if world.dark[node]:
                continue
            if (heard := self._hears(world, node)) is not world:
                yield f"n{node + 1} hears the news", heard
            if self.may_begin(world, node):
                yield from self._begin(world, node)
        for task in world.tasks:
            yield from self._go_on(world, task)

    def may_begin(self, world: World, node: int) -> bool:
        """A node does one thing at a time for a VM: see `VmLocks`."""
        return all(task.node != node for task in world.tasks)

    def read(self, world: World) -> Iterable[int]:
        """What a step may be planned on: a daemon asks first for all that was decided."""
        return (world.log,)

    def _hears(self, world: World, node: int) -> World:
        return world.knowing(node, self._states.alike(world.log, node))

    def _begin(self, world: World, node: int) -> Iterator[Move]:
        busy = {task.operation for task in world.tasks if task.node == node}
        fresh = self._hears(world, node)
        for read in self.read(world):
            for name in self._states[read].operations:
                step = self._plan(read, name, node)
                if step is Step.NOTHING or name in busy:
                    continue
                if step is Step.WATCH and not self._has_news(world, read, name, node):
                    continue
                begun = self.forget_offer(fresh, node) if step is Step.RECEIVE else fresh
                task = Task(node, name, step, read)
                yield f"n{node + 1} plans {name}: {step}", _with(begun, task)
            for old in self._states[read].old_disks.values():
                if old.awaited and old.node == NODES[node]:
                    task = Task(node, old.id, "set_aside", read)
                    yield f"n{node + 1} plans to set its disk aside", _with(fresh, task)
        known = world.known[node]
        if known and "" not in busy and self._works(known, node, world.guests[node]):
            yield f"n{node + 1} plans a round", _with(world, Task(node, "", "work", known))

    def forget_offer(self, world: World, node: int) -> World:
        """Who makes ready anew lets nobody in on what was ready before."""
        return world._replace(offers=put(world.offers, node, ""))

    def _has_news(self, world: World, read: int, name: str, node: int) -> bool:
        one = self._states.operation(read, name)
        return one.arrived is not True and world.guests[node] is Guest.ARRIVED

    def _planned(self, read: int, name: str, node: int) -> Step:
        one, vm = self._states.operation(read, name), self._states.vm(read)
        if vm is None and not one.ended:
            return Step.NOTHING  # it can do nothing, and says so again and again
        return next_step(one, vm, NODES[node])

    def _has_work(self, read: int, node: int, guest: Guest) -> bool:
        vm = self._states.vm(read)
        return vm is not None and has_work(vm, guest)

    # One step of what is under way.

    def _next_of(self, task: Task) -> Any:
        """The next step; None where there is none."""
        state = self._states[task.read]
        one, vm = state.operations.get(task.operation), self._states.vm(task.read)
        here = Here(one, vm, NODES[task.node], old_disk=task.operation)
        program = PROGRAMS[task.program](here)
        try:
            step = next(program)
            for answer in task.answers:
                if answer != "sending":
                    step = program.send(answer)
        except StopIteration:
            return None
        return step

    def _go_on(self, world: World, task: Task) -> Iterator[Move]:
        step = self._next(task)
        who = f"n{task.node + 1}"
        if isinstance(step, Propose):
            said = self._states.after(world.log, task.node, step.body)
            after = self._hears(world._replace(log=said.state), task.node)
            yield f"{who} says {_word(step)}", self._answered(after, task, said.taken)
            if (spent := world.less("late")) is not None:
                late = spent._replace(letters=(*spent.letters, (task.node, step.body)))
                yield f"{who} hears nothing of {_word(step)}", late.without(task)
        else:
            done = getattr(self, f"_{step.what}")(world, task)
            if done is not None:
                yield f"{who}: {step.what}", done

    def _answered(self, world: World, task: Task, answer: Any) -> World:
        """The world once a task has an answer, and without it if that was all it had to do."""
        on = task._replace(answers=(*task.answers, answer))
        return world.without(task) if self._next(on) is None else world.answered(task, answer)

    def _recall(self, world: World, task: Task) -> World | None:
        node = task.node
        if world.jobs[node] is not None:
            return None
        if world.guests[node] is Guest.SENT:
            world = world.runs(node)
        return self._answered(world, task, world.guests[node] is not Guest.NONE)

    def _ask(self, world: World, task: Task) -> World | None:
        """The target's daemon, whether the guest may come."""
        one = self._states.operation(task.read, task.operation)
        target = NODES.index(one.target)
        if world.offers[target] != task.operation:
            return self._answered(world, task, answer=False)
        return self._answered(self.take_offer(world, target), task, answer=True)

    def take_offer(self, world: World, target: int) -> World:
        """What was made ready is good for one attempt."""
        return world._replace(offers=put(world.offers, target, ""))

    def _send(self, world: World, task: Task) -> World | None:
        """The hypervisor gives the answer when it is done with it."""
        node = task.node
        if task.answers[-1] == "sending":
            return None
        one = self._states.operation(task.read, task.operation)
        target = NODES.index(one.target)
        if world.guests[node] is not Guest.RUNNING or world.dark[target]:
            return self._answered(world, task, hypervisor.FAILED)
        now = self._states.operation(world.log, task.operation)
        if now.ended and world.disks[target] is not Disk.EMPTY:  # its ticket went before its disk
            return self._answered(world, task, hypervisor.FAILED)
        if world.disks[target] is not Disk.EMPTY:
            raise Broken(f"what an old disk on {one.target} holds shows through")
        world = world.answered(task, "sending").has(target, Guest.COMING)
        return world._replace(
            jobs=put(world.jobs, node, Job(target, Phase.COPYING)),
            disks=put(world.disks, target, Disk.PART),
        )

    def _look(self, world: World, task: Task) -> World:
        return self._answered(world, task, world.guests[task.node])

    def _start(self, world: World, task: Task) -> World:
        """Let go on what stands still, and boot what is off; what is not there is an error."""
        guest = world.guests[task.node]
        if guest is Guest.RUNNING:
            return self._answered(world, task, None)
        if guest in {Guest.NONE, Guest.COMING} or world.disks[task.node] is Disk.NONE:
            return world.without(task)
        return self._answered(world.runs(task.node), task, None)

    def _destroy(self, world: World, task: Task) -> World:
        if world.guests[task.node] is not Guest.NONE:
            world = world.has(task.node, Guest.OFF)
        return self._answered(world, task, None)

    def _define(self, world: World, task: Task) -> World:
        """Files that are there stay; where there are none, the disk is empty."""
        node = task.node
        if world.disks[node] is Disk.NONE and self.misses_its_disk(task):
            return world.without(task)
        disk = max(world.disks[node], Disk.EMPTY)
        world = world._replace(disks=put(world.disks, node, disk))
        return self._answered(world.has(node, Guest.OFF), task, None)

    def misses_its_disk(self, task: Task) -> bool:
        """A VM that has a copy gets no new disk: see `check_disk`."""
        vm = self._states.vm(task.read)
        return vm is not None and vm.has_copy

    def _set_aside(self, world: World, task: Task) -> World:
        node = task.node
        world = world._replace(old=put(world.old, node, False))
        return self._answered(world._replace(disks=put(world.disks, node, Disk.NONE)), task, None)

    def _take_copy(self, world: World, task: Task) -> World:
        """Once it is in place, that is all that there is to do."""
        node = task.node
        if world.disks[node] not in {Disk.NONE, Disk.NEWEST} and not world.excused:
            raise Broken(f"a disk on n{node + 1} is in the way of the copy")
        return self._answered(world._replace(disks=put(world.disks, node, Disk.NEWEST)), task, None)

    def _undefine(self, world: World, task: Task) -> World:
        return self._answered(world.removed(task.node), task, None)

    def _receive(self, world: World, task: Task) -> World:
        """Remove what is there, and make an empty disk."""
        node = task.node
        world = world.removed(node)
        disks = put(world.disks, node, Disk.EMPTY)
        offers = put(world.offers, node, task.operation)
        return self._answered(world._replace(disks=disks, offers=offers), task, None)

    def stops(self, world: World) -> Iterator[Move]:
        """A source has heard that the guest is to stay, and it is not too late."""
        for source, job in enumerate(world.jobs):
            if job is None or job.phase is Phase.ANSWERING:
                continue
            for task in world.tasks:
                if task.node == source and task.answers and task.answers[-1] == "sending":
                    one = self._states.operation(world.log, task.operation)
                    vm = self._states.vm(world.log)
                    if vm is not None and abort_reason(one, vm):
                        ended = hypervisor.broken(world, source, hypervisor.ENDED)
                        yield "the guest is to stay", ended


def _with(world: World, task: Task) -> World:
    return world._replace(tasks=tuple(sorted((*world.tasks, task))))


def _word(step: Propose) -> str:
    state = getattr(step.body, "state", "")
    return f"{type(step.body).__name__} {state.value if isinstance(state, OperationState) else ''}"
