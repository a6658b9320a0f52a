"""A lab cluster with its pools and a backup store, and the waits that the steps share."""

from __future__ import annotations

import operator
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from xml.etree import ElementTree

from blixard.client.blocking import Client
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.xml.rbd import source_path
from blixard.model.cluster import MemberState
from blixard.model.operation import Operation, OperationState
from blixard.model.pool import DEFAULT_POOL, PoolSpec
from blixard.model.vm import VmState
from blixard.model.volume import MIB, VolumeState
from tests.support.storage.ceph import rbd_pool_spec
from tests.support.vm.installer import installer_iso
from tests.support.waiting import is_unavailable, wait_until
from tests.system.lab.ha.cluster import restart_daemon, set_unit_options
from tests.system.lab.moves.cluster import NAMES, LabEnvironment, lab_environment
from tests.system.lab.moves.host import Host
from tests.system.lab.sequences.ceph_reader import CephReader, ceph_reader
from tests.system.lab.sequences.guest import BOOT_SECTOR
from tests.system.lab.sequences.model import (
    LOCAL_POOL,
    RBD_POOL,
    ROOT,
    SHARED_POOL,
    Disk,
    Disks,
    Model,
    Vm,
)
from tests.system.lab.shared_storage.rbd import CEPH_POOL, start_ceph

IMAGE = "sequences"
INSTALLER = "sequences-installer"
TIMEOUT_SECONDS = 240.0
"""A wait that takes longer counts as a hang."""
DATA = "/var/lib/blixard"
STORE = "/mnt/shared/backups"
POOL_PATHS = {LOCAL_POOL: "/srv", SHARED_POOL: "/mnt/shared/pool"}
_SETTINGS = {
    "BACKUP_STORES": f"nas={STORE}",
    "HA_LEASE_SECONDS": 8,
    "VM_HOST_SHUTDOWN_SECONDS": 20,
    "HA_COLD_START_WAIT_SECONDS": 30,
    "HA_WATCHDOG_TIMEOUT_SECONDS": 8,
}
# Without this capability, libvirt reads a new QEMU's CPU flags with one query instead of 400.
_SHORT_CPU_PROBE = 'capability_filters = ["cpu-unavailable-features"]\n'


def wait_resolved(problem: Callable[[], str], what: str) -> None:
    """Wait until `problem` returns ''. After a timeout, the error names the last problem."""
    wait_until(
        problem,
        what,
        TIMEOUT_SECONDS,
        holds=operator.not_,
        ignore=is_unavailable,
        poll_seconds=0.25,
    )


