"""Simulated hosts with guests that write to disk, and the invariants that must hold for them."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from random import Random

from msgspec import UNSET

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.fake.domains import FACTS
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host.layout import Layout
from blixard.model.operation import MigrationWay, OperationRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.vm import Power, VmState
from blixard.reconcile.migration.deadlines import wait_message
from tests.support.clusters.in_process_hosts import IMAGE, SHA
from tests.system.sim.core_invariants import Violation
from tests.system.sim.hosts.daemon import TURN, Daemon
from tests.system.sim.hosts.hypervisor import Hypervisor
from tests.system.sim.hosts.log import Log
from tests.system.sim.nodes.clock import SECOND, Clock, Loop

NO_LIMIT = 10**12
WRITE_SECONDS = 1.0
END_SECONDS = 2400
"""After all faults except a lost host are repaired, everything must settle within this time."""
_ON = (DomainState.RUNNING, DomainState.STOPPING)


class Host:
    """The state of a host that outlives its daemon."""

    def __init__(self, name: str, world: World) -> None:
        self.name = name
        self.root = world.root / name
        self.layout = Layout(self.root)
        self.layout.vms.mkdir(parents=True)
        self.boots = 1
        self.hypervisor = Hypervisor(
            self.root / "fake", world.random, partial(world.on_domain_change, self)
        )
        self.daemon: Daemon | None = None


class World:
    """Hosts that share one log. `written` holds the writes of each guest, by UUID."""

    def __init__(self, root: Path, random: Random, hosts: int = 3) -> None:
        self.root, self.random = root, random
        self.clock = Clock()
        self.log = Log(self.clock, random)
        self.hypervisors = Loop(self.clock, random, rate=1.0, callbacks_per_turn=TURN)
        self.written: dict[str, list[str]] = {}
        self.resolved: set[str] = set()
        """VMs whose migration an operator resolved. The chosen disk may lack the latest writes."""
        self.interrupted: set[str] = set()
        """VMs that were running when their host lost power."""
        self.lost = ""
        """The host that never comes back; '' if all do."""
        self.election_probability = 0.05
        """The chance that a healthy leader is replaced. Each new leader restarts the deadlines."""
        self._failure: BaseException | None = None
        self._ended: list[Daemon] = []
        """Ended daemons stay referenced, because collecting them would run their cleanup code."""
        self.hosts = {f"n{number}": Host(f"n{number}", self) for number in range(1, hosts + 1)}
        for host in self.hosts.values():
            node = NodeRecord(
                name=host.name,
                memory_mib=4096,
                cpus=2,
                level=c.FEATURE_LEVEL,
                offer=FACTS.offer or UNSET,
            )
            self.log.commit(c.PutNode(node=node), host.name)
            opening = host.hypervisor.open()
            self.clock.after(1, self.hypervisors.submit, self.hypervisors.create_task, opening)
        self.log.commit(c.ActivateLevel(level=c.FEATURE_LEVEL), "n1")
        self.log.commit(c.PutImage(image=IMAGE), "n1")
        for host in self.hosts.values():
            self.log.commit(c.HoldImage(sha256=SHA, node=host.name), host.name)
            self.clock.after(2, self.start, host)
        self._write()
        self.leader, self.term = "n1", 1
        self._elect()

    # Daemons and hosts.

    def start(self, host: Host) -> None:
        """Start a host's daemon, unless it is running or the host is off."""
        if host.daemon is None and not host.hypervisor.powered_off:
            host.daemon = self.new_daemon(host)

    def new_daemon(self, host: Host) -> Daemon:
        """Create and start a daemon."""
        return Daemon(self, host)

    def kill(self, host: Host) -> None:
        """Kill a host's daemon, which cuts the connections that are tunnelled through it."""
        daemon, host.daemon = host.daemon, None
        if daemon is not None:
            daemon.loop.ended = True
            self._ended.append(daemon)
            host.hypervisor.cut()
            host.hypervisor.connections.clear()
            self.log.replicas = [item for item in self.log.replicas if item.loop is not daemon.loop]

    def power_off(self, host: Host) -> None:
        """Cut a host's power, and record that it is unreachable."""
        on = {uuid for uuid, item in host.hypervisor.records.items() if item.state in _ON}
        self.interrupted |= on
        self.kill(host)
        host.hypervisor.lose_power()
        self.log.commit(c.NoteSilence(node=host.name, silent=True), "n1")

    def lose(self, host: Host) -> None:
        """Cut a host's power permanently."""
        self.lost = host.name
        if not host.hypervisor.powered_off:
            self.power_off(host)

    def power_on(self, host: Host) -> None:
        """Boot a host, unless it is the lost host."""
        if host.hypervisor.powered_off and host.name != self.lost:
            host.hypervisor.powered_off = False
            host.boots += 1
            self.log.commit(c.NoteSilence(node=host.name, silent=False), "n1")
            self.start(host)

    def _elect(self) -> None:
        """Elect another leader if the leader is down or paused, and occasionally at random."""
        responsive = {
            name: host.daemon
            for name, host in self.hosts.items()
            if host.daemon is not None and not host.daemon.loop.paused
        }
        if responsive and (
            self.leader not in responsive or self.random.random() < self.election_probability
        ):
            self.leader, self.term = self.random.choice(list(responsive)), self.term + 1
        for host in self.hosts.values():
            if host.daemon is not None:
                notify = host.daemon.leadership.notify
                after = self.log.delay()
                self.clock.after(after, host.daemon.loop.submit, notify, self.leader, self.term)
        self.clock.after(int((0.5 + 2 * self.random.random()) * SECOND), self._elect)

    # Invariants.

    def fail(self, failure: BaseException) -> None:
        """End the run with a failure."""
        if self._failure is None:
            self._failure = failure
            self.clock.stop()

    def on_domain_change(self, host: Host, hypervisor: Hypervisor, record: DomainRecord) -> None:
        """Check that a starting guest runs nowhere else and has all its writes."""
        uuid = record.domain.uuid
        before = hypervisor.records.get(uuid)
        if record.state not in _ON or (before is not None and before.state in _ON):
            return
        for other in self.hosts.values():
            twin = other.hypervisor.records.get(uuid)
            if other is not host and twin is not None and twin.state in _ON:
                self.fail(Violation(f"{record.domain.name} runs on {host.name} and {other.name}"))
        found = _written(record)
        if uuid in self.resolved:
            self.resolved.discard(uuid)
            self.written[uuid] = found
        if found != self.written.setdefault(uuid, []):
            lost = f"has {len(found)} of {len(self.written[uuid])} writes"
            self.fail(Violation(f"{record.domain.name} on {host.name} {lost}"))

    def _write(self) -> None:
        """Make each running guest write to its disk."""
        for host in self.hosts.values():
            for uuid, record in host.hypervisor.records.items():
                if record.state is DomainState.RUNNING:
                    written = self.written.setdefault(uuid, [])
                    written.append(str(len(written)))
                    with Path(record.domain.overlay.path).open("a") as disk:
                        disk.write(f"{written[-1]}\n")
        self.clock.after(int(WRITE_SECONDS * SECOND), self._write)

    # Running the simulation.

    def advance(self, seconds: float) -> None:
        """Run for a simulated duration, and raise any violation or other failure."""
        self.clock.advance(self.clock.now + int(seconds * SECOND), NO_LIMIT)
        if self._failure is not None:
            raise self._failure

    def settle(self) -> None:
        """Run until all operations end and all VMs reach their desired state, or raise
        Violation.
        """
        pending = ["nothing was checked"]
        for _ in range(END_SECONDS):
            self.advance(1)
            if not (pending := self._pending_work()):
                return
        raise Violation(f"after {END_SECONDS} s: {'; '.join(pending)}")

    def _pending_work(self) -> list[str]:
        state = self.log.state
        found = [
            f"operation {item.id} of {item.name} from {item.source} to {item.target} "
            f"is {item.state}"
            f"{', left on ' + ', '.join(item.leftovers) if item.leftovers else ''}: {item.message}"
            for item in state.operations_sorted()
            if not self._is_settled(item)
        ]
        if found:
            return found
        # The lost host has these VMs, or is the only host that knows their state.
        out_of_reach = {vm.uuid for vm in state.vms.values() if vm.node == self.lost}
        for host in self.hosts.values():
            for uuid, record in host.hypervisor.records.items():
                vm = state.vms.get(uuid)
                misplaced = vm is None or vm.node != host.name
                if misplaced and host.name != self.lost and uuid not in out_of_reach:
                    found.append(f"{record.domain.name} is still on {host.name}")
        others = [vm for vm in state.vms_sorted() if vm.uuid not in out_of_reach]
        return found + [mismatch for vm in others if (mismatch := self._mismatch(vm))]

    def _is_settled(self, operation: OperationRecord) -> bool:
        """Return whether an operation has ended, or rightly reports that it waits for the lost
        host.
        """
        if operation.ended:
            return set(operation.leftovers) <= {self.lost}
        state = self.log.state
        if operation.plan is not UNSET or state.vms[operation.vm].node != self.lost:
            return False
        names_lost_host = f"Bring {self.lost} back" in wait_message(state, operation)
        return operation.may_have_left and names_lost_host and operation.overdue is not UNSET

    def _mismatch(self, vm: VmRecord) -> str:
        """Describe how a VM differs from its desired state. Return '' if it matches."""
        record = self.hosts[vm.node].hypervisor.records.get(vm.uuid)
        if vm.deleting or vm.moving is not UNSET or not vm.settled or record is None:
            return f"{vm.name} is {vm.state}"
        if _written(record) != self.written.get(vm.uuid, []):
            return f"{vm.name} has lost what it had written"
        off = {DomainState.STOPPED, DomainState.FAILED}
        wanted = {
            Power.RUNNING: {DomainState.RUNNING},
            Power.PAUSED: {DomainState.PAUSED, *off},  # its process may have been killed
            Power.STOPPED: off,
        }[vm.power]
        if vm.uuid in self.interrupted and self._was_migrated_offline(vm):
            wanted |= off
        if record.state not in wanted:
            return f"{vm.name} is to be {vm.power}, and is {record.state} ({record.reason})"
        if (vm.report.state is VmState.RUNNING) != (record.state is DomainState.RUNNING):
            return f"{vm.name} is {record.state}, but is reported as {vm.report.state}"
        return ""

    def _was_migrated_offline(self, vm: VmRecord) -> bool:
        """Return whether the VM was migrated offline, so its rebooted host could not restart it."""
        migrations = self.log.state.operations.values()
        return any(item.vm == vm.uuid and item.way is MigrationWay.OFFLINE for item in migrations)


def _written(record: DomainRecord) -> list[str]:
    return Path(record.domain.overlay.path).read_text().splitlines()[1:]
