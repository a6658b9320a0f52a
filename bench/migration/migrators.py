"""The sides of the migration benchmarks: a guest that Blixard migrates, and a twin for virsh."""

from __future__ import annotations

import os
import shutil
import statistics
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
from xml.etree.ElementTree import fromstring, tostring

from bench.migration.guest import DOT
from bench.migration.hosts import IMAGE, MB, Hosts, install_certificates, sent_bytes
from bench.report import Progress
from blixard.model.operation import OperationState
from blixard.model.pool import PoolSpec
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.reconcile.migration.source import DOWNTIME_MS
from blixard.security.migration_certificates import SERVER_NAME
from tests.system.lab.moves.host import Host
from tests.system.lab.moves.slow_link import MIGRATION_SECONDS_MAX

WAIT_SECONDS = 300.0
POLL_SECONDS = 0.002
BLOCK_BYTES = 512
DISK, LOG = "root.qcow2", "console.log"
INCREMENTAL, FULL = "--copy-storage-inc", "--copy-storage-all"
OURS = "ours"
SHARED_PATH = "/mnt/shared"


class VirshMethod(NamedTuple):
    """A way to migrate with virsh. The connection between the libvirt daemons is never encrypted.

    :param tls: whether the disks and the memory are encrypted.
    :param channels: the number of parallel connections for the memory.
    :param compressed: whether the parallel connections compress the memory with zstd.
    """

    tls: bool
    channels: int = 1
    compressed: bool = False

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags of ``virsh migrate``, without the one that copies the disks."""
        parallel = ("--parallel", f"--parallel-connections={self.channels}")
        return (
            "--live", "--p2p", "--persistent", "--undefinesource", "--abort-on-error",
            "--auto-converge",
            *(parallel if self.channels > 1 else ()),
            *(("--compressed", "--comp-methods=zstd") if self.compressed else ()),
            *(("--tls", f"--tls-destination={SERVER_NAME}") if self.tls else ()),
        )  # fmt: skip

    def script(self, domain: str, disks_flag: str, target: Host) -> str:
        """Return the virsh commands that migrate a domain with Blixard's initial downtime limit."""
        return (
            f"migrate-setmaxdowntime {domain} {DOWNTIME_MS}; "
            f"migrate {' '.join(self.flags)} {disks_flag} {domain} qemu+tcp://{target.name}/system"
        )


BASELINE = "virsh_tls"
"""The method that the targets of ``downtime`` and ``drain`` refer to."""
VIRSH_METHODS: Mapping[str, VirshMethod] = {
    BASELINE: VirshMethod(tls=True),
    "virsh_tls_parallel": VirshMethod(tls=True, channels=4),
    "virsh_unencrypted": VirshMethod(tls=False),
}


@dataclass(frozen=True, kw_only=True)
class MigrationCost:
    """The cost of one migration.

    `downtime_seconds` is the downtime, from the guest's last dot on the source to its first on the
    target. `prepare_seconds` is the part of `seconds` that the target's preparation took.
    """

    seconds: float
    downtime_seconds: float
    sent_bytes: int
    prepare_seconds: float = 0.0

    def __str__(self) -> str:
        return (
            f"{self.seconds:.2f} s, downtime {self.downtime_seconds * 1000:.0f} ms, "
            f"{self.sent_bytes / MB:.1f} MB"
        )


def create_shared_pool(hosts: Hosts) -> str:
    """Make the lab's shared directory a pool, and return the pool's name."""
    spec = PoolSpec(name="shared", path=SHARED_PATH, shared=True, plain_directory=True)
    hosts.client.set_pool(spec)
    _wait_until(
        lambda: not any(node.problem for node in hosts.client.pool(spec.name).nodes),
        "both hosts can use the pool",
    )
    return spec.name