class Cluster:
    """Three hosts, and the names that the cluster has chosen for the model's objects."""

    def __init__(self, env: LabEnvironment) -> None:
        self.env, self.hosts = env, env.hosts
        self.client: Client = env.client(NAMES[0])
        self.ceph: CephReader | None = None
        self.backup_ids: dict[str, str] = {}
        self._volume_names = {ROOT: ""}

    def volume_name(self, label: str) -> str:
        """Return the name of a volume of the model, or '' for the root disk."""
        return self._volume_names.get(label, label)

    def learn_volume_names(self, vm: str, disks: Disks) -> None:
        """Record the names that the volumes of a clone or a restored VM have received."""
        names = ["", *(disk.volume for disk in self.client.vm(vm).spec.disks)]
        assert len(names) == len(disks), f"{vm} has the volumes {names[1:]} for {list(disks)[1:]}"
        self._volume_names.update(zip(disks, names, strict=True))

    def host_of(self, vm: str) -> Host:
        """Return the host that has a VM."""
        return self.hosts[self.client.vm(vm).node]

    def node_after(self, node: str, hops: int = 1) -> str:
        """Return another node, counting in a circle."""
        return NAMES[(NAMES.index(node) + hops) % len(NAMES)]

    def files_of(self, vm: str, label: str) -> tuple[Host, dict[str, str]]:
        """Return a disk's host, and the disk's files there by pool. Only a move leaves several."""
        if label == ROOT:
            record = self.client.vm(vm)
            host, name = self.hosts[record.node], f"vms/{record.uuid}/root.qcow2"
            image = f"-vm-{record.uuid}"
        else:
            volume = self.client.volume(self.volume_name(label))
            host, name = self.hosts[volume.node], f"volumes/{volume.uuid}.qcow2"
            image = f"-volume-{volume.uuid}"
        paths = {pool: f"{root}/{name}" for pool, root in pool_roots(host).items()}
        found = {pool: path for pool, path in paths.items() if host.path(path).exists()}
        if self.ceph is not None and (path := self.ceph.find(image)):
            found[RBD_POOL] = path
        return host, found

    def virtual_size(self, host: Host, path: str) -> int:
        """Return the size of a disk, or 0 if it is missing."""
        if self.ceph is not None and is_rbd(path):
            return self.ceph.size(path)
        return _virtual_size(host.path(path))

    def upload_image(self, name: str, content: bytes) -> None:
        """Add an image unless it exists."""
        if not any(image.name == name for image in self.client.images()):
            with TemporaryDirectory() as directory:
                Path(directory, "image").write_bytes(content)
                self.client.upload_image(Path(directory, "image"), name, "1")

    def avoid(self, host: Host) -> None:
        """Send all further calls to another host."""
        self.client = self.env.client(self.node_after(host.name))

    def repair(self) -> None:
        """Undo the power cuts, the cordons and the pause that an earlier run has left behind."""
        for host in self.hosts.values():
            _start_if_off(host)
        self.wait_healthy()
        for name in self.hosts:
            self.client.uncordon_node(name)
        self.client.set_restore_pause(paused=False)

    def wait_operation(self, operation: Operation, *accepted: OperationState) -> None:
        """Wait until an operation has completed, or has ended in an `accepted` state."""
        ended = self.client.wait_operation(operation.id, timeout_seconds=TIMEOUT_SECONDS)
        assert ended.state in {OperationState.COMPLETED, *accepted}, (
            f"operation {ended.id} is {ended.state}: {ended.message}"
        )

    def wait_healthy(self) -> None:
        """Wait until all nodes serve calls, are reachable and can use the pools."""

        def problem() -> str:
            for name in NAMES:
                self.env.client(name).list_vms()
            members, nodes = self.client.members().members, self.client.nodes().nodes
            problems = [
                *(f"{m.name} is {m.state}" for m in members if m.state is not MemberState.READY),
                *(f"{node.name} is unreachable" for node in nodes if node.silent_since_ms),
                *(node.problem for pool in self.client.pools() for node in pool.nodes),
            ]
            return "; ".join(filter(None, problems))

        wait_resolved(problem, "the cluster is healthy")

    def wait_replica_reported(self, vm: str) -> None:
        """Wait until the state lists a replica with all changes so far, if the VM has replicas."""
        now_ms = time.time_ns() // 1_000_000

        def problem() -> str:
            asked_at_ms = time.time() * 1000
            status = self.client.vm(vm).status.protection
            if status is None or status.taken_at_ms > now_ms:
                return ""
            # The lag of an older checkpoint is 0 only if the VM has been off and unchanged since.
            is_older = 0 < status.taken_at_ms < asked_at_ms - 2000
            return "" if is_older and not status.age_seconds else str(status)

        wait_resolved(problem, f"the replica of {vm} is reported")

    def wait_applied(self, model: Model) -> None:
        """Wait until the hosts have applied all requested changes."""

        def problems() -> Iterator[str]:
            for name, vm in model.vms.items():
                yield from self._unapplied_to_vm(name, vm)
            for label, disk in model.detached.items():
                yield from self._unapplied_to_disk("", label, disk)

        wait_resolved(lambda: next(problems(), ""), "all changes are applied")

    def _unapplied_to_vm(self, name: str, vm: Vm) -> Iterator[str]:
        record = self.client.vm(name)
        status = record.status
        assert status.state is not VmState.FAILED, f"{name} has failed: {status.message}"
        if status.state.value != vm.power.value:
            yield f"{name} is {status.state}, not {vm.power}: {status.message}"
        for label, disk in vm.disks.items():
            for problem in self._unapplied_to_disk(name, label, disk):
                yield f"{problem} ({status.message})"
        wanted = {self.files_of(name, label)[1].get(disk.pool) for label, disk in vm.disks.items()}
        directory = "/etc" if status.state is VmState.STOPPED else "/run"
        definition = self.hosts[record.node].path(f"{directory}/libvirt/qemu/{name}.xml")
        if (attached := _writable_disks(definition)) != wanted:
            yield f"the domain of {name} has the disks {attached}, not {wanted}: {status.message}"
        # After a power cut, the first status can be from before, while the guest is now starting.
        latest = self.client.vm(name)
        if (latest.revision, latest.status.state) != (record.revision, status.state):
            yield f"{name} has changed to {latest}"

    def _unapplied_to_disk(self, vm: str, label: str, disk: Disk) -> Iterator[str]:
        host, files = self.files_of(vm, label)
        if list(files) != [disk.pool]:
            yield f"disk {label} of {vm or 'no VM'} is in {list(files)}, not in {disk.pool}"
        elif (size := self.virtual_size(host, files[disk.pool])) != disk.size_mib * MIB:
            yield f"disk {label} of {vm or 'no VM'} has {size} bytes, not {disk.size_mib} MiB"
        if label != ROOT:
            volume = self.client.volume(self.volume_name(label))
            reported = (volume.state, volume.seen_mib, volume.attached_to)
            if reported != (VolumeState.READY, disk.size_mib, vm):
                yield f"volume {label} is {volume}"


