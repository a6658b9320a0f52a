"""A model of the hypervisors during a migration, based on the observed behaviour of libvirt."""

from __future__ import annotations

from collections.abc import Iterator

from tests.system.sim.moves.world import Guest, Job, Phase, World, put

Transition = tuple[str, World]
SENT, FAILED, ENDED = True, "failed", False
"""The results of `send`: the guest has left, the transfer failed, or it was aborted."""


def progress(world: World) -> Iterator[Transition]:
    """Yield the progress of each transfer in the absence of faults."""
    for source, job in enumerate(world.jobs):
        if job is None or world.powered_off[source]:
            continue
        if job.phase < Phase.ANSWERING and world.guests[job.target] is not Guest.INCOMING:
            yield "the target does not take the guest", interrupted(world, source, FAILED)
        elif job.phase is Phase.COPYING:
            paused = world.with_guest(source, Guest.SENT)
            yield "the guest is paused", _with_phase(paused, source, Phase.SWITCHING)
        elif job.phase is Phase.SWITCHING:
            arrived = world.with_guest(job.target, Guest.ARRIVED)
            disks = put(world.disks, job.target, world.disks[source])
            complete = _with_phase(arrived._replace(disks=disks), source, Phase.ANSWERING)
            yield "the target has the complete guest", complete
        else:
            yield (
                "the guest is gone at the source",
                finished(world.with_guest(source, Guest.NONE), source, SENT),
            )
            if job.phase is Phase.ANSWERING:
                yield "the source confirms the transfer", confirmed(world, source)


def confirmed(world: World, source: int) -> World:
    """Kill the source's QEMU, and tell the waiting task that the guest has left.

    The job continues. Until it has removed the domain, the domain looks like one that has crashed.
    """
    world = _with_phase(world.with_guest(source, Guest.CRASHED), source, Phase.TEARDOWN)
    return _answer_sender(world, source, SENT)


def failures(world: World) -> Iterator[Transition]:
    """Yield the faults observed with libvirt that leave distinct states."""
    spent = world.spend("faults")
    if spent is None:
        return
    for source, job in enumerate(world.jobs):
        if job is None or world.powered_off[source]:
            continue
        if job.phase is Phase.TEARDOWN:
            yield "libvirtd dies before it removes the domain", finished(spent, source, FAILED)
        elif job.phase is Phase.ANSWERING:
            yield (
                "the response is lost, and the source resumes",
                finished(spent.runs(source), source, FAILED),
            )
            yield "the response is lost, and both stay paused", finished(spent, source, FAILED)
        else:
            yield "the connection breaks", interrupted(spent, source, FAILED)
            crashed = interrupted(spent.with_guest(source, Guest.CRASHED), source, FAILED)
            yield "the source's process is killed", crashed
    for node, guest in enumerate(world.guests):
        if guest is Guest.ARRIVED:
            yield f"the process on n{node + 1} is killed", spent.with_guest(node, Guest.CRASHED)


def interrupted(world: World, source: int, answer: object) -> World:
    """End a job before the transfer is complete. The target drops the guest, and the source
    resumes.
    """
    job = world.jobs[source]
    assert job is not None
    if world.guests[job.target] is Guest.INCOMING:
        world = world.with_guest(job.target, Guest.NONE)
    if world.guests[source] is Guest.SENT:
        world = world.runs(source)
    return finished(world, source, answer)


def finished(world: World, source: int, answer: object) -> World:
    """End a job and give its result to the waiting task."""
    return _answer_sender(world._replace(jobs=put(world.jobs, source, None)), source, answer)


def _answer_sender(world: World, source: int, answer: object) -> World:
    for task in world.tasks:
        if task.node == source and task.answers and task.answers[-1] == "sending":
            return world.answered(task, answer)
    return world


def _with_phase(world: World, source: int, phase: Phase) -> World:
    job = world.jobs[source]
    assert job is not None
    return world._replace(jobs=put(world.jobs, source, Job(job.target, phase)))
