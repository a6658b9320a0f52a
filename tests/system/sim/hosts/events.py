"""Operator requests and faults for simulated hosts."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import ClassVar
from uuid import NAMESPACE_DNS, uuid5

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.fake.migration import REASON_ARRIVED
from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.model.operation import OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmSpec
from blixard.reconcile.migration.deadlines import active_migrations
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from tests.support.clusters.in_process_hosts import SHA
from tests.system.sim.hosts.world import World
from tests.system.sim.nodes.clock import SECOND

EventKind = Callable[["EventGenerator"], None]


class EventGenerator:
    """Generates requests and faults at random, in proportion to their weights."""

    kinds: ClassVar[Mapping[EventKind, float]] = {}
    """Additional event kinds, in the format of `KINDS`."""
    vms_max = 3

    def __init__(self, world: World) -> None:
        self._world, self._random = world, world.random
        self._count = 0
        self._ended = False
        self.weights = {
            kind: weight_max * self._random.random() ** 2
            for kind, weight_max in (KINDS | self.kinds).items()
        }
        self._interval = self._random.choice((0.2, 0.5, 1.5))
        world.log.loss_probability = self._random.choice((0.0, 0.05, 0.3))
        self._failure_probability = self._random.choice((0.0, 0.01, 0.1))
        for host in world.hosts.values():
            host.hypervisor.failure_probability = self._failure_probability
        for _ in range(self._random.choice((1, 2, 3))):
            self.create()
        self._wait()

    def lose_participant(self) -> None:
        """Permanently power off one end of an active migration, or any host if there is none."""
        world = self._world
        active = active_migrations(world.log.state)
        ends = [node for migration in active for node in (migration.source, migration.target)]
        world.lose(world.hosts[self._random.choice(ends or list(world.hosts))])

    def end(self) -> None:
        """Stop generating events, and repair everything except a lost host."""
        self._ended = True
        world = self._world
        world.log.has_leader, world.log.loss_probability, world.election_probability = (
            True,
            0.0,
            0.0,
        )
        for host in world.hosts.values():
            host.hypervisor.failure_probability = 0.0
            world.power_on(host)
            world.start(host)
            if host.daemon is not None and host.daemon.loop.paused:
                host.daemon.loop.resume()

    def _wait(self) -> None:
        after = int(self._interval * SECOND * (0.1 + 2 * self._random.random()))
        self._world.clock.after(after, self._next)

    def _next(self) -> None:
        if not self._ended:
            kinds = list(self.weights)
            self._random.choices(kinds, [self.weights[kind] for kind in kinds])[0](self)
            self._wait()

    def _propose(self, body: c.Body) -> None:
        if self._world.log.has_leader:
            self._world.log.commit(body, "n1")

    def _vm(self) -> VmRecord | None:
        known = self._world.log.state.vms_sorted()
        return self._random.choice(known) if known else None

    # Operator requests.

    def create(self) -> None:
        """Create a running VM."""
        if len(self._world.log.state.vms) >= self.vms_max:
            return
        self._count += 1
        name = f"vm{self._count}"
        vm = VmRecord(
            name=name,
            uuid=str(uuid5(NAMESPACE_DNS, name)),
            spec=VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64, hostname=name),
            node=self._random.choice(list(self._world.hosts)),
            image="tiny:1",
            image_sha256=SHA,
            image_format=ImageFormat.RAW,
            disk_bytes=512,
            power=Power.RUNNING,
            power_generation=1,
        )
        self._propose(c.CreateVm(vm=vm))

    def migrate(self) -> None:
        """Migrate a VM if that is possible, often back to its previous node."""
        if (vm := self._vm()) is None:
            return
        state = self._world.log.state
        before = [
            operation.source for operation in state.operations_sorted() if operation.vm == vm.uuid
        ]
        target = self._random.choice([*self._world.hosts, *before[-1:] * 3])
        request = MigrationRequest(vm=vm.name, target=target, offline=self._random.random() < 0.2)
        try:
            body = plan_migration(state, request)
        except BlixardError:
            return
        name = f"{len(state.operations) + 1:08x}"
        self._propose(replace(body, operation=replace(body.operation, id=name)))

    def cancel(self) -> None:
        """Cancel a random migration, which may already have ended."""
        if known := self._world.log.state.operations_sorted():
            self._propose(c.CancelOperation(id=self._random.choice(known).id))

    def power(self) -> None:
        """Start, stop or pause a VM."""
        if (vm := self._vm()) is not None:
            on = vm.power is not Power.RUNNING or self._random.random() < 0.5
            self._propose(
                c.ChangeVm(
                    uuid=vm.uuid,
                    expect_revision=vm.revision,
                    spec=vm.spec,
                    power=Power.RUNNING if on else self._random.choice(list(Power)),
                    stop_force=self._random.random() < 0.5,
                    stop_timeout_seconds=5,
                )
            )

    def delete(self) -> None:
        """Delete a VM and create a new VM."""
        if (vm := self._vm()) is not None:
            force = self._random.random() < 0.5
            self._propose(c.DeleteVm(uuid=vm.uuid, stop_force=force, stop_timeout_seconds=5))
        self.create()

    def resolve(self) -> None:
        """Resolve a migration that waits for a source host that is powered off."""
        world = self._world
        for operation in world.log.state.operations_sorted():
            waits = not operation.ended and operation.state is not OperationState.COMPLETING
            if (
                waits
                and operation.arrived is not UNSET
                and world.hosts[operation.source].hypervisor.powered_off
            ):
                self._propose(c.ResolveOperation(id=operation.id))
                if world.log.state.operations[operation.id].state is OperationState.COMPLETING:
                    world.resolved.add(operation.vm)
                return

    # Faults.

    def kill(self) -> None:
        """Kill a daemon and restart it after a delay."""
        host = self._random.choice(list(self._world.hosts.values()))
        self._world.kill(host)
        after = int(self._random.random() ** 3 * 20 * SECOND)
        self._world.clock.after(after, self._world.start, host)

    def freeze(self) -> None:
        """Pause a daemon. When it resumes, it acts on outdated decisions."""
        host = self._random.choice(list(self._world.hosts.values()))
        daemon = host.daemon
        if daemon is not None and not daemon.loop.paused:
            daemon.loop.pause()
            seconds = self._random.random() ** 2 * 30
            if seconds > HEARTBEAT_SECONDS:
                self._world.clock.after(HEARTBEAT_SECONDS * SECOND, host.hypervisor.cut)
            self._world.clock.after(int(seconds * SECOND), daemon.loop.resume)

    def power_loss(self) -> None:
        """Cut a host's power and restore it after a delay."""
        host = self._random.choice(list(self._world.hosts.values()))
        if not host.hypervisor.powered_off:
            self._world.power_off(host)
            after = int((5 + self._random.random() ** 2 * 60) * SECOND)
            self._world.clock.after(after, self._world.power_on, host)

    def lose_leader(self) -> None:
        """Leave the cluster without a leader for a while."""
        log = self._world.log
        log.has_leader = False

        def elect() -> None:
            log.has_leader = True

        self._world.clock.after(int(self._random.random() ** 2 * 20 * SECOND), elect)

    def crash(self) -> None:
        """Kill the process of a migrated guest that is waiting for its run permit."""
        world = self._world
        for host in world.hosts.values():
            for uuid, record in host.hypervisor.records.items():
                if record.reason == REASON_ARRIVED:
                    work = host.hypervisor.crash(uuid)
                    world.clock.after(
                        1, world.hypervisors.submit, world.hypervisors.create_task, work
                    )
                    return


HEARTBEAT_SECONDS = 6
KINDS: dict[EventKind, float] = {
    EventGenerator.migrate: 9.0,
    EventGenerator.cancel: 0.3,
    EventGenerator.power: 0.3,
    EventGenerator.delete: 0.1,
    EventGenerator.resolve: 2.0,
    EventGenerator.kill: 1.0,
    EventGenerator.freeze: 1.0,
    EventGenerator.power_loss: 0.5,
    EventGenerator.lose_leader: 0.5,
    EventGenerator.crash: 1.0,
}
"""The event kinds and their maximum weights."""
