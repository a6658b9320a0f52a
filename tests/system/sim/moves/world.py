"""One VM on several hosts as a search sees it: its copies, who is at work, what is still under way.

What a guest writes is not modelled, only whether a disk has all of it: once a guest runs somewhere,
every other disk is behind.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, NamedTuple

from blixard.model.command import Body


class Broken(AssertionError):
    """Something happened that never may."""


class Guest(IntEnum):
    """What a host's hypervisor has of the VM."""

    NONE = 0
    OFF = 1
    CRASHED = 2  # its process was killed
    RUNNING = 3
    SENT = 4  # stands still, for the hypervisor is sending it away
    COMING = 5  # a part of it is here
    ARRIVED = 6  # whole, and stands still


class Disk(IntEnum):
    """What a host has of the VM's files."""

    NONE = 0
    EMPTY = 1  # made anew
    PART = 2  # something of the guest
    BEHIND = 3  # whole, but for what the guest has written elsewhere since
    NEWEST = 4


class Phase(IntEnum):
    """How far a hypervisor is that sends the guest."""

    COPYING = 0
    SWITCHING = 1  # the guest stands still at the source
    ANSWERING = 2  # the target has it whole, and the source has not heard so


class Job(NamedTuple):
    """A guest on its way. It goes on whatever becomes of the daemon that began it."""

    target: int
    phase: Phase


class Task(NamedTuple):
    """What a daemon is doing for an operation, or as the VM's worker where `operation` is ''.

    It was planned on the replicated state `read`. `answers` are what its steps gave so far.
    """

    node: int
    operation: str
    program: str
    read: int
    answers: tuple[Any, ...] = ()


class Left(NamedTuple):
    """What may still happen that is not the way things go: how often each, and `all` together."""

    all: int = 0
    moves: int = 0
    orders: int = 0  # cancel, power off, delete
    faults: int = 0  # of hypervisors, and of the way between them
    kills: int = 0  # of daemons
    late: int = 0  # words that are decided on long after who said them had given them up
    dark: int = 0  # hosts that lose their power
    losses: int = 0  # hosts without power that never come back
    expiries: int = 0  # the leader finds a deadline missed although both ends answer
    lies: int = 0  # a host that runs is said to be off
    recoveries: int = 0  # the VM starts from a copy; with these, it has one on n2 and on n3

    @classmethod
    def of(cls, events: int, recoveries: int = 0) -> Left:
        """So many of all kinds."""
        kinds = cls(events, moves=2, orders=2, faults=2, kills=2, late=2, dark=1, lies=1)
        kinds = kinds._replace(losses=0 if recoveries else 1, expiries=1)
        return kinds._replace(recoveries=recoveries, dark=max(1, recoveries))


class World(NamedTuple):
    """A moment. Everything in it is small and hashable.

    `log` is the newest replicated state. `known` is the one that the VM's worker on each node goes
    by; 0 where it has nothing to do, or its daemon has just started. `offers` name the operation
    for whose guest a target has made ready, until its source asks for that. `letters` are proposals
    on their way whose senders have given them up. `excused`: a person said of a host that runs that
    it is off. `cut`: a guest was switched off by what was done to its host, and nobody has to start
    it. `old`: the nodes whose disk was the VM's when that was recovered, until they set it aside.
    `lost`: the host that never comes back, -1 for none.
    """

    log: int
    known: tuple[int, ...]
    guests: tuple[Guest, ...]
    disks: tuple[Disk, ...]
    jobs: tuple[Job | None, ...]
    left: Left
    tasks: tuple[Task, ...] = ()
    offers: tuple[str, ...] = ("", "", "")
    dark: tuple[bool, ...] = (False, False, False)
    letters: tuple[tuple[int, Body], ...] = ()
    excused: bool = False
    cut: bool = False
    old: tuple[bool, ...] = (False, False, False)
    lost: int = -1

    def less(self, what: str) -> World | None:
        """The world in which one thing less may happen; None where it may not happen."""
        left = self.left
        if not left.all or not getattr(left, what):
            return None
        return self._replace(
            left=left._replace(all=left.all - 1, **{what: getattr(left, what) - 1})
        )

    def knowing(self, node: int, state: int) -> World:
        """A daemon has heard what the VM's worker there goes by."""
        if self.known[node] == state:
            return self
        return self._replace(known=put(self.known, node, state))

    def without(self, task: Task) -> World:
        """A task is over."""
        return self._replace(tasks=tuple(one for one in self.tasks if one is not task))

    def answered(self, task: Task, answer: Any) -> World:
        """A task has got the answer to its step."""
        on = task._replace(answers=(*task.answers, answer))
        return self._replace(tasks=tuple(sorted(on if one is task else one for one in self.tasks)))

    def has(self, node: int, guest: Guest) -> World:
        """A host's guest is in another state, and does not begin to run by that."""
        return self._replace(guests=put(self.guests, node, guest))

    def runs(self, node: int) -> World:
        """A guest runs from now on, and writes. :raises Broken: where it must not."""
        if not self.excused:
            for other, guest in enumerate(self.guests):
                if other != node and guest is Guest.RUNNING:
                    raise Broken(f"the guest runs on n{node + 1} and on n{other + 1}")
            if self.disks[node] is not Disk.NEWEST:
                raise Broken(f"the guest runs on n{node + 1} without what it had written")
        disks = tuple(
            Disk.NEWEST if at == node else min(disk, Disk.BEHIND)
            for at, disk in enumerate(self.disks)
        )
        return self._replace(guests=put(self.guests, node, Guest.RUNNING), disks=disks)

    def removed(self, node: int) -> World:
        """A host has nothing of the VM any more; what it was sending ends."""
        if self.old[node]:
            raise Broken(f"the old disk on n{node + 1} is removed")
        return self._replace(
            guests=put(self.guests, node, Guest.NONE),
            disks=put(self.disks, node, Disk.NONE),
            jobs=put(self.jobs, node, None),
        )


def put(old: tuple[Any, ...], at: int, new: Any) -> tuple[Any, ...]:
    """A tuple with another value at one place."""
    return (*old[:at], new, *old[at + 1 :])
