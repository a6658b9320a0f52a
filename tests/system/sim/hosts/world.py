"""Hosts with guests that write, and what must hold for them at every moment and in the end."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from random import Random

from msgspec import UNSET

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.fake.domains import FACTS
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host.layout import Layout
from blixard.model import command as c
from blixard.model.operation import MigrationWay, OperationRecord
from blixard.model.record import NodeRecord, VmRecord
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
"""So long everything may take to come to its end once all is healed but a lost host."""
_ON = (DomainState.RUNNING, DomainState.STOPPING)


class Host:
    """What stays when its daemon ends."""

    def __init__(self, name: str, world: World) -> None:
        self.name = name
        self.root = world.root / name
        self.layout = Layout(self.root)
        self.layout.vms.mkdir(parents=True)
        self.boots = 1
        self.hypervisor = Hypervisor(self.root / "fake", world.random, partial(world.saw, self))
        self.daemon: Daemon | None = None


class World:
    """Some hosts with one log. `written` is what each guest has written, by its UUID."""

    def __init__(self, root: Path, random: Random, hosts: int = 3) -> None:
        self.root, self.random = root, random
        self.clock = Clock()
        self.log = Log(self.clock, random)
        self.hypervisors = Loop(self.clock, random, rate=1.0, turn=TURN)
        self.written: dict[str, list[str]] = {}
        self.believed: set[str] = set()
        """VMs of which a person chose the copy that counts; it may be the older one."""
        self.cut: set[str] = set()
        """VMs that were on when their host lost its power."""
        self.lost = ""
        """The host that never comes back; '' if all do."""
        self.elections = 0.05
        """The chance that a healthy leader is replaced. Each new leader restarts the deadlines."""
        self._failure: BaseException | None = None
        self._ended: list[Daemon] = []
        """Kept as they are: one that is collected would finish what it had begun."""
        self.hosts = {f"n{number}": Host(f"n{number}", self) for number in range(1, hosts + 1)}
        for host in self.hosts.values():
            node = NodeRecord(
                name=host.name,
                memory_mib=4096,
                cpus=2,
                level=c.FEATURE_LEVEL,
                offer=FACTS.offer or UNSET,
            )
            self.log.decide(c.PutNode(node=node), host.name)
            open_one = host.hypervisor.open()
            self.clock.after(1, self.hypervisors.take, self.hypervisors.create_task, open_one)
        self.log.decide(c.ActivateLevel(level=c.FEATURE_LEVEL), "n1")
        self.log.decide(c.PutImage(image=IMAGE), "n1")
        for host in self.hosts.values():
            self.log.decide(c.HoldImage(sha256=SHA, node=host.name), host.name)
            self.clock.after(2, self.start, host)
        self._write()
        self.leader, self.term = "n1", 1
        self._elect()

    # Daemons and hosts.

    def start(self, host: Host) -> None:
        """Start its daemon, unless one runs or the host is off."""
        if host.daemon is None and not host.hypervisor.dark:
            host.daemon = self.new_daemon(host)

    def new_daemon(self, host: Host) -> Daemon:
        """One that runs from now on."""
        return Daemon(self, host)

    def kill(self, host: Host) -> None:
        """Its daemon ends, wherever it is, and what leads through it is cut."""
        daemon, host.daemon = host.daemon, None
        if daemon is not None:
            daemon.loop.ended = True
            self._ended.append(daemon)
            host.hypervisor.cut()
            host.hypervisor.connections.clear()
            self.log.replicas = [one for one in self.log.replicas if one.loop is not daemon.loop]

    def power_off(self, host: Host) -> None:
        """The host loses its power; who leads notes that it is silent."""
        on = {uuid for uuid, one in host.hypervisor.records.items() if one.state in _ON}
        self.cut |= on
        self.kill(host)
        host.hypervisor.lose_power()
        self.log.decide(c.NoteSilence(node=host.name, silent=True), "n1")

    def lose(self, host: Host) -> None:
        """The host loses its power for good."""
        self.lost = host.name
        if not host.hypervisor.dark:
            self.power_off(host)

    def power_on(self, host: Host) -> None:
        """It boots."""
        if host.hypervisor.dark and host.name != self.lost:
            host.hypervisor.dark = False
            host.boots += 1
            self.log.decide(c.NoteSilence(node=host.name, silent=False), "n1")
            self.start(host)

    def _elect(self) -> None:
        """Another host leads where the leader is down or stands still, or for no reason at all."""
        there = {
            name: host.daemon
            for name, host in self.hosts.items()
            if host.daemon is not None and not host.daemon.loop.paused
        }
        if there and (self.leader not in there or self.random.random() < self.elections):
            self.leader, self.term = self.random.choice(list(there)), self.term + 1
        for host in self.hosts.values():
            if host.daemon is not None:
                hear = host.daemon.leadership.hear
                after = self.log.delay()
                self.clock.after(after, host.daemon.loop.take, hear, self.leader, self.term)
        self.clock.after(int((0.5 + 2 * self.random.random()) * SECOND), self._elect)

    # What must hold.

    def fail(self, failure: BaseException) -> None:
        """Something does not hold: the run ends here."""
        if self._failure is None:
            self._failure = failure
            self.clock.stop()

    def saw(self, host: Host, hypervisor: Hypervisor, record: DomainRecord) -> None:
        """A guest of a host is about to be in another state."""
        uuid = record.domain.uuid
        before = hypervisor.records.get(uuid)
        if record.state not in _ON or (before is not None and before.state in _ON):
            return
        for other in self.hosts.values():
            twin = other.hypervisor.records.get(uuid)
            if other is not host and twin is not None and twin.state in _ON:
                self.fail(Violation(f"{record.domain.name} runs on {host.name} and {other.name}"))
        found = _written(record)
        if uuid in self.believed:
            self.believed.discard(uuid)
            self.written[uuid] = found
        if found != self.written.setdefault(uuid, []):
            lost = f"has {len(found)} of {len(self.written[uuid])} writes"
            self.fail(Violation(f"{record.domain.name} on {host.name} {lost}"))

    def _write(self) -> None:
        """Each guest that runs writes."""
        for host in self.hosts.values():
            for uuid, record in host.hypervisor.records.items():
                if record.state is DomainState.RUNNING:
                    written = self.written.setdefault(uuid, [])
                    written.append(str(len(written)))
                    with Path(record.domain.overlay.path).open("a") as disk:
                        disk.write(f"{written[-1]}\n")
        self.clock.after(int(WRITE_SECONDS * SECOND), self._write)

    # Its run.

    def go(self, seconds: float) -> None:
        """:raises Violation: and whatever else has gone wrong."""
        self.clock.go(self.clock.now + int(seconds * SECOND), NO_LIMIT)
        if self._failure is not None:
            raise self._failure

    def settle(self) -> None:
        """Everything comes to its end, and is as the state says. :raises Violation: where not."""
        open_ends = ["nothing was looked at"]
        for _ in range(END_SECONDS):
            self.go(1)
            if not (open_ends := self._open_ends()):
                return
        raise Violation(f"after {END_SECONDS} s: {'; '.join(open_ends)}")

    def _open_ends(self) -> list[str]:
        state = self.log.state
        found = [
            f"operation {one.id} of {one.name} from {one.source} to {one.target} is {one.state}"
            f"{', left on ' + ', '.join(one.leftovers) if one.leftovers else ''}: {one.message}"
            for one in state.operations_sorted()
            if not self._is_settled(one)
        ]
        if found:
            return found
        # The lost host has these VMs, or the last word on them.
        out_of_reach = {vm.uuid for vm in state.vms.values() if vm.node == self.lost}
        for host in self.hosts.values():
            for uuid, record in host.hypervisor.records.items():
                vm = state.vms.get(uuid)
                misplaced = vm is None or vm.node != host.name
                if misplaced and host.name != self.lost and uuid not in out_of_reach:
                    found.append(f"{record.domain.name} is still on {host.name}")
        others = [vm for vm in state.vms_sorted() if vm.uuid not in out_of_reach]
        return found + [why for vm in others if (why := self._why_not(vm))]

    def _is_settled(self, operation: OperationRecord) -> bool:
        """An operation has ended, or it says that it waits for the lost host and has to."""
        if operation.ended:
            return set(operation.leftovers) <= {self.lost}
        state = self.log.state
        if operation.plan is not UNSET or state.vms[operation.vm].node != self.lost:
            return False
        says_why = f"Bring {self.lost} back" in wait_message(state, operation)
        return operation.may_have_left and says_why and operation.overdue is not UNSET

    def _why_not(self, vm: VmRecord) -> str:
        """Why a VM is not as it is to be."""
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
        if vm.uuid in self.cut and self._was_moved_off(vm):
            wanted |= off
        if record.state not in wanted:
            return f"{vm.name} is to be {vm.power}, and is {record.state} ({record.reason})"
        if (vm.report.state is VmState.RUNNING) != (record.state is DomainState.RUNNING):
            return f"{vm.name} is {record.state}, and is said to be {vm.report.state}"
        return ""

    def _was_moved_off(self, vm: VmRecord) -> bool:
        """Its host did not come to start it again after a boot."""
        moves = self.log.state.operations.values()
        return any(one.vm == vm.uuid and one.way is MigrationWay.OFFLINE for one in moves)


def _written(record: DomainRecord) -> list[str]:
    return Path(record.domain.overlay.path).read_text().splitlines()[1:]
