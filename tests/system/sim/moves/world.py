"""The model checker's state: one VM on several hosts, with its disks, tasks and pending messages.

The model does not track individual writes, only whether a disk has all of them. Once the guest runs
on a host, every other disk is outdated.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, NamedTuple

from blixard.model.replicated.commands import Body
from tests.system.sim.model_check import InvariantError


class Guest(IntEnum):
    """The state of the VM's domain on a host."""

    NONE = 0
    OFF = 1
    CRASHED = 2  # its process was killed
    RUNNING = 3
    SENT = 4  # paused while the hypervisor sends it
    INCOMING = 5  # partially received
    ARRIVED = 6  # completely received and paused


class Disk(IntEnum):
    """The state of the VM's disk on a host."""

    NONE = 0
    EMPTY = 1  # newly created
    PART = 2  # partially transferred
    BEHIND = 3  # complete, but without the guest's later writes on another host
    NEWEST = 4


class Phase(IntEnum):
    """The progress of an outgoing transfer."""

    COPYING = 0
    SWITCHING = 1  # the guest is paused on the source
    ANSWERING = 2  # the target has the guest, but the source does not know yet
    TEARDOWN = 3  # the source has confirmed the transfer and killed its QEMU; its domain remains


class Job(NamedTuple):
    """A transfer in progress. It continues even if the daemon that started it ends."""

    target: int
    phase: Phase


class Task(NamedTuple):
    """A daemon's work for an operation, or as the VM's worker if `operation` is ''.

    The task was planned on the replicated state `read`. `answers` holds its steps' results so far.
    """

    node: int
    operation: str
    program: str
    read: int
    answers: tuple[Any, ...] = ()


class Budget(NamedTuple):
    """How many more events of each kind can occur. `all` limits their total."""

    all: int = 0
    migrations: int = 0
    requests: int = 0  # cancel, power off, delete
    faults: int = 0  # of hypervisors and their connections
    kills: int = 0  # of daemons
    late: int = 0  # proposals that are committed after their proposer timed out
    powered_off: int = 0  # hosts that lose their power
    losses: int = 0  # hosts without power that never come back
    expiries: int = 0  # missed deadlines although both nodes respond
    false_fencings: int = 0  # a running host is reported as off
    recoveries: int = 0  # failovers; if set, the VM has replicas on n2 and n3

    @classmethod
    def of(cls, events: int, recoveries: int = 0) -> Budget:
        """Return a budget of `events` events of any kind."""
        kinds = cls(
            events,
            migrations=2,
            requests=2,
            faults=2,
            kills=2,
            late=2,
            powered_off=1,
            false_fencings=1,
        )
        kinds = kinds._replace(losses=0 if recoveries else 1, expiries=1)
        return kinds._replace(recoveries=recoveries, powered_off=max(1, recoveries))


class World(NamedTuple):
    """One state of the model. All fields are small and hashable.

    :param log: the newest replicated state.
    :param known: the state that the VM's worker on each node uses. It is 0 if the worker has no
        work or its daemon has just started.
    :param offers: the operation that each target has prepared for, until the source asks for it.
    :param delayed: proposals in flight whose proposers have timed out.
    :param false_fencing: an operator reported a running host as off.
    :param cut: a host fault stopped the guest, and the guest does not have to be restarted.
    :param old: the nodes that had the VM's disk at a failover and have not set it aside yet.
    :param lost: the host that never returns, or -1.
    :param replicas: the nodes that have the files of a replica.
    :param split: the nodes on which the disk's changes are in an overlay.
    """

    log: int
    known: tuple[int, ...]
    guests: tuple[Guest, ...]
    disks: tuple[Disk, ...]
    jobs: tuple[Job | None, ...]
    budget: Budget
    tasks: tuple[Task, ...] = ()
    offers: tuple[str, ...] = ("", "", "")
    powered_off: tuple[bool, ...] = (False, False, False)
    delayed: tuple[tuple[int, Body], ...] = ()
    false_fencing: bool = False
    cut: bool = False
    old: tuple[bool, ...] = (False, False, False)
    lost: int = -1
    replicas: tuple[bool, ...] = (False, False, False)
    split: tuple[bool, ...] = (False, False, False)

    def spend(self, kind: str) -> World | None:
        """Spend one event of a kind. Return None if the budget does not allow it."""
        budget = self.budget
        if not budget.all or not getattr(budget, kind):
            return None
        return self._replace(
            budget=budget._replace(all=budget.all - 1, **{kind: getattr(budget, kind) - 1})
        )

    def with_known_state(self, node: int, state: int) -> World:
        """Set the state that the VM's worker on a node uses."""
        if self.known[node] == state:
            return self
        return self._replace(known=put(self.known, node, state))

    def without(self, task: Task) -> World:
        """Remove a finished task."""
        return self._replace(tasks=tuple(other for other in self.tasks if other is not task))

    def answered(self, task: Task, answer: Any) -> World:
        """Give a task the result of its step."""
        advanced = task._replace(answers=(*task.answers, answer))
        return self._replace(
            tasks=tuple(sorted(advanced if other is task else other for other in self.tasks))
        )

    def with_guest(self, node: int, guest: Guest) -> World:
        """Set a guest's state on a host. Use `runs` to make the guest run."""
        return self._replace(guests=put(self.guests, node, guest))

    def runs(self, node: int) -> World:
        """Make the guest run and write on a node. :raises InvariantError: if that is unsafe."""
        if not self.false_fencing:
            for other, guest in enumerate(self.guests):
                if other != node and guest is Guest.RUNNING:
                    raise InvariantError(f"the guest runs on n{node + 1} and on n{other + 1}")
            if self.disks[node] is not Disk.NEWEST:
                raise InvariantError(f"the guest runs on n{node + 1} without its latest writes")
        disks = tuple(
            Disk.NEWEST if at == node else min(disk, Disk.BEHIND)
            for at, disk in enumerate(self.disks)
        )
        return self._replace(guests=put(self.guests, node, Guest.RUNNING), disks=disks)

    def removed(self, node: int) -> World:
        """Remove the VM's domain and disk from a host, and end its outgoing transfer."""
        if self.old[node]:
            raise InvariantError(f"the old disk on n{node + 1} is removed")
        return self._replace(
            guests=put(self.guests, node, Guest.NONE),
            disks=put(self.disks, node, Disk.NONE),
            jobs=put(self.jobs, node, None),
            split=put(self.split, node, False),
        )


def put(old: tuple[Any, ...], at: int, new: Any) -> tuple[Any, ...]:
    """Return a copy of a tuple with one element replaced."""
    return (*old[:at], new, *old[at + 1 :])
