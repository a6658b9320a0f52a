"""What hypervisors do by themselves while they move a guest, as libvirt was seen to do it."""

from __future__ import annotations

from collections.abc import Iterator

from tests.system.sim.moves.world import Guest, Job, Phase, World, put

Move = tuple[str, World]
SENT, FAILED, ENDED = True, "failed", False
"""What `send` gives: the guest is gone here, an error, or it was stopped."""


def goes_on(world: World) -> Iterator[Move]:
    """What follows where nothing goes wrong."""
    for source, job in enumerate(world.jobs):
        if job is None or world.dark[source]:
            continue
        if job.phase is not Phase.ANSWERING and world.guests[job.target] is not Guest.COMING:
            yield "the target does not take the guest", broken(world, source, FAILED)
        elif job.phase is Phase.COPYING:
            standing = world.has(source, Guest.SENT)
            yield "the guest stands still", _in(standing, source, Phase.SWITCHING)
        elif job.phase is Phase.SWITCHING:
            arrived = world.has(job.target, Guest.ARRIVED)
            disks = put(world.disks, job.target, world.disks[source])
            whole = _in(arrived._replace(disks=disks), source, Phase.ANSWERING)
            yield "the target has the guest whole", whole
        else:
            yield (
                "the guest is gone at the source",
                over(world.has(source, Guest.NONE), source, SENT),
            )


def goes_wrong(world: World) -> Iterator[Move]:
    """What was seen of libvirt under faults, as far as it differs in what it leaves."""
    spent = world.less("faults")
    if spent is None:
        return
    for source, job in enumerate(world.jobs):
        if job is None or world.dark[source]:
            continue
        if job.phase is Phase.ANSWERING:
            yield "the answer is lost, the source goes on", over(spent.runs(source), source, FAILED)
            yield "the answer is lost, both stand still", over(spent, source, FAILED)
        else:
            yield "the connection breaks", broken(spent, source, FAILED)
            crashed = broken(spent.has(source, Guest.CRASHED), source, FAILED)
            yield "the source's process is killed", crashed
    for node, guest in enumerate(world.guests):
        if guest is Guest.ARRIVED:
            yield f"the process on n{node + 1} is killed", spent.has(node, Guest.CRASHED)


def broken(world: World, source: int, answer: object) -> World:
    """A job ends before the target has the guest whole: that goes there, and runs on here."""
    job = world.jobs[source]
    assert job is not None
    if world.guests[job.target] is Guest.COMING:
        world = world.has(job.target, Guest.NONE)
    if world.guests[source] is Guest.SENT:
        world = world.runs(source)
    return over(world, source, answer)


def over(world: World, source: int, answer: object) -> World:
    """A job has ended, and who waits for it hears so."""
    world = world._replace(jobs=put(world.jobs, source, None))
    for task in world.tasks:
        if task.node == source and task.answers and task.answers[-1] == "sending":
            return world.answered(task, answer)
    return world


def _in(world: World, source: int, phase: Phase) -> World:
    job = world.jobs[source]
    assert job is not None
    return world._replace(jobs=put(world.jobs, source, Job(job.target, phase)))
