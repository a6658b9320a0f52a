"""What comes from outside: orders, daemons that end, hosts without power, words that come late."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord, OperationState
from blixard.model.vm import Power, VmState
from blixard.reconcile.migration.deadlines import Elapsed, active_migrations, expiry_command
from tests.system.sim.moves import hypervisor
from tests.system.sim.moves.cluster import NODES, VM, States
from tests.system.sim.moves.hypervisor import Move
from tests.system.sim.moves.world import Disk, Guest, World, put


class People:
    """They order moves between some of the nodes, and whatever else a world still allows."""

    def __init__(self, states: States, nodes: int) -> None:
        self._states = states
        self._nodes = nodes

    def moves(self, world: World) -> Iterator[Move]:
        """Everything that may happen from outside."""
        yield from self._letters(world)
        if not world.left.all:
            return
        yield from self._orders(world)
        yield from self._meddles(world)
        yield from self._kills(world)
        yield from self._expires_early(world)
        yield from self._resolves(world)
        yield from self._recovers(world)

    def mends(self, world: World) -> Iterator[Move]:
        """Hosts that get their power back: that always comes, except for a lost host."""
        for node, dark in enumerate(world.dark):
            if dark and node != world.lost:
                lit = world._replace(dark=put(world.dark, node, False))
                yield (
                    f"n{node + 1} has power",
                    self._silent(lit, node, silent=False),
                )

    def deadlines(self, world: World) -> Iterator[Move]:
        """The leader's deadline for a node that has no power: it passes without anybody's doing."""
        if any(world.dark):
            yield from self._expires(world, Elapsed(progress=0.0, obstacle=inf))

    def _expires_early(self, world: World) -> Iterator[Move]:
        """Safety must not depend on time: any deadline can pass at any moment."""
        if (spent := world.less("expiries")) is not None:
            yield from self._expires(spent, Elapsed(progress=inf, obstacle=inf))

    def _expires(self, world: World, elapsed: Elapsed) -> Iterator[Move]:
        state = self._states[world.log]
        for migration in active_migrations(state):
            if body := expiry_command(state, migration, elapsed, 0):
                # One reason for all: worlds that differ only in a text are the same.
                yield from self._told(world, f"{body.id} expires", replace(body, reason="overdue"))

    def _letters(self, world: World) -> Iterator[Move]:
        for at, (node, body) in enumerate(world.letters):
            rest = world.letters[:at] + world.letters[at + 1 :]
            said = self._states.after(world.log, node, body)
            if said.taken:
                word = type(body).__name__, getattr(body, "state", "")
                yield f"a late {word} is taken", world._replace(log=said.state, letters=rest)

    def _orders(self, world: World) -> Iterator[Move]:
        state = self._states[world.log]
        vm = state.vms.get(VM)
        if vm is None:
            return
        if (spent := world.less("moves")) is not None and vm.report.state is VmState.RUNNING:
            for target in NODES[: self._nodes]:
                name = f"o{len(state.operations) + 1}"
                one = OperationRecord(
                    id=name,
                    kind=OperationKind.MIGRATE_VM,
                    vm=VM,
                    name=vm.name,
                    source=vm.node,
                    target=target,
                    way=MigrationWay.LIVE,
                )
                if vm.settled and target != vm.node:
                    body = c.BeginMigration(operation=one, expect_revision=vm.revision)
                    yield from self._told(spent, f"move to {target}", body)
        if (spent := world.less("orders")) is not None:
            for one in state.operations.values():
                if not one.ended:
                    yield from self._told(spent, f"cancel {one.id}", c.CancelOperation(id=one.id))
            if not vm.deleting:
                gone = c.DeleteVm(uuid=VM, stop_force=True, stop_timeout_seconds=0)
                yield from self._told(spent, "delete", gone)
                off = c.ChangeVm(
                    uuid=VM,
                    expect_revision=vm.revision,
                    spec=vm.spec,
                    power=Power.STOPPED,
                    stop_force=True,
                )
                if vm.power is Power.RUNNING:
                    yield from self._told(spent, "power off", off)

    def _told(self, world: World, what: str, body: c.Body) -> Iterator[Move]:
        said = self._states.ordered(world.log, body)
        if said.taken:
            yield f"order: {what}", world._replace(log=said.state)

    def _kills(self, world: World) -> Iterator[Move]:
        if (spent := world.less("kills")) is not None:
            for node in range(self._nodes):
                if (after := killed(spent, node))._replace(left=world.left) != world:
                    yield f"the daemon of n{node + 1} is killed", after
        if (spent := world.less("dark")) is not None:
            for node in range(self._nodes):
                if not world.dark[node]:
                    off = self._silent(dark(spent, node), node, silent=True)
                    yield f"n{node + 1} loses its power", off
                    if off.left.losses:
                        lost = off._replace(lost=node, left=off.left._replace(losses=0))
                        yield f"n{node + 1} is lost for good", lost

    def _meddles(self, world: World) -> Iterator[Move]:
        """Somebody removes a domain by hand, and leaves its disk: before it is sent, that is. Later
        nobody could tell it from one that has gone.
        """
        if (spent := world.less("faults")) is not None:
            for one in self._states[world.log].operations.values():
                source = NODES.index(one.source)
                away = one.ended or one.sending is True or any(world.tasks) or world.letters
                if not away and world.guests[source] is Guest.RUNNING:
                    gone = spent.has(source, Guest.NONE)._replace(cut=True)
                    yield "somebody removes the domain", gone

    def _resolves(self, world: World) -> Iterator[Move]:
        for one in self._states[world.log].operations.values():
            if one.ended or one.state is OperationState.COMPLETING:
                continue
            source = NODES.index(one.source)
            body = c.ResolveOperation(id=one.id)
            if world.dark[source]:
                for what, after in self._told(world, f"the host of {one.id} is off", body):
                    yield what, believed(after, NODES.index(one.target))
            elif (lied := world.less("lies")) is not None:
                lied = self._silent(lied, source, silent=True)
                for what, after in self._told(lied, f"a lie: the host of {one.id} is off", body):
                    yield what, self._silent(after, source, silent=False)._replace(excused=True)

    def _recovers(self, world: World) -> Iterator[Move]:
        """From each copy: where the host is off, is only said to be, or has lost the disk."""
        spent, vm = world.less("recoveries"), self._states.vm(world.log)
        if spent is None or vm is None:
            return
        home = NODES.index(vm.node)
        for copy in vm.kept_standbys:
            body = c.RecoverVm(uuid=VM, expect_revision=vm.revision, node=copy.node)
            said = replace(body, host_is_off=True)
            what = f"recover on {copy.node}"
            if world.dark[home]:
                for move, after in self._told(spent, what, said):
                    yield move, recovered(after, home)
                continue
            if (lied := spent.less("lies")) is not None:
                lied = self._silent(lied, home, silent=True)
                for move, after in self._told(lied, f"a lie: {what}", said):
                    heard = self._silent(recovered(after, home), home, silent=False)
                    yield move, heard._replace(excused=True)
            if not vm.recovering and all(task.node != home for task in world.tasks):
                # It says so on the newest state, and while nobody has a hand on the VM.
                lost = spent.knowing(home, self._states.alike(world.log, home))
                lost = lost._replace(disks=put(spent.disks, home, Disk.NONE))
                lost = lost.has(home, min(lost.guests[home], Guest.OFF))
                for move, after in self._told(lost, f"the disk is lost: {what}", body):
                    yield move, recovered(after, home)

    def _silent(self, world: World, node: int, *, silent: bool) -> World:
        body = c.NoteSilence(node=NODES[node], silent=silent)
        return world._replace(log=self._states.after(world.log, node, body).state)


def killed(world: World, node: int) -> World:
    """A daemon has ended and started: it knows nothing yet. What its hypervisor does goes on."""
    return world._replace(
        known=put(world.known, node, 0),
        tasks=tuple(task for task in world.tasks if task.node != node),
        offers=put(world.offers, node, ""),
    )


def dark(world: World, node: int) -> World:
    """A host has no power: no process is left, and the disks keep what they have."""
    world = killed(world, node)._replace(
        dark=put(world.dark, node, True), jobs=put(world.jobs, node, None), cut=True
    )
    for source, job in enumerate(world.jobs):
        if job is not None and job.target == node and world.guests[source] is Guest.SENT:
            # Whether the target had it whole makes no difference here: nobody says so.
            world = hypervisor.broken(world, source, hypervisor.FAILED)
    guest = world.guests[node]
    if guest is Guest.COMING:
        return world.has(node, Guest.NONE)
    for target, other in enumerate(world.guests):
        if other is Guest.COMING and target != node and not any(world.jobs):
            world = world.has(target, Guest.NONE)
    return world if guest is Guest.NONE else world.has(node, Guest.OFF)


def recovered(world: World, node: int) -> World:
    """The copy is what counts from now on, and the disk of that node is to be kept."""
    return world._replace(
        disks=tuple(min(disk, Disk.BEHIND) for disk in world.disks),
        old=put(world.old, node, world.disks[node] >= Disk.BEHIND),
    )


def believed(world: World, target: int) -> World:
    """The copy that a person chose is what counts, whatever its source has written after it: that
    source runs on by itself where the answer is lost, and may be off before it can say so.
    """
    if world.disks[target] is Disk.BEHIND:
        return world._replace(disks=put(world.disks, target, Disk.NEWEST))
    return world