class BlixardGuest:
    """A VM of the cluster."""

    def __init__(
        self,
        hosts: Hosts,
        name: str,
        memory_mib: int,
        node: str = "",
        *,
        pool: str = "",
        image: str = IMAGE,
        user_data: str = "",
    ) -> None:
        self._hosts = hosts
        self.pool = pool
        self.name = name
        spec = VmSpec(name=name, image=image, memory_mib=memory_mib, pool=pool, user_data=user_data)
        hosts.client.create_vm(spec, power=Power.RUNNING, on_node=node)
        hosts.client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=WAIT_SECONDS)
        vm = hosts.client.vm(name)
        self.host = hosts.hosts[vm.node]
        self.directory = f"/var/lib/blixard/vms/{vm.uuid}"
        _wait_for_initial_writes(self.host.path(self.directory))

    def move(self) -> MigrationCost:
        """Migrate the guest to the other host."""
        source, target = self.host, self._hosts.other(self.host)
        client, seen = self._hosts.client, dict[OperationState, float]()
        before = sent_bytes(source)
        with measure_downtime(source, target, [self.directory]) as still:
            begun = time.perf_counter()
            operation = client.migrate_vm(self.name, target.name, live=True)
            for update in client.follow_operation(operation.id):
                seen.setdefault(update.state, time.perf_counter())
                operation = update
            ended = time.perf_counter()
        if operation.state is not OperationState.COMPLETED:
            raise TimeoutError(f"VM {self.name} was not migrated: {operation.message}")
        self._hosts.record_data_path(operation)
        ready = min(at for state, at in seen.items() if state is not OperationState.PREPARING)
        self.host = target
        _wait_until(
            lambda: not source.path(self.directory).exists(), f"{source.name} has cleaned up"
        )
        return MigrationCost(
            seconds=ended - begun,
            downtime_seconds=still()[0],
            sent_bytes=sent_bytes(source) - before,
            prepare_seconds=ready - begun,
        )

    def disk_bytes(self) -> int:
        """Return the bytes allocated to the VM's overlay."""
        return (self.host.path(self.directory) / DISK).stat().st_blocks * BLOCK_BYTES

    def power_off(self) -> None:
        """Free the guest's memory."""
        self._hosts.client.stop_vm(self.name, force=True)
        self._hosts.client.wait_vm(self.name, [WaitCondition.STOPPED], timeout_seconds=WAIT_SECONDS)

    def close(self) -> None:
        """Delete the VM."""
        self._hosts.client.delete_vm(self.name, force=True)


class VirshGuest:
    """A domain and disk modeled on a VM, but managed only with virsh."""

    disk_options: tuple[str, ...] = ()
    """Further options of ``qemu-img create``."""

    def __init__(self, hosts: Hosts, template: BlixardGuest) -> None:
        self._hosts = hosts
        self.host = template.host
        self.name = f"{template.name}-virsh"
        self._uuid = str(uuid.uuid4())
        self.directory = f"/var/lib/blixard-bench/{self._uuid}"
        root = fromstring(template.host.run("virsh", "dumpxml", "--inactive", template.name))
        backing = root.find("devices/disk/backingStore/source")
        assert backing is not None, "its root disk is built on an image"
        self._base = backing.get("file", "")
        self._shared_disk = f"{SHARED_PATH}/{self._uuid}.qcow2" if template.pool else ""
        if self._shared_disk:
            source = root.findall("devices/disk/source")[0]
            source.set("file", self._shared_disk)
            self._create_disk(self.host, self._shared_disk)
            self.host.run("chown", "libvirt-qemu", self._shared_disk)
        root.remove(next(root.iter("metadata")))
        next(root.iter("name")).text = self.name
        old = next(root.iter("uuid")).text or ""
        xml = tostring(root, encoding="unicode").replace(template.directory, self.directory)
        xml = xml.replace(old, self._uuid)
        self._seed = (template.host.path(template.directory) / "seed.iso").read_bytes()
        self.prepare_target(self.host)
        (self.host.path(self.directory) / "domain.xml").write_text(xml)
        self.host.run("virsh", "define", f"{self.directory}/domain.xml")
        self.host.run("virsh", "start", self.name)
        _wait_for_initial_writes(self.host.path(self.directory))

    def move(self, method: VirshMethod, storage: str = INCREMENTAL) -> MigrationCost:
        """Migrate the guest to the other host."""
        source, target = self.host, self._hosts.other(self.host)
        # Neither step is timed. An administrator installs certificates only once, and Blixard's
        # time also excludes the removal of old files.
        install_certificates(source, target)
        shutil.rmtree(target.path(self.directory), ignore_errors=True)
        before = sent_bytes(source)
        with measure_downtime(source, target, [self.directory]) as still:
            begun = time.perf_counter()
            self.prepare_target(target)
            ready = time.perf_counter()
            # libvirt does not know that the lab's directory is shared.
            disks = "--unsafe" if self._shared_disk else storage
            script = method.script(self.name, disks, target)
            source.run("virsh", script, seconds=MIGRATION_SECONDS_MAX)
            ended = time.perf_counter()
        self.host = target
        return MigrationCost(
            seconds=ended - begun,
            downtime_seconds=still()[0],
            sent_bytes=sent_bytes(source) - before,
            prepare_seconds=ready - begun,
        )

    def close(self) -> None:
        """Remove the domain and its files."""
        self.host.run("virsh", "destroy", self.name)
        self.host.run("virsh", "undefine", self.name)
        for host in self._hosts.hosts.values():
            shutil.rmtree(host.path(self.directory), ignore_errors=True)

    def prepare_target(self, host: Host) -> None:
        """Create an empty overlay on the same image, as each migration requires on its target."""
        directory = host.path(self.directory)
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        (directory / "seed.iso").write_bytes(self._seed)
        if not self._shared_disk:
            self._create_disk(host, f"{self.directory}/{DISK}")

    def _create_disk(self, host: Host, path: str) -> None:
        overlay = ("-f", "qcow2", "-F", "raw", "-b", self._base, *self.disk_options)
        host.run("qemu-img", "create", "-q", *overlay, path)


