"""Once the faults have ended, the main operations must succeed at their first attempt.

The operations use a new VM, because each VM of the run can have a valid reason to refuse one. The
drain and the failover also move the other VMs of that VM's host.
"""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, HaState
from blixard.model.operation import Operation, OperationState, Unmovable
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec
from tests.support.simulation import threads
from tests.system.sim.cluster.checks.waiting import PATIENCE_SECONDS, ViolationError, eventually
from tests.system.sim.cluster.world import TENANTS, World

_PROBE, _COPY = "probe", "probe-copy"
_SCHEDULE_SECONDS = 60
_FAILOVER_SECONDS = 200
"""The lease expires after 50 s, and each earlier VM of the start order can add a minute."""


class Progress:
    """The methods block, and run in a simulated thread."""

    def __init__(self, world: World) -> None:
        self._world, self._client, self._rule = world, world.client_of(world["node1"]), ""

    def check(self) -> None:
        """Carry out the operations, on a cluster whose VMs have settled."""
        for rule, operation in (
            ("the feature level does not rise", self._upgrade),
            ("a VM cannot be created", self._create),
            ("a migration does not succeed", self._migrate),
            ("a drain does not succeed", self._drain),
            ("a schedule takes no backup", self._back_up),
            ("a restore does not succeed", self._restore),
            ("a VM does not fail over", self._fail_over),
        ):
            self._rule = rule
            self._world.trace("checking for:", rule)
            try:
                operation()
            except BlixardError as error:
                raise ViolationError(self._rule, f"refused: {error}") from error

    @property
    def _probe(self) -> VmRecord:
        return self._world.vm(_PROBE)

    def _upgrade(self) -> None:
        world = self._world
        while world.outdated:
            threads.run(world[world.outdated.pop()].restart())

        def pending() -> Iterator[str]:
            if world.state.level < FEATURE_LEVEL:
                yield f"the level is {world.state.level}"

        eventually(world, self._rule, pending)

    def _create(self) -> None:
        self._client.set_ha_armed(True)
        spec = VmSpec(
            name=_PROBE,
            image="tiny:1",
            memory_mib=64,
            disk_mib=1,
            protect=Protect(copies=1, every_seconds=30).complete(),
            ha=HaMode.RESTART,
        )
        self._client.create_vm(spec, power=Power.RUNNING, tenant=TENANTS[0])
        self._await_guests(_PROBE)

    def _migrate(self) -> None:
        source = self._probe.node
        target = self._world.random.choice(sorted(self._world.state.nodes.keys() - {source}))
        self._complete(self._client.migrate_vm(_PROBE, target))
        self._await_guests(_PROBE, away_from=source)

    def _drain(self) -> None:
        node = self._probe.node
        self._complete(self._client.drain_node(node, unmovable=Unmovable.LEAVE).operation)
        self._await_guests(_PROBE, away_from=node)
        self._client.uncordon_node(node)

    def _back_up(self) -> None:
        spec = BackupScheduleSpec(
            name=_PROBE, vms=(_PROBE,), every_seconds=_SCHEDULE_SECONDS, keep=Retention(last=2)
        )
        self._client.set_backup_schedule(spec)

        def pending() -> Iterator[str]:
            operations = self._world.state.backup_operations.values()
            runs = {run.state: run.message for run in operations if run.schedule == _PROBE}
            if runs.keys() != {OperationState.COMPLETED}:
                yield f"the runs are {runs}"

        eventually(self._world, self._rule, pending, 3 * _SCHEDULE_SECONDS)
        self._client.delete_backup_schedule(_PROBE)

    def _restore(self) -> None:
        self._client.restore_vm(_PROBE, new_name=_COPY, power=Power.RUNNING)
        self._await_guests(_COPY)

    def _fail_over(self) -> None:
        """Every guest that the cluster calls protected must continue on another host."""
        world = self._world

        def unprotected() -> Iterator[str]:
            if (ha := self._client.vm(_PROBE).status.ha).state is not HaState.PROTECTED:
                yield f"{_PROBE} is not protected: {ha}"

        eventually(world, self._rule, unprotected)
        host = world[self._probe.node]
        guests = [ha for ha in self._client.ha_status().vms if ha.node == host.name and ha.starts]
        protected = [ha.name for ha in guests if ha.state is HaState.PROTECTED]
        host.cut_power()
        self._await_guests(_PROBE, *protected, away_from=host.name, seconds=_FAILOVER_SECONDS)
        threads.run(host.start())

    def _complete(self, operation: Operation) -> None:
        ended = self._client.wait_operation(operation.id, timeout_seconds=PATIENCE_SECONDS)
        if ended.state is not OperationState.COMPLETED:
            raise ViolationError(self._rule, f"{ended.kind} is {ended.state}: {ended.message}")

    def _await_guests(
        self, *names: str, away_from: str = "", seconds: float = PATIENCE_SECONDS
    ) -> None:
        """Wait until the guests run. Each guest then checks its disks, and writes to them."""
        world = self._world

        def pending() -> Iterator[str]:
            for vm in map(world.vm, names):
                is_running = vm.settled and world[vm.node].domains.is_executing(vm.uuid)
                if vm.node == away_from or not is_running:
                    expected = f"running away from {away_from}" if away_from else "running"
                    reason = f" ({vm.report.message})" if vm.report.message else ""
                    yield f"expected {vm.name} {expected}, found it {vm.state} on {vm.node}{reason}"

        eventually(world, self._rule, pending, seconds)
        for vm in map(world.vm, names):
            world.data.write(world[vm.node], vm.uuid)
