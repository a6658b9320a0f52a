"""A lab cluster of three hosts. Guests migrate between two of them, and the third is the leader."""

from __future__ import annotations

import argparse
import json
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from blixard.client.blocking import Client
from blixard.model.cluster import MemberState
from blixard.model.errors import BlixardError
from blixard.model.operation import DataPath, Operation
from blixard.model.vm import Power, Vm, VmSpec, WaitCondition
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.support.waiting import wait_until
from tests.system.lab.moves.guest import boot_sector
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.traffic import PacketFilter

TIMEOUT_SECONDS = 60.0
MEMORY_MIB = 64
WITNESS = "node3"
NAMES = ("node1", "node2", WITNESS)
IMAGE = "counting"
RELEASE = "trixie"
"""Without KVM, the QEMU of Debian 12 can lose a guest's writes during live migration."""


class LabEnvironment:
    """A context manager for a running lab. Joins the hosts into a cluster if necessary.

    :param data_path: the data path that migrations must use; None to leave the settings alone.
    """

    def __init__(self, lab: Lab, directory: Path, data_path: DataPath | None = None) -> None:
        self.lab = lab
        self.hosts = {name: Host(lab, name) for name in NAMES}
        self._data_path = data_path
        if data_path is not None:
            for host in self.hosts.values():
                host.set_data_path(data_path)
        self.breakpoint_filter = PacketFilter(lab, "holds")
        self.fault_filter = PacketFilter(lab, "cuts")
        status = json.loads(self.first.run("blixard", "cluster", "status", "-o", "json"))
        if len(status["members"]) == 1:
            LabCluster(lab, NAMES, directory)
        self._directory = directory
        self._open_clients: list[Client] = []
        self.sign_in()
        if not any(image.name == IMAGE for image in self.client().images()):
            sector = directory / "counting.img"
            sector.write_bytes(boot_sector())
            self.client().upload_image(sector, IMAGE, "1")

    def sign_in(self) -> None:
        """Create a token, and new clients that use it."""
        token = self.first.run(
            "blixard", "token", "create", "--quiet", "--role=admin",
            f"--name=moves-{random.randbytes(4).hex()}",
        ).strip()  # fmt: skip
        ca = self._directory / "ca.pem"
        ca.write_bytes(self.first.path("/var/lib/blixard/ca.pem").read_bytes())
        addresses = {name: f"https://{host.address}:8001" for name, host in self.hosts.items()}
        access: dict[str, Any] = {"token": token, "ca_file": str(ca), "timeout": TIMEOUT_SECONDS}
        self._clients = {
            name: Client(address, members=False, **access) for name, address in addresses.items()
        }
        self.cluster_client = Client(list(addresses.values()), **access)
        """A client that uses whichever host is reachable."""
        self.environment = {
            "BLIXARD_ENDPOINT": ",".join(addresses.values()),
            "BLIXARD_TOKEN": token,
            "BLIXARD_CA_FILE": str(ca),
        }
        """The environment variables that let programs on this machine call the cluster."""
        self._open_clients += (*self._clients.values(), self.cluster_client)

    def __enter__(self) -> LabEnvironment:
        return self

    def __exit__(self, *_exc: object) -> None:
        for client in self._open_clients:
            client.close()

    @property
    def first(self) -> Host:
        """The host that founded the cluster."""
        return self.hosts[NAMES[0]]

    def client(self, name: str = WITNESS) -> Client:
        """Return a client of one host."""
        return self._clients[name]

    def make_vm(self) -> Vm:
        """Create a running, counting VM on one of the first two hosts."""
        name = f"count-{random.randbytes(3).hex()}"
        spec = VmSpec(name=name, image=IMAGE, memory_mib=MEMORY_MIB)
        # A console log from a start on the witness would make a reboot look like a split brain.
        self.client().create_vm(spec, power=Power.RUNNING, on_node=random.choice(NAMES[:2]))
        self.client().wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=TIMEOUT_SECONDS)
        return self.client().vm(name)

    def migrate(self, vm: Vm, target: str) -> str:
        """Migrate a VM without faults, and return the operation's ID."""
        operation = self.client().migrate_vm(vm.spec.name, target)
        ended = self.client().wait_operation(operation.id, timeout_seconds=TIMEOUT_SECONDS)
        migrated = self.client().vm(vm.spec.name)
        assert migrated.node == target, f"the migration failed: {ended.state}: {ended.message}"
        self.check_data_path(ended)
        return operation.id

    def check_data_path(self, operation: Operation) -> None:
        """Assert that a migration has used the required data path, and has not fallen back."""
        if self._data_path is not None:
            choice = operation.data_path
            assert choice is not None, f"operation {operation.id} has no data path"
            assert choice.path is self._data_path, f"expected {self._data_path}, but got {choice}"

    def reset(self, vm: Vm | None) -> None:
        """Undo all faults, and delete the VM if one is given."""
        self.breakpoint_filter.heal()
        self.fault_filter.heal()
        self.lab("heal")
        for name, line in self.lab.status().items():
            state = line.split()[2]
            if state != "running":
                self.lab("thaw" if state == "frozen" else "start", name)
            self.hosts[name].thaw()
        if vm is not None:
            with suppress(BlixardError):
                self.client().delete_vm(vm.spec.name, force=True)

    def make_witness_leader(self) -> None:
        """Wait until every member is ready, and make the third host the leader."""
        wait_until(self._are_members_ready, "every member is ready")
        if self.client().members().leader != WITNESS:
            self.client().transfer_leadership(WITNESS)

    def operation(self, name: str, node: str = WITNESS) -> Operation | None:
        """Return an operation as a host knows it, or None if the host does not respond."""
        try:
            return self.client(node).operation(name)
        except BlixardError:
            return None

    def _are_members_ready(self) -> bool:
        try:
            members = self.client().members().members
        except BlixardError:
            return False
        ready = [member for member in members if member.votes and member.state is MemberState.READY]
        return len(ready) == len(NAMES)


def add_lab_options(parser: argparse.ArgumentParser) -> None:
    """Add the options for the arguments `data_path` and `release` of `lab_environment`."""
    parser.add_argument(
        "--data-path",
        type=DataPath,
        choices=list(DataPath),
        default=DataPath.NATIVE,
        help="the data path of the migrations (default: native)",
    )
    parser.add_argument(
        "--release",
        default=RELEASE,
        help=f"as for scripts/lab, such as trixie,bookworm for mixed hosts (default: {RELEASE})",
    )


@contextmanager
def lab_environment(
    name: str,
    existing: str = "",
    *,
    release: str = RELEASE,
    data_path: DataPath | None = None,
    prepare: Callable[[Host], None] = lambda _host: None,
) -> Iterator[LabEnvironment]:
    """Create a lab with this name and a cluster on it, and remove the lab afterwards.

    :param existing: a running lab to use instead, which is not removed.
    :param data_path: see `LabEnvironment`.
    :param prepare: called for each host before it joins the cluster.
    """
    lab = Lab(existing or name)
    try:
        if not existing:
            lab("down")
            lab("up", "--hosts", str(len(NAMES)), "--release", release)
        for host in NAMES:
            prepare(Host(lab, host))
        with (
            TemporaryDirectory() as directory,
            LabEnvironment(lab, Path(directory), data_path) as env,
        ):
            yield env
    finally:
        if not existing:
            lab("down")
