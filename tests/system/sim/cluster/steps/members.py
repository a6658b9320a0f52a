"""Steps in which a host loses its Raft log or its disks, and joins again."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from blixard.daemon.joining.rejoin import rejoin
from blixard.model.errors import BlixardError, Code
from blixard.reconcile.deletion import entries
from blixard.state.activities.vm_activities import activities
from blixard.state.pools.disks import retained_disk, root_disk, volume_disk
from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.system.lab.sequences.model import LOCAL_POOL
from tests.system.sim.cluster.actor import Actor, listed_in, require, step
from tests.system.sim.cluster.checks.waiting import eventually
from tests.system.sim.cluster.steps.faults import victim


@step(0.1, "RemoveMember", "EnterCluster")
def replace_host(actor: Actor) -> None:
    """Earlier work continues meanwhile, but no step begins, because two voters bear no fault."""
    world = actor.world
    with victim(actor, "is lost", is_only_fault=True) as host, listed_in(world.exclusive, actor):
        host.cut_power()
        _install_current_version(actor, host)
        actor.keep_fault(5, 25)
        eventually(world, "a node cannot be removed", partial(_remove, actor, host))
        if _is_member(actor, host):
            threads.run(host.start())
            return
        world.data.losses.orphaned.update(_staged_volumes(host))
        _discard_trash(host)
        for directory in (host.data_dir, *world.root.glob(f"{LOCAL_POOL}/*-{host.name}")):
            shutil.rmtree(directory)
        join_again(actor, host)
        eventually(world, "a new node gets no vote", partial(missing_voters, actor))


@step(0.1)
def lose_raft_log(actor: Actor) -> None:
    """The guests keep running, unless their lease ends."""
    world = actor.world
    with (
        victim(actor, "loses its Raft log", is_only_fault=True) as host,
        listed_in(world.exclusive, actor),
    ):
        host.kill()
        shutil.rmtree(host.data_dir / "raft")
        _install_current_version(actor, host)
        actor.keep_fault(1, 1, 25, 65)
        eventually(world, "a host cannot replace its member", partial(_rejoin, actor, host))
        threads.run(host.start())
        eventually(world, "a replacement never ends", partial(_replacing, actor, host))


@step(0.1)
def lose_system_disk(actor: Actor) -> None:
    """The pools survive. The host is idle, because the staged files of its work would be lost."""
    world = actor.world
    actor.wait_for(lambda: not world.faulty and _idle_hosts(actor), 60)
    require(not world.faulty)
    host = world[actor.pick(_idle_hosts(actor))]
    actor.did(f"{host.name} loses its system disk")
    with listed_in(world.faulty, host.name), listed_in(world.exclusive, actor):
        host.cut_power()
        world.data.losses.destroyed.update(_disks_in_data_directory(actor, host))
        world.data.losses.reinstalled.add(host.name)
        _discard_trash(host)
        shutil.rmtree(host.data_dir)
        _install_current_version(actor, host)
        actor.keep_fault(1, 25, 65)
        # The entry is chosen now, because the host itself could be chosen once it serves again.
        actor.did(f"joins through {actor.entry.name}")
        join_again(actor, host, replaces=True)
        eventually(world, "a replacement never ends", partial(_replacing, actor, host))


def _install_current_version(actor: Actor, host: SimulatedHost) -> None:
    """A simulated join always announces the current feature level."""
    actor.world.outdated[:] = [name for name in actor.world.outdated if name != host.name]


def _idle_hosts(actor: Actor) -> list[str]:
    state = actor.state
    moves = [move for move in state.operations.values() if not move.ended or move.leftovers]
    busy = {
        *(vm.node for vm in state.vms.values() if activities(state, vm) or not vm.settled),
        *(volume.node for volume in state.volumes.values() if volume.move or not volume.settled),
        *(node for move in moves for node in (move.source, move.target)),
        *(job.node for job in state.backup_operations.values() if not job.ended),
        *(old_disk.node for old_disk in state.old_disks.values() if old_disk.awaited),
    }
    return [name for name in actor.world.hosts if name not in busy]


def _disks_in_data_directory(actor: Actor, host: SimulatedHost) -> Iterator[str]:
    state = actor.state
    disks = (
        *map(root_disk, state.vms.values()),
        *map(volume_disk, state.volumes.values()),
        *map(retained_disk, state.deleted_vms.values()),
    )
    return (disk.ref.uuid for disk in disks if disk.node == host.name and not disk.location.pool)


def _rejoin(actor: Actor, host: SimulatedHost) -> Iterator[str]:
    token, _ = actor.admin.create_enrolment(replaces=host.name)
    threads.run(rejoin(host.load_settings(), [actor.entry.daemon.addresses["https"]], token))
    yield from ()


def _replacing(actor: Actor, host: SimulatedHost) -> Iterator[str]:
    yield from missing_voters(actor)
    if unscanned := actor.state.members[host.name].unscanned:
        yield f"{host.name} has not scanned {unscanned}"


def join_again(actor: Actor, host: SimulatedHost, *, replaces: bool = False) -> None:
    """Start a host that has no log, and join it to the cluster."""
    with listed_in(actor.world.standalone, host):
        threads.run(host.start())
        eventually(actor.world, "a host cannot join", partial(_join, actor, host, replaces))
        threads.run(host.restart_after_join())


def _discard_trash(host: SimulatedHost) -> None:
    """The manual leaves to the operator the trash that a lost node has in a shared pool."""
    for entry in entries.load_all(host.data_dir / "trash").values():
        for path in (Path(part.path) for part in entry.trashed_parts):
            shutil.rmtree(path, ignore_errors=True)
            path.unlink(missing_ok=True)


def _staged_volumes(host: SimulatedHost) -> Iterator[str]:
    """A volume that is completely restored, but not recorded yet, becomes an orphaned disk."""
    for marker in host.data_dir.glob("vms/restoring-*/volume-*"):
        yield marker.stem.removeprefix("volume-")


def _is_member(actor: Actor, host: SimulatedHost) -> bool:
    return any(member.name == host.name for member in actor.state.members.values())


def _remove(actor: Actor, host: SimulatedHost) -> Iterator[str]:
    """Give up if a rule refuses the removal, such as that of deletion protection."""
    try:
        actor.admin.remove_member(host.name, data_lost=True)
    except BlixardError as error:
        if error.code not in {Code.FAILED_PRECONDITION, Code.NOT_FOUND}:
            yield error.message


def _join(actor: Actor, host: SimulatedHost, replaces: bool) -> Iterator[str]:
    options = {"replaces": host.name} if replaces else {"role": actor.world.roles[host.name]}
    token, _ = actor.admin.create_enrolment(**options)
    actor.world.client_of(host).enter_cluster([actor.entry.daemon.addresses["https"]], token)
    yield from ()


def missing_voters(actor: Actor) -> Iterator[str]:
    """Yield the hosts that should vote, but do not."""
    yield from {*actor.world.voters} - {m.name for m in actor.admin.members().members if m.votes}
