"""Two nodes and a storage server, which also runs the witness. Each host has its own kernel."""

from __future__ import annotations

import random
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.ha import VmHa
from blixard.model.vm import Power, Vm, VmSpec
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.support.waiting import wait_until
from tests.system.lab.ha import guest
from tests.system.lab.ha.cluster import IMAGE, MEMORY_MIB
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host

T = TypeVar("T")
C = TypeVar("C", bound="KernelCluster")

SURVIVOR, VICTIM, SERVER = NAMES
TIMEOUT_SECONDS = 600

BECOME_WITNESS = """
systemctl stop blixardd
systemctl --quiet disable --now blixard-guard
find /var/lib/blixard -mindepth 1 -delete
sed -i 's/^#witness = .*/witness = true/' /etc/blixard/blixard.toml
systemctl start blixardd
"""


def wait(probe: Callable[[], T | None], what: str, holds: Callable[[T], object] = bool) -> T:
    """Like `wait_until`, with rare polls, because system calls are expensive on these hosts."""
    return wait_until(
        probe,
        what,
        TIMEOUT_SECONDS,
        holds=holds,
        ignore=lambda error: isinstance(error, BlixardError | ConnectionError),
        poll_seconds=3,
    )


class KernelCluster:
    """A running cluster. `client` calls the survivor, which no test disturbs."""

    def __init__(self, lab: Lab, client: Client, directory: Path) -> None:
        self.lab = lab
        self.client = client
        self._directory = directory

    def run(self, node: str, script: str) -> str:
        """Run a script on a host, and return its output. Raises ConnectionError if it is down."""
        reuse = ("-oControlMaster=auto", "-oControlPersist=30", f"-S{self._directory}/%n")
        result = subprocess.run(
            ["ssh", "-F", self.lab.directory / "ssh_config", *reuse, node, f"set -e; {script}"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            check=False,
            timeout=TIMEOUT_SECONDS,
        )
        if result.returncode == 255:
            raise ConnectionError(f"{node}: {result.stderr}")
        assert result.returncode == 0, f"{node}: {script}: {result.stdout}{result.stderr}"
        return result.stdout.strip()

    def resets(self, node: str) -> list[float]:
        """Return the times at which the host's watchdog has reset the host."""
        return Host(self.lab, node).resets

    def start_guest(self, pool: str) -> Vm:
        """Start a counting guest without high availability on the victim."""
        name = f"{pool}-{random.randbytes(3).hex()}"
        spec = VmSpec(
            name=name,
            image=IMAGE,
            vcpus=1,
            memory_mib=MEMORY_MIB,
            pool=pool,
            # This kernel lacks the nftables family inet, which keeps guests from that address.
            allow_host_loopback=True,
        )
        vm = self.client.create_vm(spec, power=Power.RUNNING, on_node=VICTIM)
        self.wait_writing(vm, VICTIM)
        return vm

    def lines(self, vm: Vm, node: str) -> list[guest.Line]:
        """Return the lines that the guest has printed on a host."""
        console = f"/var/lib/blixard/vms/{vm.uuid}/console.log"
        text = self.run(node, f'if [ -f {console} ]; then echo "$(<{console})"; fi')
        return list(filter(None, map(guest.parse, text.splitlines())))

    def wait_writing(self, vm: Vm, node: str) -> list[guest.Line]:
        """Wait until the guest has completed several writes on a host, and return its lines."""
        what = f"{vm.spec.name} writes on {node}"
        return wait(lambda: self.lines(vm, node), what, lambda lines: len(lines) > 3)

    def ha_status(self, vm: Vm) -> VmHa:
        """Return a VM's high availability."""
        return next(found for found in self.client.ha_status().vms if found.name == vm.spec.name)

    def repair(self) -> None:
        """Undo all faults, and wait until both nodes can use all pools."""
        self.lab("heal")
        result = self.lab.try_run("start", VICTIM)
        assert result.returncode == 0 or "is running" in result.stderr, result
        # A host that has booted while it was cut off has no mounts.
        start = "systemctl start remote-fs.target blixardd; echo started"
        wait(lambda: self.run(VICTIM, start), "the victim has booted")
        wait(self._problems, "both nodes can use the pools", lambda problems: not problems)

    def reset(self) -> None:
        """Undo all faults, delete all VMs, and make the survivor the leader."""
        self.repair()
        for vm in self.client.list_vms():
            self.client.delete_vm(vm.spec.name, force=True)
        wait(self.client.list_vms, "all VMs are deleted", lambda vms: not vms)
        self.client.uncordon_node(VICTIM)  # Earlier failures must not make the host unstable.
        if self.client.members().leader != SURVIVOR:
            wait(lambda: self.client.transfer_leadership(SURVIVOR), "the survivor leads")

    def _problems(self) -> list[object]:
        silent = [node for node in self.client.nodes().nodes if node.silent_since_ms]
        return [*silent, *(n for pool in self.client.pools() for n in pool.nodes if n.problem)]


@contextmanager
def kernel_cluster(kind: type[C], name: str, set_up_storage: Callable[[Lab], None]) -> Iterator[C]:
    """Create a lab with this name and a cluster on its hosts, and remove the lab afterwards."""
    lab = Lab(name)
    try:
        lab("down")
        lab("up", "--own-kernels")
        lab.run_on(SERVER, f"set -e; {BECOME_WITNESS}")
        set_up_storage(lab)
        with TemporaryDirectory() as directory:
            LabCluster(lab, NAMES, Path(directory))
        with _connect(kind, lab) as cluster:
            yield cluster
    finally:
        lab("down")


@contextmanager
def _connect(kind: type[C], lab: Lab) -> Iterator[C]:
    token = lab.run_on(SURVIVOR, "blixard token create --name test-$RANDOM --role admin --quiet")
    with TemporaryDirectory() as directory:
        ca, image = Path(directory, "ca.pem"), Path(directory, "guest.img")
        ca.write_text(lab.run_on(SURVIVOR, "cat /var/lib/blixard/ca.pem"))
        image.write_bytes(guest.disk_image())
        address = f"https://{Host(lab, SURVIVOR).address}:8001"
        with Client(address, token=token, ca_file=str(ca), members=False, timeout=120) as client:
            client.upload_image(image, IMAGE, "1")
            yield kind(lab, client, Path(directory))
