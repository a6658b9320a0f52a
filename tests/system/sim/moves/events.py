"""External events: operator requests, daemon crashes, power losses and delayed proposals."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

from msgspec.structs import replace

from blixard.model.operation import MigrationWay, OperationKind, OperationRecord, OperationState
from blixard.model.replicated import commands as c
from blixard.model.vm import Power, VmState
from blixard.reconcile.migration.deadlines import Elapsed, active_migrations, expiry_command
from tests.system.sim.moves import hypervisor
from tests.system.sim.moves.cluster import NODES, VM, States
from tests.system.sim.moves.hypervisor import Transition
from tests.system.sim.moves.world import Disk, Guest, World, put


class ExternalEvents:
    """Generates migrations between the nodes, and the other events that the budget allows."""

    def __init__(self, states: States, nodes: int) -> None:
        self._states = states
        self._nodes = nodes

    def transitions(self, world: World) -> Iterator[Transition]:
        """Yield every possible external event."""
        yield from self._delayed_proposals(world)
        if not world.budget.all:
            return
        yield from self._requests(world)
        yield from self._drift(world)
        yield from self._kills(world)
        yield from self._expires_early(world)
        yield from self._resolves(world)
        yield from self._recovers(world)

    def power_restorations(self, world: World) -> Iterator[Transition]:
        """Yield the return of power, which eventually happens to every host except a lost host."""
        for node, powered_off in enumerate(world.powered_off):
            if powered_off and node != world.lost:
                powered_on = world._replace(powered_off=put(world.powered_off, node, False))
                yield (
                    f"n{node + 1} has power",
                    self._set_unreachable(powered_on, node, silent=False),
                )

    def deadlines(self, world: World) -> Iterator[Transition]:
        """Yield the leader's deadline for a powered-off node, which needs no external event."""
        if any(world.powered_off):
            yield from self._expires(world, Elapsed(progress=0.0, obstacle=inf))

    def _expires_early(self, world: World) -> Iterator[Transition]:
        """Safety must not depend on time: any deadline can pass at any moment."""
        if (spent := world.spend("expiries")) is not None:
            yield from self._expires(spent, Elapsed(progress=inf, obstacle=inf))

    def _expires(self, world: World, elapsed: Elapsed) -> Iterator[Transition]:
        state = self._states[world.log]
        for migration in active_migrations(state):
            if body := expiry_command(state, migration, elapsed, 0):
                # Use a fixed reason, so that worlds that differ only in a message are equal.
                yield from self._request(
                    world, f"{body.id} expires", replace(body, reason="overdue")
                )

    def _delayed_proposals(self, world: World) -> Iterator[Transition]:
        for at, (node, body) in enumerate(world.delayed):
            rest = world.delayed[:at] + world.delayed[at + 1 :]
            result = self._states.after(world.log, node, body)
            if result.accepted:
                command = type(body).__name__, getattr(body, "state", "")
                yield (
                    f"a late {command} is accepted",
                    world._replace(log=result.state, delayed=rest),
                )

    def _requests(self, world: World) -> Iterator[Transition]:
        state = self._states[world.log]
        vm = state.vms.get(VM)
        if vm is None:
            return
        if (spent := world.spend("migrations")) is not None and vm.report.state is VmState.RUNNING:
            for target in NODES[: self._nodes]:
                name = f"o{len(state.operations) + 1}"
                operation = OperationRecord(
                    id=name,
                    kind=OperationKind.MIGRATE_VM,
                    vm=VM,
                    name=vm.name,
                    source=vm.node,
                    target=target,
                    way=MigrationWay.LIVE,
                )
                if vm.settled and target != vm.node:
                    body = c.BeginMigration(operation=operation, expect_revision=vm.revision)
                    yield from self._request(spent, f"migrate to {target}", body)
        if (spent := world.spend("requests")) is not None:
            for operation in state.operations.values():
                if not operation.ended:
                    yield from self._request(
                        spent, f"cancel {operation.id}", c.CancelOperation(id=operation.id)
                    )
            if not vm.deleting:
                gone = c.DeleteVm(uuid=VM, stop_force=True, stop_timeout_seconds=0)
                yield from self._request(spent, "delete", gone)
                off = c.ChangeVm(
                    uuid=VM,
                    expect_revision=vm.revision,
                    spec=vm.spec,
                    power=Power.STOPPED,
                    stop_force=True,
                )
                if vm.power is Power.RUNNING:
                    yield from self._request(spent, "power off", off)

    def _request(self, world: World, label: str, body: c.Body) -> Iterator[Transition]:
        result = self._states.after_request(world.log, body)
        if result.accepted:
            yield f"request: {label}", world._replace(log=result.state)

    def _kills(self, world: World) -> Iterator[Transition]:
        if (spent := world.spend("kills")) is not None:
            for node in range(self._nodes):
                if (after := killed(spent, node))._replace(budget=world.budget) != world:
                    yield f"the daemon of n{node + 1} is killed", after
        if (spent := world.spend("powered_off")) is not None:
            for node in range(self._nodes):
                if not world.powered_off[node]:
                    off = self._set_unreachable(powered_off(spent, node), node, silent=True)
                    yield f"n{node + 1} loses its power", off
                    if off.budget.losses:
                        lost = off._replace(lost=node, budget=off.budget._replace(losses=0))
                        yield f"n{node + 1} is lost permanently", lost

    def _drift(self, world: World) -> Iterator[Transition]:
        """Yield the manual removal of a domain that leaves its disk.

        This happens only before the transfer. Later it is indistinguishable from a completed
        transfer.
        """
        if (spent := world.spend("faults")) is not None:
            for operation in self._states[world.log].operations.values():
                source = NODES.index(operation.source)
                away = (
                    operation.ended
                    or operation.sending is True
                    or any(world.tasks)
                    or world.delayed
                )
                if not away and world.guests[source] is Guest.RUNNING:
                    gone = spent.with_guest(source, Guest.NONE)._replace(cut=True)
                    yield "the domain is removed manually", gone

    def _resolves(self, world: World) -> Iterator[Transition]:
        for operation in self._states[world.log].operations.values():
            if operation.ended or operation.state is OperationState.COMPLETING:
                continue
            source = NODES.index(operation.source)
            body = c.ResolveOperation(id=operation.id)
            if world.powered_off[source]:
                for label, after in self._request(
                    world, f"the host of {operation.id} is off", body
                ):
                    yield label, resolved(after, NODES.index(operation.target))
            elif (falsely_fenced := world.spend("false_fencings")) is not None:
                falsely_fenced = self._set_unreachable(falsely_fenced, source, silent=True)
                for label, after in self._request(
                    falsely_fenced, f"false fencing: the host of {operation.id} is off", body
                ):
                    yield (
                        label,
                        self._set_unreachable(after, source, silent=False)._replace(
                            false_fencing=True
                        ),
                    )

    def _recovers(self, world: World) -> Iterator[Transition]:
        """Yield a failover to each replica: the host is off, is falsely reported off, or lost the
        disk.
        """
        spent, vm = world.spend("recoveries"), self._states.vm(world.log)
        if spent is None or vm is None:
            return
        home = NODES.index(vm.node)
        for replica in vm.kept_standbys:
            body = c.RecoverVm(uuid=VM, expect_revision=vm.revision, node=replica.node)
            result = replace(body, host_is_off=True)
            label = f"recover on {replica.node}"
            if world.powered_off[home]:
                for transition, after in self._request(spent, label, result):
                    yield transition, recovered(after, home)
                continue
            if (falsely_fenced := spent.spend("false_fencings")) is not None:
                falsely_fenced = self._set_unreachable(falsely_fenced, home, silent=True)
                for transition, after in self._request(
                    falsely_fenced, f"false fencing: {label}", result
                ):
                    reachable = self._set_unreachable(recovered(after, home), home, silent=False)
                    yield transition, reachable._replace(false_fencing=True)
            if not vm.recovering and all(task.node != home for task in world.tasks):
                # The node reports the loss on the newest state, while no task works on the VM.
                lost = spent.with_known_state(home, self._states.canonical(world.log, home))
                lost = lost._replace(disks=put(spent.disks, home, Disk.NONE))
                lost = lost.with_guest(home, min(lost.guests[home], Guest.OFF))
                for transition, after in self._request(lost, f"the disk is lost: {label}", body):
                    yield transition, recovered(after, home)

    def _set_unreachable(self, world: World, node: int, *, silent: bool) -> World:
        body = c.NoteSilence(node=NODES[node], silent=silent)
        return world._replace(log=self._states.after(world.log, node, body).state)


