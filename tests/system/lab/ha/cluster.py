"""A lab cluster with default timings, its counting guests, and the checks that all cases share."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, TypeVar

from blixard.client.blocking import Client
from blixard.model.audit import AuditEvent
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, HaState, LeaseState, VmHa
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec
from blixard.model.vm_recovery import OldDiskState
from tests.support.clusters.redfish import system_uuid
from tests.support.waiting import TimedOut, wait_until
from tests.system.lab.ha.guest import disk_image
from tests.system.lab.ha.record import Entry, Record, longest_pause, split_brain
from tests.system.lab.moves.cluster import NAMES, LabEnvironment, lab_environment
from tests.system.lab.moves.host import Host

LEASE_SECONDS = 30
WATCHDOG_SECONDS = 15
EXPIRY_SECONDS = LEASE_SECONDS + WATCHDOG_SECONDS + 5
TIMEOUT_SECONDS = 800.0
"""Long enough for a failover after an outage of the cluster, on a busy machine."""
MEMORY_MIB = 64
IMAGE = "ha-counting"
STORE, STORE_PATH = "nas", "/mnt/nas"
DAEMON, GUARD, LIBVIRTD = "/usr/bin/blixardd", "/usr/bin/blixard-guard", "/usr/sbin/libvirtd"
INSTRUCTIONS = "/run/blixard/guard/instructions"
_PAUSE_SECONDS_MAX = LEASE_SECONDS // 2
"""A guest that is not stopped can still pause on a busy machine, or during a migration."""

T = TypeVar("T")


def wait_for(
    condition: Callable[[], T | None],
    what: str,
    seconds: float = TIMEOUT_SECONDS,
    *,
    poll_seconds: float = 1.0,
) -> T:
    """Poll until a condition returns a true value, and return it. A failed call counts as false."""
    return wait_until(
        condition,
        what,
        seconds,
        ignore=lambda error: isinstance(error, BlixardError | FileNotFoundError),
        poll_seconds=poll_seconds,
    )


@dataclass(frozen=True)
class Guest:
    """A counting VM, and the node on which it was created."""

    name: str
    uuid: str
    node: str
    has_ha: bool


class HaCluster:
    """Three hosts. Calls go to the node `observer`, which a case must keep reachable."""

    def __init__(self, env: LabEnvironment, record: Record) -> None:
        self.env, self.lab, self.hosts = env, env.lab, env.hosts
        self.observer = NAMES[0]
        self.guests: list[Guest] = []
        self._record = record
        self._may_reset: set[str] = set()
        self._since = time.time()

    @property
    def client(self) -> Client:
        """The client of the observer."""
        return self.env.client(self.observer)

    def start_guests(self, nodes: Iterable[str], *, ha: bool = True, **fields: Any) -> list[Guest]:
        """Create a guest on each node, and wait until all count and, with `ha`, are protected."""
        guests = self.create_guests(nodes, ha=ha, **fields)
        self.wait_counting(guests)
        self.wait_protected(guests)
        return guests

    def create_guests(
        self, nodes: Iterable[str], *, ha: bool = True, power: Power = Power.RUNNING, **fields: Any
    ) -> list[Guest]:
        """Create a guest on each node. `fields` override the defaults of its spec."""
        if ha:
            fields = {"ha": HaMode.RESTART, "protect": Protect(copies=1), **fields}
        guests = []
        for node in nodes:
            name = f"{'ha' if ha else 'plain'}-{random.randbytes(3).hex()}"
            spec = VmSpec(
                name=name, vcpus=1, **{"image": IMAGE, "memory_mib": MEMORY_MIB, **fields}
            )
            vm = self.client.create_vm(spec, power=power, on_node=node)
            guests.append(Guest(name, vm.uuid, node, ha))
            self.guests.append(guests[-1])
        return guests

    def lines(self, guest: Guest) -> list[Entry]:
        """Return a guest's part of the shared record."""
        return self._record.of(guest.uuid)

    def status(self, guest: Guest) -> VmHa:
        """Return a VM's high availability."""
        return next(vm for vm in self.client.ha_status().vms if vm.name == guest.name)

    def lease(self, node: str) -> LeaseState | None:
        """Return the state of a node's lease."""
        return next(found.lease for found in self.client.ha_status().nodes if found.name == node)

    def leader(self) -> str:
        """Wait until the observer knows a leader, and return its name."""
        return wait_for(lambda: self.client.members().leader, "there is a leader")

    def make_leader(self, node: str) -> None:
        """Transfer the leadership to a node."""
        while self.leader() != node:
            self.client.transfer_leadership(node)

    def audit(self, method: str) -> list[AuditEvent]:
        """Return the commands of one kind that the cluster has applied during this case."""
        since_ms = int(self._since * 1000)
        events = self.client.audit_events(since_ms=since_ms, method=method, result="ok")
        return [event for event in events if event.method == method]  # not the "unread" records

    def resets(self) -> dict[str, list[float]]:
        """Return the times of the watchdog resets during this case, for each host that had any."""
        found = {
            name: [at for at in host.resets if at > self._since]
            for name, host in self.hosts.items()
        }
        return {name: times for name, times in found.items() if times}

    def expect_resets(self, node: str) -> list[float]:
        """Return the times of a host's resets, and exempt the host from `check_no_reset`."""
        self._may_reset.add(node)
        return self.resets().get(node, [])

    def check_no_reset(self) -> None:
        """Check that no watchdog has reset a host during this case."""
        reset = sorted(self.resets().keys() - self._may_reset)
        assert not reset, f"the watchdog has reset {', '.join(reset)}"

    def frozen_guests(self) -> list[Guest]:
        """Return the guests that a running host's guard has frozen during this case."""
        journal = ("journalctl", "--unit=blixard-guard", f"--since=@{int(self._since)}", "-ocat")
        logs = "".join(host.run(*journal) for host in self.hosts.values() if host.init)
        frozen = "".join(line for line in logs.splitlines() if line.startswith("freezing"))
        return [guest for guest in self.guests if guest.uuid in frozen]

    def wait_counting(self, guests: Sequence[Guest]) -> None:
        """Wait until each guest has written a new line."""
        now = time.time()
        for guest in guests:
            wait_for(
                lambda guest=guest: any(line.second > now for line in self.lines(guest)[-1:]),  # type: ignore[misc]
                f"{guest.name} counts",
                poll_seconds=0.2,
            )

    def wait_protected(self, guests: Sequence[Guest]) -> None:
        """Wait until each guest with high availability would survive the loss of its host."""
        names, missing = {guest.name for guest in guests if guest.has_ha}, list[VmHa]()

        def are_protected() -> bool:
            vms = (vm for vm in self.client.ha_status().vms if vm.name in names)
            missing[:] = [vm for vm in vms if vm.state is not HaState.PROTECTED]
            return not missing

        try:
            wait_for(are_protected, "the VMs are protected")
        except TimedOut as error:
            raise TimedOut(f"{error}: {missing[:1]}") from None

    def wait_renewal(self, node: str) -> float:
        """Wait until a node has just renewed its lease, and return the time."""
        instructions = self.hosts[node].path(INSTRUCTIONS)
        before = instructions.read_text()
        wait_for(lambda: instructions.read_text() != before, f"{node} renews", poll_seconds=0.05)
        return time.time()

    def wait_failover(self, guests: Sequence[Guest]) -> list[Entry]:
        """Wait until each guest has booted on another host, and return these first lines."""

        def first_line(guest: Guest) -> Entry | None:
            return next((line for line in self.lines(guest) if line.host != guest.node), None)

        firsts = []
        for guest in guests:
            try:
                first = wait_for(
                    lambda guest=guest: first_line(guest), "it starts", poll_seconds=0.2
                )  # type: ignore[misc]
            except TimedOut:
                raise TimedOut(f"{guest.name} did not fail over: {self.status(guest)}") from None
            last = [line for line in self.lines(guest) if line.host == guest.node][-1]
            # A case may just have killed the observer's daemon.
            status = wait_for(partial(self.status, guest), "the observer responds")
            allowed = status.max_loss_seconds + LEASE_SECONDS
            assert first.uptime == 1, f"{guest.name} did not boot on {first.host}"
            assert last.counter - first.counter < allowed, f"{guest.name} lost more than max_loss"
            firsts.append(first)
        return firsts

    def check_kept_memory(self, guests: Sequence[Guest]) -> None:
        """Check that the guests count, and have not rebooted."""
        self.wait_counting(guests)
        for guest in guests:
            boots = [line.host for line in self.lines(guest) if line.uptime == 1]
            assert len(boots) == 1, f"{guest.name} has booted on {', '.join(boots)}"

    def check_undisturbed(self, guests: Sequence[Guest]) -> None:
        """Check that the guests have counted all the time."""
        self.check_kept_memory(guests)
        frozen = [guest.name for guest in self.frozen_guests() if guest in guests]
        assert not frozen, f"{', '.join(frozen)} were frozen"
        for guest in guests:
            pause = longest_pause(self.lines(guest))
            assert pause <= _PAUSE_SECONDS_MAX, f"{guest.name} has paused for {pause} s"

    def check_no_expiry(self) -> None:
        """Check that no lease has expired during this case, so that no VM has failed over."""
        expired = [event.resource for event in self.audit("expire_lease")]
        assert not expired, f"the leases of {', '.join(expired)} have expired"

    def check_record(self) -> None:
        """Check that no VM has run twice."""
        for guest in self.guests:
            evidence = split_brain(self.lines(guest))
            assert not evidence, f"SPLIT BRAIN of {guest.name}: {evidence}"

    def wait_old_disks(self, guests: Sequence[Guest]) -> None:
        """Wait until the guests' old node has ended them, and has kept their disks."""
        names = {guest.name for guest in guests}

        def kept() -> set[str]:
            disks = self.client.old_disks()
            assert not any(disk.split_brain_at_ms for disk in disks), "a split brain is reported"
            return {disk.name for disk in disks if disk.state is OldDiskState.KEPT}

        wait_for(lambda: names <= kept(), "the old disks are kept")
        for guest in guests:
            left = self.hosts[guest.node].find("qemu-system", guest.uuid)
            assert not left, f"the old guest {guest.name} still exists on {guest.node}"

    def wait_members(self) -> None:
        """Wait until all three members are ready."""
        wait_for(
            lambda: (
                [member.state for member in self.client.members().members]
                == [MemberState.READY] * len(NAMES)
            ),
            "every member is ready",
        )
        wait_for(
            lambda: not any(node.silent_since_ms for node in self.client.nodes().nodes),
            "every node is reachable",
        )

    def repair(self) -> None:
        """Undo all faults, and wait until all members are ready."""
        self.env.reset(None)
        self.observer = NAMES[0]
        for host in self.hosts.values():
            host.run("systemctl", "start", "blixard-guard", "blixardd", seconds=TIMEOUT_SECONDS)
        self.wait_members()

    def reset(self) -> None:
        """Undo all faults, delete all VMs, and begin a new case."""
        self.repair()
        for node in self.client.nodes().nodes:
            self.client.uncordon_node(node.name)
        wait_for(self._delete_leftovers, "all VMs and old disks are deleted")
        wait_for(
            lambda: not any(node.message for node in self.client.ha_status().nodes),
            "every node can be fenced",
        )
        self.guests, self._may_reset, self._since = [], set(), time.time()

    def _delete_leftovers(self) -> bool:
        vms, disks = self.client.list_vms(), self.client.old_disks()
        for vm in vms:
            with suppress(BlixardError):
                self.client.delete_vm(vm.spec.name, force=True)
        for disk in disks:
            with suppress(BlixardError):
                self.client.delete_old_disk(disk.id)
        return not vms and not disks


