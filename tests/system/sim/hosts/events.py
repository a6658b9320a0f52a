"""What happens to simulated hosts: orders for their VMs, and faults."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import ClassVar
from uuid import NAMESPACE_DNS, uuid5

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.fake.migration import REASON_ARRIVED
from blixard.model import command as c
from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.model.operation import OperationState
from blixard.model.record import VmRecord
from blixard.model.vm import Power, VmSpec
from blixard.reconcile.migration.deadlines import active_migrations
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from tests.support.clusters.in_process_hosts import SHA
from tests.system.sim.hosts.world import World
from tests.system.sim.nodes.clock import SECOND

Happening = Callable[["People"], None]


class People:
    """They order, and things break; each kind as often as its weight says."""

    kinds: ClassVar[Mapping[Happening, float]] = {}
    """What else can happen, as in `KINDS`."""
    most_vms = 3

    def __init__(self, world: World) -> None:
        self._world, self._random = world, world.random
        self._count = 0
        self._ended = False
        self.weights = {
            kind: most * self._random.random() ** 2 for kind, most in (KINDS | self.kinds).items()
        }
        self._interval = self._random.choice((0.2, 0.5, 1.5))
        world.log.loses = self._random.choice((0.0, 0.05, 0.3))
        self._fails = self._random.choice((0.0, 0.01, 0.1))
        for host in world.hosts.values():
            host.hypervisor.fails = self._fails
        for _ in range(self._random.choice((1, 2, 3))):
            self.create()
        self._wait()

    def lose_participant(self) -> None:
        """One end of an active migration, or else any host, goes off and never comes back."""
        world = self._world
        active = active_migrations(world.log.state)
        ends = [node for migration in active for node in (migration.source, migration.target)]
        world.lose(world.hosts[self._random.choice(ends or list(world.hosts))])

    def end(self) -> None:
        """Nothing more happens, and all that was broken is repaired, except for a lost host."""
        self._ended = True
        world = self._world
        world.log.leads, world.log.loses, world.elections = True, 0.0, 0.0
        for host in world.hosts.values():
            host.hypervisor.fails = 0.0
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

    def _say(self, body: c.Body) -> None:
        if self._world.log.leads:
            self._world.log.decide(body, "n1")

    def _vm(self) -> VmRecord | None:
        known = self._world.log.state.vms_sorted()
        return self._random.choice(known) if known else None

    # Orders.

    def create(self) -> None:
        """A VM that is to run."""
        if len(self._world.log.state.vms) >= self.most_vms:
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
        self._say(c.CreateVm(vm=vm))

    def move(self) -> None:
        """Where that is possible as things are; often back to where the VM has just come from."""
        if (vm := self._vm()) is None:
            return
        state = self._world.log.state
        before = [one.source for one in state.operations_sorted() if one.vm == vm.uuid]
        target = self._random.choice([*self._world.hosts, *before[-1:] * 3])
        wish = MigrationRequest(vm=vm.name, target=target, offline=self._random.random() < 0.2)
        try:
            body = plan_migration(state, wish)
        except BlixardError:
            return
        name = f"{len(state.operations) + 1:08x}"
        self._say(replace(body, operation=replace(body.operation, id=name)))

    def cancel(self) -> None:
        """Any move, also one that is over."""
        if known := self._world.log.state.operations_sorted():
            self._say(c.CancelOperation(id=self._random.choice(known).id))

    def power(self) -> None:
        """On, off or paused."""
        if (vm := self._vm()) is not None:
            on = vm.power is not Power.RUNNING or self._random.random() < 0.5
            self._say(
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
        """A VM, and a new one comes."""
        if (vm := self._vm()) is not None:
            force = self._random.random() < 0.5
            self._say(c.DeleteVm(uuid=vm.uuid, stop_force=force, stop_timeout_seconds=5))
        self.create()

    def resolve(self) -> None:
        """Somebody sees that a host is off, and says so of a move that waits for it."""
        world = self._world
        for one in world.log.state.operations_sorted():
            waits = not one.ended and one.state is not OperationState.COMPLETING
            if waits and one.arrived is not UNSET and world.hosts[one.source].hypervisor.dark:
                self._say(c.ResolveOperation(id=one.id))
                if world.log.state.operations[one.id].state is OperationState.COMPLETING:
                    world.believed.add(one.vm)
                return

    # Faults.

    def kill(self) -> None:
        """A daemon ends, and starts after a while."""
        host = self._random.choice(list(self._world.hosts.values()))
        self._world.kill(host)
        after = int(self._random.random() ** 3 * 20 * SECOND)
        self._world.clock.after(after, self._world.start, host)

    def freeze(self) -> None:
        """A daemon stands still: later it does what it had decided on long ago."""
        host = self._random.choice(list(self._world.hosts.values()))
        daemon = host.daemon
        if daemon is not None and not daemon.loop.paused:
            daemon.loop.pause()
            seconds = self._random.random() ** 2 * 30
            if seconds > HEARTBEAT_SECONDS:
                self._world.clock.after(HEARTBEAT_SECONDS * SECOND, host.hypervisor.cut)
            self._world.clock.after(int(seconds * SECOND), daemon.loop.resume)

    def darken(self) -> None:
        """A host loses its power, and gets it back."""
        host = self._random.choice(list(self._world.hosts.values()))
        if not host.hypervisor.dark:
            self._world.power_off(host)
            after = int((5 + self._random.random() ** 2 * 60) * SECOND)
            self._world.clock.after(after, self._world.power_on, host)

    def lose_leader(self) -> None:
        """Nobody decides for a while."""
        log = self._world.log
        log.leads = False

        def elect() -> None:
            log.leads = True

        self._world.clock.after(int(self._random.random() ** 2 * 20 * SECOND), elect)

    def crash(self) -> None:
        """The process of a guest is killed that waits for its permit."""
        world = self._world
        for host in world.hosts.values():
            for uuid, record in host.hypervisor.records.items():
                if record.reason == REASON_ARRIVED:
                    work = host.hypervisor.crash(uuid)
                    world.clock.after(
                        1, world.hypervisors.take, world.hypervisors.create_task, work
                    )
                    return


HEARTBEAT_SECONDS = 6
KINDS: dict[Happening, float] = {
    People.move: 9.0,
    People.cancel: 0.3,
    People.power: 0.3,
    People.delete: 0.1,
    People.resolve: 2.0,
    People.kill: 1.0,
    People.freeze: 1.0,
    People.darken: 0.5,
    People.lose_leader: 0.5,
    People.crash: 1.0,
}
"""What can happen, and how often at the most."""
