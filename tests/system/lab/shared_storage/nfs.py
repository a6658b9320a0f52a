"""Two nodes that mount NFS from a third host, which also runs the witness.

Each host has its own kernel. All timings of Blixard and the server's lease keep their defaults.
"""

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
from blixard.model.pool import PoolSpec
from blixard.model.vm import Power, Vm, VmSpec
from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.support.waiting import wait_until
from tests.system.lab.ha import guest
from tests.system.lab.ha.cluster import IMAGE, MEMORY_MIB
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host

T = TypeVar("T")

SURVIVOR, VICTIM, SERVER = NAMES
MOUNT_OPTIONS = {"nfs4": "vers=4.2", "nfs3": "vers=3", "nolock": "vers=3,nolock"}
"""The options of each pool. The pool NAME is mounted on /mnt/NAME."""
EXPORT = "/var/export"
TIMEOUT_SECONDS = 600

_SET_UP_SERVER = f"""
systemctl stop blixardd
systemctl --quiet disable --now blixard-guard
find /var/lib/blixard -mindepth 1 -delete
sed -i 's/^#witness = .*/witness = true/' /etc/blixard/blixard.toml
mkdir -p {EXPORT}/{{{",".join(MOUNT_OPTIONS)}}}
echo '{EXPORT} {SURVIVOR}(OPTIONS) {VICTIM}(OPTIONS)' >/etc/exports
systemctl start nfs-server blixardd
""".replace("OPTIONS", "rw,sync,no_root_squash,no_subtree_check,fsid=0")


def wait(probe: Callable[[], T | None], what: str, holds: Callable[[T], object] = bool) -> T:
    """Like `wait_until`, with rare polls, because system calls are expensive on these hosts."""
    return wait_until(
        probe,
        what,
        TIMEOUT_SECONDS,
        holds=holds,
        ignore=lambda error: isinstance(error, BlixardError | ConnectionError),
        poll_seconds=2,
    )


class NfsCluster:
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
        spec = VmSpec(name=name, image=IMAGE, vcpus=1, memory_mib=MEMORY_MIB, pool=pool)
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

    def disk_on_server(self, vm: Vm) -> str:
        """Return the path of the VM's root disk on the server, where no client cache applies."""
        (path,) = self.run(SERVER, f"find {EXPORT} -path '*/{vm.uuid}/*.qcow2'").split()
        return path

    def receives_stale_write(self, path: str) -> bool:
        """Reconnect the victim, and return whether that changes a file on the server.

        The victim's QEMU processes must be about to exit, and the survivor must not be writing.
        """
        before = self.run(SERVER, f"sha256sum {path}")
        self.repair()
        threads = "grep -hs '^qemu-' /proc/[0-9]*/comm || true"
        wait(lambda: not self.run(VICTIM, threads), "the victim's QEMU has exited")
        self.run(VICTIM, "sync; stat --file-system /mnt/*")
        return self.run(SERVER, f"sha256sum {path}") != before

    def repair(self) -> None:
        """Undo all faults, and wait until both nodes can use all pools."""
        self.lab("heal")
        if not Host(self.lab, VICTIM).init:
            self.lab("start", VICTIM)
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
        if self.client.members().leader != SURVIVOR:
            wait(lambda: self.client.transfer_leadership(SURVIVOR), "the survivor leads")

    def _problems(self) -> list[object]:
        silent = [node for node in self.client.nodes().nodes if node.silent_since_ms]
        return [*silent, *(n for pool in self.client.pools() for n in pool.nodes if n.problem)]


@contextmanager
def nfs_cluster(name: str) -> Iterator[NfsCluster]:
    """Create a lab with this name, with a pool for each entry of `MOUNT_OPTIONS`."""
    lab = Lab(name)
    try:
        lab("down")
        lab("up", "--own-kernels")
        _set_up_hosts(lab)
        with _connect(lab) as cluster:
            yield cluster
    finally:
        lab("down")


def _set_up_hosts(lab: Lab) -> None:
    lab.run_on(SERVER, f"set -e; {_SET_UP_SERVER}")
    fstab = "".join(
        f"{SERVER}:{'' if pool == 'nfs4' else EXPORT}/{pool} /mnt/{pool} nfs hard,{options}\n"
        for pool, options in MOUNT_OPTIONS.items()
    )
    mount = "systemctl daemon-reload && systemctl start rpc-statd remote-fs.target"
    for node in (SURVIVOR, VICTIM):
        lab.run_on(node, f"echo '{fstab}' >/etc/fstab && {mount}")
    with TemporaryDirectory() as directory:
        LabCluster(lab, NAMES, Path(directory))


@contextmanager
def _connect(lab: Lab) -> Iterator[NfsCluster]:
    token = lab.run_on(SURVIVOR, "blixard token create --name nfs-$RANDOM --role admin --quiet")
    with TemporaryDirectory() as directory:
        ca, image = Path(directory, "ca.pem"), Path(directory, "guest.img")
        ca.write_text(lab.run_on(SURVIVOR, "cat /var/lib/blixard/ca.pem"))
        image.write_bytes(guest.disk_image())
        address = f"https://{Host(lab, SURVIVOR).address}:8001"
        with Client(address, token=token, ca_file=str(ca), members=False, timeout=120) as client:
            client.upload_image(image, IMAGE, "1")
            for pool in MOUNT_OPTIONS:
                client.set_pool(PoolSpec(name=pool, path=f"/mnt/{pool}", shared=True))
            yield NfsCluster(lab, client, Path(directory))
