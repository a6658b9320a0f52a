"""The cluster of three hosts on which guests move: two of them, and one that looks on and leads."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from blixard.client.blocking import Client
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError
from blixard.model.operation import Operation
from blixard.model.vm import Power, Vm, VmSpec, WaitCondition
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.system.lab.moves.guest import boot_sector
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.traffic import Wires

PATIENCE_SECONDS = 60.0
LOOK_SECONDS = 0.1
MEMORY_MIB = 64
WITNESS = "node3"
NAMES = ("node1", "node2", WITNESS)
IMAGE = "counting"
RELEASE = "trixie"
"""Without KVM, the QEMU of Debian 12 can lose what a guest writes while it moves."""


class Late(AssertionError):
    """Something did not come about in time."""


def until(holds: Callable[[], object], what: str, seconds: float = PATIENCE_SECONDS) -> None:
    """Look until it is so. :raises Late: when it never is."""
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            raise Late(f"not in {seconds:g} s: {what}")
        time.sleep(LOOK_SECONDS)


class Stand:
    """A context manager. The lab must be up; its hosts may be members of one cluster already."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab = lab
        self.hosts = {name: Host(lab, name) for name in NAMES}
        self.holds = Wires(lab, "holds")
        self.cuts = Wires(lab, "cuts")
        status = json.loads(self.first.run("blixard", "cluster", "status", "-o", "json"))
        if len(status["members"]) == 1:
            LabCluster(lab, NAMES, directory)
        token = self.first.run(
            "blixard", "token", "create", "--quiet", "--role=admin",
            f"--name=moves-{random.randbytes(4).hex()}",
        ).strip()  # fmt: skip
        ca = directory / "ca.pem"
        ca.write_bytes(self.first.path("/var/lib/blixard/ca.pem").read_bytes())
        addresses = {name: f"https://{host.address}:8001" for name, host in self.hosts.items()}
        access: dict[str, Any] = {"token": token, "ca_file": str(ca), "timeout": PATIENCE_SECONDS}
        self._clients = {
            name: Client(address, members=False, **access) for name, address in addresses.items()
        }
        self.whoever = Client(list(addresses.values()), **access)
        """A client of all hosts, which asks one that is up."""
        self.environment = {
            "BLIXARD_ENDPOINT": ",".join(addresses.values()),
            "BLIXARD_TOKEN": token,
            "BLIXARD_CA_FILE": str(ca),
        }
        """For programs on this machine that are to ask them."""
        if not any(image.name == IMAGE for image in self.ask().images()):
            sector = directory / "counting.img"
            sector.write_bytes(boot_sector())
            self.ask().upload_image(sector, IMAGE, "1")

    def __enter__(self) -> Stand:
        return self

    def __exit__(self, *_exc: object) -> None:
        for client in (*self._clients.values(), self.whoever):
            client.close()

    @property
    def first(self) -> Host:
        """The host that founded the cluster."""
        return self.hosts[NAMES[0]]

    def ask(self, name: str = WITNESS) -> Client:
        """A client of one host."""
        return self._clients[name]

    def make_vm(self) -> Vm:
        """A new one that runs and counts, on one of the first two hosts."""
        name = f"count-{random.randbytes(3).hex()}"
        spec = VmSpec(name=name, image=IMAGE, memory_mib=MEMORY_MIB)
        self.ask().create_vm(spec, power=Power.RUNNING)
        self.ask().wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=PATIENCE_SECONDS)
        vm = self.ask().vm(name)
        if vm.node == WITNESS:
            self.move(vm, NAMES[0])
        return self.ask().vm(name)

    def move(self, vm: Vm, target: str) -> str:
        """Move it with nothing in the way; the operation."""
        begun = self.ask().migrate_vm(vm.spec.name, target)
        ended = self.ask().wait_operation(begun.id, timeout_seconds=PATIENCE_SECONDS)
        moved = self.ask().vm(vm.spec.name)
        assert moved.node == target, f"it does not move again: {ended.state}: {ended.message}"
        return begun.id

    def tidy(self, vm: Vm | None) -> None:
        """After something went wrong: nothing is harmed any more, and the VM is gone."""
        self.holds.heal()
        self.cuts.heal()
        self.lab("heal")
        for name, line in self.lab.status().items():
            state = line.split()[2]
            if state != "running":
                self.lab("thaw" if state == "frozen" else "start", name)
            self.hosts[name].thaw()
        if vm is not None:
            with suppress(BlixardError):
                self.ask().delete_vm(vm.spec.name, force=True)

    def lead(self) -> None:
        """Have the third host lead, and every member be there."""
        until(self._is_whole, "every member is ready")
        if self.ask().members().leader != WITNESS:
            self.ask().transfer_leadership(WITNESS)

    def operation(self, name: str, asked: str = WITNESS) -> Operation | None:
        """An operation as a host knows it now; None while that does not answer."""
        try:
            return self.ask(asked).operation(name)
        except BlixardError:
            return None

    def _is_whole(self) -> bool:
        try:
            members = self.ask().members().members
        except BlixardError:
            return False
        ready = [one for one in members if one.votes and one.state is MemberState.READY]
        return len(ready) == len(NAMES)


@contextmanager
def standing(
    name: str,
    existing: str = "",
    *,
    release: str = RELEASE,
    prepare: Callable[[Host], None] = lambda _host: None,
) -> Iterator[Stand]:
    """The cluster, on a new lab of this name, which is removed afterwards.

    :param existing: a lab that is up, to be used instead. It stays.
    :param prepare: done to each host before it joins the others.
    """
    lab = Lab(existing or name)
    try:
        if not existing:
            lab("down")
            lab("up", "--hosts", str(len(NAMES)), "--release", release)
        for host in NAMES:
            prepare(Host(lab, host))
        with TemporaryDirectory() as directory, Stand(lab, Path(directory)) as stand:
            yield stand
    finally:
        if not existing:
            lab("down")