def killed(world: World, node: int) -> World:
    """Restart a daemon, which loses its state. Its hypervisor's jobs continue."""
    return world._replace(
        known=put(world.known, node, 0),
        tasks=tuple(task for task in world.tasks if task.node != node),
        offers=put(world.offers, node, ""),
    )


def powered_off(world: World, node: int) -> World:
    """Cut a host's power. All its processes end, and its disks are preserved."""
    world = killed(world, node)._replace(
        powered_off=put(world.powered_off, node, True), jobs=put(world.jobs, node, None), cut=True
    )
    for source, job in enumerate(world.jobs):
        if job is not None and job.target == node and world.guests[source] is Guest.SENT:
            # Whether the target had received the complete guest is irrelevant: it cannot report
            # that.
            world = hypervisor.interrupted(world, source, hypervisor.FAILED)
    guest = world.guests[node]
    if guest is Guest.INCOMING:
        return world.with_guest(node, Guest.NONE)
    for target, other in enumerate(world.guests):
        if other is Guest.INCOMING and target != node and not any(world.jobs):
            world = world.with_guest(target, Guest.NONE)
    return world if guest is Guest.NONE else world.with_guest(node, Guest.OFF)


def recovered(world: World, node: int) -> World:
    """Make the replica the authoritative disk, and mark the node's old disk to be kept."""
    return world._replace(
        disks=tuple(min(disk, Disk.BEHIND) for disk in world.disks),
        old=put(world.old, node, world.disks[node] >= Disk.BEHIND),
    )


def resolved(world: World, target: int) -> World:
    """Make the disk that the operator chose authoritative, even if the source wrote after it.

    The source resumes the guest if the response is lost, and can lose power before it reports that.
    """
    if world.disks[target] is Disk.BEHIND:
        return world._replace(disks=put(world.disks, target, Disk.NEWEST))
    return world