def pool_roots(host: Host) -> dict[str, str]:
    """Return the directory in which a host keeps the disks of each pool."""
    return {DEFAULT_POOL: DATA} | {
        pool: f"{path}/{root.name}"
        for pool, path in POOL_PATHS.items()
        for root in host.path(path).glob("blixard-*")
    }


def _virtual_size(qcow2: Path) -> int:
    try:
        with qcow2.open("rb") as file:
            return int.from_bytes(file.read(32)[24:])
    except FileNotFoundError:  # A move has just removed the file.
        return 0


def _writable_disks(definition: Path) -> set[str | None]:
    """Read libvirt's own file of a domain, which is much cheaper than polling with virsh."""
    try:
        root = ElementTree.parse(definition)
    except FileNotFoundError:
        return set()
    disks = (disk for disk in root.iterfind(".//devices/disk") if disk.find("readonly") is None)
    return {source_path(source) for disk in disks for source in disk.iterfind("source")}


def _start_if_off(host: Host) -> None:
    if not host.init:
        host.lab("start", host.name)


def _configure(host: Host) -> None:
    qemu_settings = host.path("/etc/libvirt/qemu.conf")
    if _SHORT_CPU_PROBE in (text := qemu_settings.read_text()):
        return
    qemu_settings.write_text(text + _SHORT_CPU_PROBE)
    host.run("mkdir", "-p", STORE, *POOL_PATHS.values())
    lines = (f"Environment=BLIXARD_{key}={value}" for key, value in _SETTINGS.items())
    set_unit_options(host, "blixardd", "sequences", *lines)
    host.run("systemctl", "restart", "libvirtd", seconds=TIMEOUT_SECONDS)
    restart_daemon(host)


@contextmanager
def sequence_cluster(name: str, existing: str = "", *, with_rbd: bool = False) -> Iterator[Cluster]:
    """Create a lab with this name, and remove it afterwards.

    :param existing: a running lab of three hosts to use instead, which is not removed.
    :param with_rbd: also start a Ceph, and create an RBD pool.
    """
    with lab_environment(name, existing, prepare=_start_if_off) as env, ExitStack() as stack:
        with ThreadPoolExecutor() as threads:
            list(threads.map(_configure, env.hosts.values()))
        cluster = Cluster(env)
        cluster.repair()
        for pool, path in POOL_PATHS.items():
            spec = PoolSpec(name=pool, path=path, shared=pool == SHARED_POOL, plain_directory=True)
            cluster.client.set_pool(spec)
        if with_rbd:
            ceph = start_ceph(env)
            connection = ceph.connection(CEPH_POOL)
            cluster.client.set_pool(rbd_pool_spec(connection, RBD_POOL), ceph_key=connection.key)
            cluster.ceph = stack.enter_context(ceph_reader(ceph.directory / "ceph.conf", CEPH_POOL))
        cluster.client.init_vm_backup_store()
        cluster.upload_image(IMAGE, BOOT_SECTOR)
        cluster.upload_image(INSTALLER, installer_iso(BOOT_SECTOR))
        cluster.wait_healthy()
        yield cluster
