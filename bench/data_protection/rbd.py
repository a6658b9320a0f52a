"""VM creation and incremental backups on an RBD pool, compared with rbd and virsh by hand.

- ``create``: CreateVm (started) and WaitVm running, beside ``rbd clone``, ``rbd resize``,
  ``virsh define`` and ``virsh start`` with the same XML. Both base images are in Ceph already.
- ``backup``: BackupVm of a running guest whose fully written root disk has changed by 1%, in pieces
  of 1 MiB. The baseline is ``rbd snap create``, ``rbd export-diff``, ``sync`` and ``rbd snap rm``
  on the same image.

The sides take turns to go first. Ceph has one OSD, which keeps its data in memory. The failover on
RBD is the case ``rbd`` of the benchmark ``failover``.
"""

from __future__ import annotations

import base64
import os
import random
import statistics
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.hypervisor.contract.backend import Accelerator, Domain, Nic, Overlay, Seed
from blixard.hypervisor.host.layout import RbdLayout, VmFiles
from blixard.hypervisor.host.seed import build_seed
from blixard.hypervisor.libvirt.host.accelerator import BOOT_DISK
from blixard.hypervisor.libvirt.xml import rbd as rbd_xml
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.hypervisor.hosts import virsh
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.ceph import Ceph, ceph_cluster, rbd_pool_spec
from tests.support.waiting import wait_until

CASES = ("create", "backup")
RATIOS_MAX = {"create": 1.2, "backup": 1.5}
POOL, IMAGE = "ceph", "halt"
MEMORY_MIB, ROOT_MIB = 64, 10_240
WAIT_SECONDS = 300.0

Side = Callable[[int], float]
"""Runs one round, given its number, and returns the seconds that count."""


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark."""
    runs, backup_mib = (3, 200) if quick else (7, 2000)
    results: dict[str, object] = {"backup_disk_mib": backup_mib}
    targets = []
    try:
        with ceph_cluster() as ceph, scratch_directory() as root, _site(ceph, root) as site:
            versions = {"ceph": ceph.rbd("--version").split()[2]}
            for case in cases:
                if case == "create":
                    ours, by_hand = _compare(*site.prepare_creation(), runs, progress)
                else:
                    change = partial(site.change_disk, backup_mib)
                    ours, by_hand = _compare(
                        *site.prepare_backup(backup_mib), runs, progress, change
                    )
                results |= {f"{case}_ours_seconds_all": ours, f"{case}_rbd_seconds_all": by_hand}
                ratio = statistics.median(ours) / statistics.median(by_hand)
                what = f"{case}: duration relative to the commands by hand"
                targets.append(Target(what=what, value=ratio, op="<=", target=RATIOS_MAX[case]))
    except (BlixardError, DaemonFailed, OSError, subprocess.CalledProcessError) as error:
        raise CannotMeasure(str(error)) from error
    return Report(name="rbd", runs=runs, versions=versions, results=results, targets=tuple(targets))


def _compare(
    ours: Side,
    by_hand: Side,
    runs: int,
    progress: Progress,
    before_round: Callable[[int], None] = lambda number: None,
) -> tuple[list[float], list[float]]:
    times: dict[Side, list[float]] = {ours: [], by_hand: []}
    for number in range(runs + 1):
        before_round(number)
        for side in (ours, by_hand) if number % 2 else (by_hand, ours):
            times[side].append(side(number))
        progress(f"round {number}: Blixard {times[ours][-1]:.2f} s, rbd {times[by_hand][-1]:.2f} s")
    return times[ours][1:], times[by_hand][1:]  # The first round warms both sides up.


class _Site:
    """A daemon with an RBD pool, an image and a backup store."""

    def __init__(self, ceph: Ceph, root: Path, client: Client) -> None:
        self._ceph, self._root, self._client = ceph, root, client
        self._prefix = f"bench-{os.getpid()}-"
        self._connection = ceph.add_rbd_pool()
        client.set_pool(rbd_pool_spec(self._connection, POOL), ceph_key=self._connection.key)
        wait_until(lambda: not client.pool(POOL).nodes[0].problem, "the pool works", WAIT_SECONDS)
        (root / IMAGE).write_bytes(BOOT_DISK)
        client.upload_image(root / IMAGE, IMAGE, "1")
        client.init_vm_backup_store()

    def prepare_creation(self) -> tuple[Side, Side]:
        """Give each side its base image in Ceph."""
        self._create("keeps-the-base", ROOT_MIB, Power.STOPPED)
        base = f"{self._connection.pool}/base"
        self._ceph.rbd("import", "--no-progress", str(self._root / IMAGE), base)
        self._ceph.rbd("snap", "create", f"{base}@base")
        return self._create_with_blixard, partial(self._create_by_hand, f"{base}@base")

    def prepare_backup(self, size_mib: int) -> tuple[Side, Side]:
        """Fill a guest's disk with data of which half compresses, and take the full backups."""
        name = self._create("backup", size_mib, Power.STOPPED)
        suffix, ceph_pool = self._client.vm(name).uuid, self._connection.pool
        (image,) = (each for each in self._ceph.rbd("ls", ceph_pool).split() if suffix in each)
        image, raw = f"{ceph_pool}/{image}", self._root / "disk.raw"
        with raw.open("wb") as file:
            for _ in range(size_mib * 16):
                file.write(os.urandom(32 << 10).ljust(64 << 10, b"x"))
            file.seek(0)
            file.write(BOOT_DISK[:512])
        target = f"rbd:{image}:conf={self._ceph.directory}/ceph.conf"
        subprocess.run(("qemu-img", "convert", "-n", "-f", "raw", raw, target), check=True)
        raw.unlink()
        self._client.start_vm(name)
        self._client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=WAIT_SECONDS)
        self._client.backup_vm(name)
        self._ceph.rbd("snap", "create", f"{image}@hand-0")
        return partial(self._back_up_with_blixard, name), partial(self._back_up_by_hand, image)

    def change_disk(self, size_mib: int, number: int) -> None:
        """Overwrite 1% of the disk through the guest's block device."""
        draw, data = random.Random(number), self._root / "change"
        for _ in range(size_mib // 100):
            data.write_bytes(os.urandom(MIB))
            data.chmod(0o644)
            write = f"write -s {data} {draw.randrange(1, (size_mib - 1) * 256) * 4096} {MIB}"
            command = f'qemu-io -d /machine/peripheral/virtio-disk0/virtio-backend "{write}"'
            virsh("qemu-monitor-command", "--hmp", f"{self._prefix}backup", command)

    def _create(self, name: str, size_mib: int, power: Power) -> str:
        name = self._prefix + name
        spec = VmSpec(name=name, image=IMAGE, memory_mib=MEMORY_MIB, disk_mib=size_mib, pool=POOL)
        # Ceph listens on the loopback address.
        self._client.create_vm(replace(spec, allow_host_loopback=True), power=power)
        condition = WaitCondition.RUNNING if power is Power.RUNNING else WaitCondition.DEFINED
        self._client.wait_vm(name, [condition], timeout_seconds=WAIT_SECONDS)
        return name

    def _create_with_blixard(self, number: int) -> float:
        begun = time.perf_counter()
        name = self._create(str(number), ROOT_MIB, Power.RUNNING)
        seconds = time.perf_counter() - begun
        self._client.delete_vm(name, force=True)
        self._client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=WAIT_SECONDS)
        return seconds

    def _create_by_hand(self, base: str, number: int) -> float:
        name = f"{self._prefix}hand-{number}"
        image, definition = self._write_definition(name)
        with self._secret():
            begun = time.perf_counter()
            self._ceph.rbd("clone", "--rbd-default-clone-format=2", base, image)
            self._ceph.rbd("resize", "--no-progress", f"--size={ROOT_MIB}M", image)
            try:
                virsh(f"define {definition}; start {name}")
                seconds = time.perf_counter() - begun
                virsh("destroy", name)
            finally:
                virsh("undefine", name)
        self._ceph.rbd("rm", "--no-progress", image)
        return seconds

    def _write_definition(self, name: str) -> tuple[str, Path]:
        """Write a domain's seed and XML. Return its image, and the file with the XML."""
        key, files = str(uuid.uuid4()), VmFiles(self._root / name)
        disk = str(RbdLayout(self._connection.pool, self._connection.pool_id).root_disk(key))
        seed = Seed(path=str(files.seed), hostname=name, instance_id=key, user_data="")
        domain = Domain(
            uuid=key,
            name=name,
            vcpus=1,
            memory_mib=MEMORY_MIB,
            overlay=Overlay(path=disk, base_path="/unused", base_format="raw", size_bytes=MIB),
            seed=seed,
            nics=(Nic(mac="52:54:00:00:00:01"),),
            console_log=str(files.console_log),
            directory=str(files.directory),
            revision=1,
        )
        files.directory.mkdir(mode=0o711)
        files.seed.write_bytes(build_seed(seed))
        xml = domain_xml(domain, Accelerator.TCG, CacheMode.NONE, "bench-peer")
        definition = files.directory / "domain.xml"
        definition.write_text(rbd_xml.with_connections(xml, lambda path: self._connection))
        return disk.removeprefix("rbd:"), definition

    @contextmanager
    def _secret(self) -> Iterator[None]:
        secret, file = rbd_xml.secret_uuid(self._connection), self._root / "secret"
        file.write_text(rbd_xml.secret_xml(self._connection))
        virsh("secret-define", str(file))
        try:
            file.write_bytes(base64.b64decode(self._connection.key))
            virsh("secret-set-value", secret, "--plain", "--file", str(file))
            yield
        finally:
            virsh("secret-undefine", secret)

    def _back_up_with_blixard(self, name: str, _number: int) -> float:
        begun = time.perf_counter()
        backup = self._client.backup_vm(name)
        seconds = time.perf_counter() - begun
        if not (backup.incremental and backup.read_bytes):
            raise CannotMeasure(f"the backup is not incremental, or found no change: {backup}")
        return seconds

    def _back_up_by_hand(self, image: str, number: int) -> float:
        old, new, diff = f"hand-{number}", f"hand-{number + 1}", str(self._root / f"diff-{number}")
        begun = time.perf_counter()
        self._ceph.rbd("snap", "create", "--no-progress", f"{image}@{new}")
        options = ("--no-progress", "--rbd-concurrent-management-ops=64", f"--from-snap={old}")
        self._ceph.rbd("export-diff", *options, f"{image}@{new}", diff)
        subprocess.run(("sync", diff), check=True)
        self._ceph.rbd("snap", "rm", "--no-progress", f"{image}@{old}")
        return time.perf_counter() - begun


@contextmanager
def _site(ceph: Ceph, root: Path) -> Iterator[_Site]:
    settings = {
        "vm.backend": "libvirt",
        "vm.accelerator": "tcg",
        "backup.stores": f"local={root}/backups",
        "backup.scrub_interval_hours": "0",
    }
    daemon = DaemonProcess(root, name="bench", settings=settings)
    try:
        daemon.start()
        with Client(daemon.endpoint, timeout=WAIT_SECONDS) as client:
            yield _Site(ceph, root, client)
    finally:
        daemon.close()
        remove_domains(daemon.data_dir)