def run_rounds(
    title: str, sides: Mapping[str, Callable[[], MigrationCost]], rounds: int, progress: Progress
) -> dict[str, list[MigrationCost]]:
    """Run each side once per round, and return the costs by side.

    The first side also runs once before the rounds, which transfers the image to the second host.
    """
    costs: dict[str, list[MigrationCost]] = {side: [] for side in sides}
    next(iter(sides.values()))()
    for number in range(1, 1 + rounds):
        for side, migrate in sides.items():
            cost = migrate()
            costs[side].append(cost)
            progress(f"{title}, round {number}, {side}: {cost}")
    return costs


def figures(prefix: str, costs: Mapping[str, Sequence[MigrationCost]]) -> dict[str, object]:
    """Return the median, the range and all values of each side's duration and downtime."""
    results: dict[str, object] = {}
    for side, rounds in costs.items():
        for unit, values in (
            ("seconds", [cost.seconds for cost in rounds]),
            ("downtime_ms", [cost.downtime_seconds * 1000 for cost in rounds]),
        ):
            results[f"{prefix}{side}_{unit}_median"] = statistics.median(values)
            results[f"{prefix}{side}_{unit}_range"] = [min(values), max(values)]
            results[f"{prefix}{side}_{unit}_all"] = values
        results[f"{prefix}{side}_sent_mb_median"] = median(rounds, "sent_bytes") / MB
    return results


def median(costs: Sequence[MigrationCost], field: str) -> float:
    """Return the median of one field of the costs."""
    return float(statistics.median(getattr(cost, field) for cost in costs))


def ratio(costs: Mapping[str, Sequence[MigrationCost]], field: str, side: str = BASELINE) -> float:
    """Return Blixard's median relative to that of another side."""
    return median(costs[OURS], field) / median(costs[side], field)


@contextmanager
def measure_downtime(
    source: Host, target: Host, directories: Sequence[str]
) -> Iterator[Callable[[], list[float]]]:
    """Watch consoles during a migration.

    Yield a function that returns each guest's downtime after the block ends.
    """
    first, over = dict[str, float](), threading.Event()

    def poll() -> None:
        waiting = {directory: target.path(directory) / LOG for directory in directories}
        while waiting and not over.wait(POLL_SECONDS):
            for directory, log in tuple(waiting.items()):
                with suppress(OSError):  # the log does not exist yet
                    if log.stat().st_size:
                        first[directory] = time.time()
                        del waiting[directory]

    # Open the source logs now, because the migration may remove them.
    files = [os.open(source.path(directory) / LOG, os.O_RDONLY) for directory in directories]
    looks = threading.Thread(target=poll, daemon=True)
    looks.start()

    def downtimes() -> list[float]:
        return [first[directory] - at for directory, at in zip(directories, last, strict=True)]

    try:
        yield downtimes
        looks.join(WAIT_SECONDS)
        last = [os.fstat(file).st_mtime for file in files]
        if missing := set(directories) - set(first):
            raise TimeoutError(f"guests did not resume on {target.name}: {', '.join(missing)}")
    finally:
        over.set()
        for file in files:
            os.close(file)


def _wait_for_initial_writes(directory: Path) -> None:
    """Wait until the guest has finished its initial writes."""
    log = directory / LOG
    _wait_until(lambda: log.exists() and log.read_bytes().endswith(DOT * 9), "the guest has booted")


def _wait_until(predicate: Callable[[], bool], description: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not predicate():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {WAIT_SECONDS:g} s waiting until {description}")
        time.sleep(0.05)
