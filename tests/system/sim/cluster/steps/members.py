"""A step that removes a node, reinstalls its host, and joins the host again."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.reconcile.deletion import entries
from tests.support.simulation import threads
from tests.support.simulation.host import SimulatedHost
from tests.system.lab.sequences.model import LOCAL_POOL
from tests.system.sim.cluster.actor import Actor, listed_in, step
from tests.system.sim.cluster.checks.waiting import eventually
from tests.system.sim.cluster.steps.faults import victim


@step(0.1, "RemoveMember", "EnterCluster")
def replace_host(actor: Actor) -> None:
    """Earlier work continues meanwhile, but no step begins, because two voters bear no fault."""
    world = actor.world
    with victim(actor, "is lost", is_only_fault=True) as host, listed_in(world.exclusive, actor):
        host.cut_power()
        world.outdated[:] = [name for name in world.outdated if name != host.name]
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


def join_again(actor: Actor, host: SimulatedHost) -> None:
    """Start a host that has no log, and join it to the cluster."""
    with listed_in(actor.world.standalone, host):
        threads.run(host.start())
        eventually(actor.world, "a host cannot join", partial(_join, actor, host))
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


def _join(actor: Actor, host: SimulatedHost) -> Iterator[str]:
    token, _ = actor.admin.create_enrolment(role=actor.world.roles[host.name])
    actor.world.client_of(host).enter_cluster([actor.entry.daemon.addresses["https"]], token)
    yield from ()


def missing_voters(actor: Actor) -> Iterator[str]:
    """Yield the hosts that should vote, but do not."""
    yield from {*actor.world.voters} - {m.name for m in actor.admin.members().members if m.votes}