def set_unit_options(host: Host, unit: str, name: str, *lines: str) -> None:
    """Write a drop-in file for a service, or remove the file if there are no lines."""
    file = host.path(f"/etc/systemd/system/{unit}.service.d/{name}.conf")
    file.parent.mkdir(exist_ok=True)
    if lines:
        file.write_text("\n".join(("[Service]", *lines, "")))
    else:
        file.unlink(missing_ok=True)
    host.run("systemctl", "daemon-reload")


def restart_daemon(host: Host) -> None:
    """Restart a host's daemon in order."""
    host.run("systemctl", "restart", "blixardd", seconds=TIMEOUT_SECONDS)


def _prepare(host: Host) -> None:
    """Give the host a backup store and a hardware ID. All timings keep their defaults."""
    if not host.path(STORE_PATH).exists():
        host.path(STORE_PATH).mkdir()
        set_unit_options(
            host,
            "blixardd",
            "lab",
            f"Environment=BLIXARD_BACKUP_STORES={STORE}={STORE_PATH}",
            f"Environment=BLIXARD_NODE_HARDWARE_ID={system_uuid(host.name)}",
        )
        restart_daemon(host)


@contextmanager
def ha_cluster(
    name: str, existing: str = "", *, configure: Callable[[Host], None] = lambda _host: None
) -> Iterator[HaCluster]:
    """Create a lab with this name, and remove it afterwards.

    :param existing: a running lab of three hosts to use instead, which is not removed.
    :param configure: called for each host before its daemon restarts, and joins the cluster.
    """

    def prepare(host: Host) -> None:
        configure(host)
        _prepare(host)

    with lab_environment(name, existing, prepare=prepare) as env:
        if not any(image.name == IMAGE for image in env.client().images()):
            with TemporaryDirectory() as directory:
                Path(directory, "guest.img").write_bytes(disk_image())
                env.client(NAMES[0]).upload_image(Path(directory, "guest.img"), IMAGE, "1")
        with Record({node: env.lab.disk(node) / "var/lib/blixard/vms" for node in NAMES}) as record:
            yield HaCluster(env, record)
