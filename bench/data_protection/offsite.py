"""First copy, increment of 1% and restore of an encrypted disk in S3, compared with restic.

The disk is a fully written volume of a stopped VM, and half of its data compresses. Both tools use
the same SeaweedFS on loopback, and each run starts with empty buckets. The increment overwrites 1%
with random bytes, 1 MiB at a time, at random 4 KiB-aligned offsets.

- Blixard: a run of the off-site copy after a local backup, and RestoreVm from the bucket.
- restic: the faster of ``restic copy`` from a local repository after a local backup, and ``restic
  backup`` of the disk straight to S3; and ``restic restore`` with ``sync``.

The results also have the time of Blixard's local backup, and each job's CPU time, including that of
the S3 server. Memory is the peak of the daemon's IO processes plus the growth of the daemon since
it was idle.
"""

from __future__ import annotations

import os
import random
import shutil
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.common.processes import peak_rss_mib, reset_peak_rss, total_cpu_seconds, tree
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.backups.keys import create_key
from blixard.client.blocking import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.s3 import ACCESS_KEY, SECRET_KEY, Bucket, s3_server

MIB = 2**20
NAME = "bench-offsite"
MEMORY_MIB_MAX = 300
PEERS = {
    "first": ("restic_copy", "restic_backup"),
    "increment": ("restic_copy", "restic_backup"),
    "restore": ("restic",),
}
_SERVER_STARTS_MAX = 5
_IDLE_CPU_SHARE_MAX = 0.03
_TEXT = b"a line such as logs and tables have many of, and which packs well\n".ljust(128) * 256


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, mebibytes = (3, 477) if quick else (3, 4768)
    if shutil.which("micromamba") is None:
        raise CannotMeasure("installing SeaweedFS needs micromamba")
    figures: dict[str, list[float]] = defaultdict(list)
    try:
        versions = {"restic": _output("restic", "version").strip()}
        for number in range(runs):
            measured = _run_once(mebibytes, number)
            progress(", ".join(f"{name}: {value:.1f}" for name, value in measured.items()))
            for name, value in measured.items():
                figures[name].append(value)
    except OSError as error:
        raise CannotMeasure(f"{error.filename}: {error.strerror}") from error
    except (BlixardError, DaemonFailed, subprocess.CalledProcessError) as error:
        raise CannotMeasure(f"{error} {getattr(error, 'stderr', '')}") from error
    median = {name: statistics.median(values) for name, values in figures.items()}
    targets = [
        Target(
            what=f"seconds, {job}, Blixard relative to restic",
            value=median[f"{job}_ours_seconds"] / min(median[f"{job}_{p}_seconds"] for p in peers),
            op="<=",
            target=1.0,
        )
        for job, peers in PEERS.items()
    ]
    memory = max(max(figures[f"{job}_memory_mib"]) for job in PEERS)
    targets.append(Target(what="MiB of memory", value=memory, op="<=", target=MEMORY_MIB_MAX))
    results = {"disk_mib": mebibytes, **median, **{f"{k}_all": v for k, v in figures.items()}}
    return Report(
        name="offsite", runs=runs, versions=versions, results=results, targets=tuple(targets)
    )


@contextmanager
def _idle_s3_server() -> Iterator[str]:
    """Run SeaweedFS, and yield its endpoint.

    After some starts, a busy loop in the master of SeaweedFS 4.18 takes a whole core from the tools
    that are measured. Such a server is replaced.
    """
    for _ in range(_SERVER_STARTS_MAX):
        with s3_server("seaweedfs") as endpoint:
            if any(_cpu_share() <= _IDLE_CPU_SHARE_MAX for _ in range(5)):
                yield endpoint
                return
    raise CannotMeasure("SeaweedFS stays busy without any requests")


def _cpu_share() -> float:
    before = total_cpu_seconds()
    time.sleep(1)
    return total_cpu_seconds() - before


def _run_once(mebibytes: int, number: int) -> dict[str, float]:
    with _idle_s3_server() as endpoint, scratch_directory() as root:
        bucket = Bucket(endpoint)
        create_key(root / "key")
        settings = {
            "vm.backend": "libvirt",
            "backup.stores": f"nas={root}/nas",
            "backup.buckets": f"offsite={bucket.write_file(root / 'offsite.toml')}",
            "backup.keys": f"nas={root}/key,offsite={root}/key",
            "backup.scrub_interval_hours": "0",
        }
        daemon = DaemonProcess(root, name="bench", settings=settings)
        try:
            daemon.start()
            with Client(daemon.endpoint) as client:
                comparison = _Comparison(client, daemon, bucket, mebibytes, number)
                comparison.copy("first")
                comparison.change_one_percent()
                comparison.copy("increment")
                comparison.restore()
                return comparison.figures
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)


