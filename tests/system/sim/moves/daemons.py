"""The transitions that each node's daemon can make in a world."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any

from blixard.model.operation import OperationState
from blixard.reconcile.migration.plan import Step, abort_reason, next_step
from tests.system.sim.model_check import InvariantError
from tests.system.sim.moves import hypervisor, replicas
from tests.system.sim.moves.cluster import NODES, States
from tests.system.sim.moves.hypervisor import Transition
from tests.system.sim.moves.programs import PROGRAMS, Propose, StepContext, has_work
from tests.system.sim.moves.world import Disk, Guest, Job, Phase, Task, World, put


class Daemons:
    """The daemons of all nodes, which refer to states by number."""

    def __init__(self, states: States) -> None:
        self._states = states
        self._next = lru_cache(maxsize=None)(self._next_of)
        self._plan = lru_cache(maxsize=None)(self._planned)
        self._works = lru_cache(maxsize=None)(self._has_work)

    def transitions(self, world: World) -> Iterator[Transition]:
        """Yield the daemons' transitions in the absence of faults."""
        for node in range(len(world.known)):
            if world.powered_off[node]:
                continue
            if (updated := self._catch_up(world, node)) is not world:
                yield f"n{node + 1} catches up with the log", updated
            if self.may_begin(world, node):
                yield from self._begin(world, node)
        for task in world.tasks:
            yield from self._next_steps(world, task)

    def may_begin(self, world: World, node: int) -> bool:
        """Return whether a node can start a task. It runs one task per VM: see `VmLocks`."""
        return all(task.node != node for task in world.tasks)

    def readable_states(self, world: World) -> Iterable[int]:
        """Return the states that a step can be planned on. A daemon first performs a read index."""
        return (world.log,)

    def _catch_up(self, world: World, node: int) -> World:
        return world.with_known_state(node, self._states.canonical(world.log, node))

    def _begin(self, world: World, node: int) -> Iterator[Transition]:
        busy = {task.operation for task in world.tasks if task.node == node}
        fresh = self._catch_up(world, node)
        for read in self.readable_states(world):
            for name in self._states[read].operations:
                step = self._plan(read, name, node)
                if step is Step.NOTHING or name in busy:
                    continue
                if step is Step.WATCH and not self._has_unreported_arrival(world, read, name, node):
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
        """Withdraw the target's previous offer when it prepares again."""
        return world._replace(offers=put(world.offers, node, ""))

    def _has_unreported_arrival(self, world: World, read: int, name: str, node: int) -> bool:
        operation = self._states.operation(read, name)
        return operation.arrived is not True and world.guests[node] is Guest.ARRIVED

    def _planned(self, read: int, name: str, node: int) -> Step:
        operation, vm = self._states.operation(read, name), self._states.vm(read)
        if vm is None and not operation.ended:
            return Step.NOTHING  # the real daemon can only report an error repeatedly
        return next_step(operation, vm, NODES[node])

    def _has_work(self, read: int, node: int, guest: Guest) -> bool:
        vm = self._states.vm(read)
        return vm is not None and has_work(vm, guest)

    # Single steps of a running task.

    def _next_of(self, task: Task) -> Any:
        """Return the task's next step, or None if the task is finished."""
        state = self._states[task.read]
        operation, vm = state.operations.get(task.operation), self._states.vm(task.read)
        context = StepContext(operation, vm, NODES[task.node], old_disk=task.operation)
        program = PROGRAMS[task.program](context)
        try:
            step = next(program)
            for answer in task.answers:
                if answer != "sending":
                    step = program.send(answer)
        except StopIteration:
            return None
        return step

    def _next_steps(self, world: World, task: Task) -> Iterator[Transition]:
        step = self._next(task)
        name = f"n{task.node + 1}"
        if isinstance(step, Propose):
            result = self._states.after(world.log, task.node, step.body)
            after = self._catch_up(world._replace(log=result.state), task.node)
            yield f"{name} proposes {_describe(step)}", self._answered(after, task, result.accepted)
            if (spent := world.spend("late")) is not None:
                late = spent._replace(delayed=(*spent.delayed, (task.node, step.body)))
                yield f"{name} gets no response to {_describe(step)}", late.without(task)
        elif step.what in replicas.STEPS:
            after = replicas.STEPS[step.what](world, task.node)
            yield f"{name}: {step.what}", self._answered(after, task, None)
        else:
            done = getattr(self, f"_{step.what}")(world, task)
            if done is not None:
                yield f"{name}: {step.what}", done

    def _answered(self, world: World, task: Task, answer: Any) -> World:
        """Give a task its step's result, and remove the task if that was its last step."""
        advanced = task._replace(answers=(*task.answers, answer))
        return world.without(task) if self._next(advanced) is None else world.answered(task, answer)

    def _recall(self, world: World, task: Task) -> World | None:
        node = task.node
        if world.jobs[node] is not None:
            return None
        if world.guests[node] is Guest.SENT:
            world = world.runs(node)
        return self._answered(world, task, world.guests[node] is not Guest.NONE)

    def _ask(self, world: World, task: Task) -> World | None:
        """Ask the target's daemon to admit the guest."""
        operation = self._states.operation(task.read, task.operation)
        target = NODES.index(operation.target)
        if world.offers[target] != task.operation:
            return self._answered(world, task, answer=False)
        return self._answered(self.take_offer(world, target), task, answer=True)

    def take_offer(self, world: World, target: int) -> World:
        """Consume an offer, which is valid for one attempt."""
        return world._replace(offers=put(world.offers, target, ""))

    def _send(self, world: World, task: Task) -> World | None:
        """Start the transfer. The hypervisor supplies the result when the transfer ends."""
        node = task.node
        if task.answers[-1] == "sending":
            return None
        operation = self._states.operation(task.read, task.operation)
        target = NODES.index(operation.target)
        if world.guests[node] is not Guest.RUNNING or world.powered_off[target]:
            return self._answered(world, task, hypervisor.FAILED)
        now = self._states.operation(world.log, task.operation)
        # The ticket is revoked before the disk is removed.
        if now.ended and world.disks[target] is not Disk.EMPTY:
            return self._answered(world, task, hypervisor.FAILED)
        if world.disks[target] is not Disk.EMPTY:
            raise InvariantError(
                f"stale data of an old disk on {operation.target} reaches the guest"
            )
        world = world.answered(task, "sending").with_guest(target, Guest.INCOMING)
        return world._replace(
            jobs=put(world.jobs, node, Job(target, Phase.COPYING)),
            disks=put(world.disks, target, Disk.PART),
        )

    def _observe(self, world: World, task: Task) -> World:
        return self._answered(world, task, world.guests[task.node])

    def _start(self, world: World, task: Task) -> World:
        """Resume a paused guest or boot a stopped guest. A missing guest ends the task."""
        guest = world.guests[task.node]
        if guest is Guest.RUNNING:
            return self._answered(world, task, None)
        if guest in {Guest.NONE, Guest.INCOMING} or world.disks[task.node] is Disk.NONE:
            return world.without(task)
        if world.split[task.node] and not world.false_fencing:
            raise InvariantError(f"the guest boots on n{task.node + 1} without its overlay")
        return self._answered(world.runs(task.node), task, None)

    def _destroy(self, world: World, task: Task) -> World:
        if world.guests[task.node] is not Guest.NONE:
            world = world.with_guest(task.node, Guest.OFF)
        return self._answered(world, task, None)

    def _define(self, world: World, task: Task) -> World:
        """Define the domain, keeping an existing disk and otherwise creating an empty disk."""
        node = task.node
        if world.disks[node] is Disk.NONE and self.refuses_empty_disk(task):
            return world.without(task)
        disk = max(world.disks[node], Disk.EMPTY)
        world = world._replace(disks=put(world.disks, node, disk))
        return self._answered(world.with_guest(node, Guest.OFF), task, None)

    def refuses_empty_disk(self, task: Task) -> bool:
        """Return whether the VM has a replica and so gets no new disk: see
        `check_root_disk_exists`.
        """
        vm = self._states.vm(task.read)
        return vm is not None and vm.has_copy

    def _set_aside(self, world: World, task: Task) -> World:
        node = task.node
        world = world._replace(old=put(world.old, node, False))
        return self._answered(world._replace(disks=put(world.disks, node, Disk.NONE)), task, None)

    def _promote_replica(self, world: World, task: Task) -> World:
        """Promote the replica to the VM's disk. Repeating this has no further effect."""
        node = task.node
        if world.disks[node] not in {Disk.NONE, Disk.NEWEST} and not world.false_fencing:
            raise InvariantError(f"a disk on n{node + 1} blocks the promotion of the replica")
        return self._answered(world._replace(disks=put(world.disks, node, Disk.NEWEST)), task, None)

    def _undefine(self, world: World, task: Task) -> World:
        return self._answered(world.removed(task.node), task, None)

    def _receive(self, world: World, task: Task) -> World:
        """Remove any existing files, and create an empty disk."""
        node = task.node
        world = world.removed(node)
        disks = put(world.disks, node, Disk.EMPTY)
        offers = put(world.offers, node, task.operation)
        return self._answered(world._replace(disks=disks, offers=offers), task, None)

    def aborts(self, world: World) -> Iterator[Transition]:
        """Yield the transitions in which a source aborts a transfer before it is too late."""
        for source, job in enumerate(world.jobs):
            if job is None or job.phase >= Phase.ANSWERING:
                continue
            for task in world.tasks:
                if task.node == source and task.answers and task.answers[-1] == "sending":
                    operation = self._states.operation(world.log, task.operation)
                    vm = self._states.vm(world.log)
                    if vm is not None and abort_reason(operation, vm):
                        ended = hypervisor.interrupted(world, source, hypervisor.ENDED)
                        yield "the source aborts the transfer", ended


def _with(world: World, task: Task) -> World:
    return world._replace(tasks=tuple(sorted((*world.tasks, task))))


def _describe(step: Propose) -> str:
    state = getattr(step.body, "state", "")
    return f"{type(step.body).__name__} {state.value if isinstance(state, OperationState) else ''}"