class _Comparison:
    """A VM with its volume, and empty stores and repositories."""

    def __init__(
        self, client: Client, daemon: DaemonProcess, bucket: Bucket, mebibytes: int, number: int
    ) -> None:
        self._client, self._daemon, self._root = client, daemon, daemon.root
        self._mebibytes, self._number = mebibytes, number
        self.figures: dict[str, float] = {}
        (self._root / "image").write_bytes(os.urandom(4096))
        client.upload_image(self._root / "image", "tiny", "1")
        disks = (DiskSpec(volume="data", size_mib=mebibytes),)
        client.create_vm(VmSpec(name=NAME, image="tiny", disks=disks), power=Power.STOPPED)
        client.wait_vm(NAME, [WaitCondition.DEFINED])
        self._disk = self._volume_path("data")
        self._fill()
        reset_peak_rss(daemon.pid)
        self._idle_mib = peak_rss_mib(daemon.pid)
        for store in ("nas", "offsite"):
            client.init_vm_backup_store(store)
        client.set_offsite_copy(OffsiteCopySpec(name="offsite", paused=True))
        self._local = f"{self._root}/restic"
        self._copied, self._direct = (
            f"s3:{bucket.endpoint}/{bucket.name}/{name}" for name in ("copied", "direct")
        )
        self._restic(self._local, "init")
        self._restic(self._copied, "init", "--from-repo", self._local, "--copy-chunker-params")
        self._restic(self._direct, "init")

    def copy(self, job: str) -> None:
        """Take the local backups, and measure each way to get the disk's data into S3."""
        self._measure(job, {"local_backup": lambda: self._client.backup_vm(NAME)})
        self._restic(self._local, "backup", str(self._disk))
        self._measure(
            job,
            {
                "ours": lambda: self._client.run_offsite_copy("offsite"),
                "restic_copy": lambda: self._restic(
                    self._copied, "copy", "--from-repo", self._local
                ),
                "restic_backup": lambda: self._restic(self._direct, "backup", str(self._disk)),
            },
        )

    def change_one_percent(self) -> None:
        """Overwrite 1% of the disk. qemu-io records the changes in the disk's dirty bitmap."""
        draw, commands = random.Random(self._number), []
        for index in range(round(self._mebibytes / 100)):
            source = self._root / f"change-{index}"
            source.write_bytes(os.urandom(MIB))
            offset = draw.randrange((self._mebibytes - 1) * 256) * 4096
            commands += ["-c", f"write -s {source} {offset} 1M"]
        _output("qemu-io", "-f", "qcow2", *commands, str(self._disk))

    def restore(self) -> None:
        """Measure a restore with each tool, and check the disk that Blixard has restored."""
        target = self._root / "restored"

        def with_restic() -> None:
            self._restic(self._direct, "restore", "latest", "--target", str(target))
            _output("sync", f"{target}{self._disk}")

        def with_blixard() -> None:
            self._client.restore_vm(NAME, new_name=f"{NAME}-back", store="offsite")

        self._measure("restore", {"ours": with_blixard, "restic": with_restic})
        restored = self._volume_path(self._client.vm(f"{NAME}-back").spec.disks[0].volume)
        _output("qemu-img", "compare", "-U", str(self._disk), str(restored))

    def _measure(self, job: str, ways: dict[str, Callable[[], object]]) -> None:
        # The tools take turns to go first.
        for side in sorted(ways, reverse=bool(self._number % 2)):
            for pid in (self._daemon.pid, *self._io_processes()):
                reset_peak_rss(pid)
            cpu_before, begun = total_cpu_seconds(), time.perf_counter()
            ways[side]()
            self.figures[f"{job}_{side}_seconds"] = time.perf_counter() - begun
            self.figures[f"{job}_{side}_cpu_seconds"] = total_cpu_seconds() - cpu_before
            if side == "ours":
                peaks = map(peak_rss_mib, (self._daemon.pid, *self._io_processes()))
                self.figures[f"{job}_memory_mib"] = sum(peaks) - self._idle_mib

    def _io_processes(self) -> list[int]:
        return [
            pid
            for pid in tree(self._daemon.pid)
            if b"blixard.backups.store_io" in Path(f"/proc/{pid}/cmdline").read_bytes()
        ]

    def _volume_path(self, name: str) -> Path:
        return Layout(self._daemon.data_dir).volume(self._client.volume(name).uuid)

    def _fill(self) -> None:
        raw = self._root / "disk.raw"
        with raw.open("wb") as file:
            for _ in range(self._mebibytes * 16):
                file.write(os.urandom(len(_TEXT)) + _TEXT)
        _output("qemu-img", "convert", "-n", "-f", "raw", "-O", "qcow2", str(raw), str(self._disk))
        raw.unlink()
        _output("sync", str(self._disk))

    def _restic(self, repository: str, *arguments: str) -> None:
        environment = {
            "PATH": os.environ["PATH"],
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "RESTIC_PASSWORD": "bench",
            "RESTIC_FROM_PASSWORD": "bench",
            "RESTIC_CACHE_DIR": f"{self._root}/restic-cache",
        }
        command = ("restic", "--repo", repository, *arguments)
        subprocess.run(command, check=True, capture_output=True, text=True, env=environment)


def _output(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout
