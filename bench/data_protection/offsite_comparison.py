"""Runs and measures the jobs of the benchmark ``offsite`` with Blixard and with restic."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager

from bench.common.processes import peak_rss_mib, reset_peak_rss, total_cpu_seconds
from bench.common.tools import conda_program
from bench.data_protection.filled_vm import create_filled_vm, run_program, volume_path
from bench.data_protection.job_probes import IO_PROCESS, children, measure_time
from bench.report import CannotMeasure
from blixard.backups.keys import create_key
from blixard.client.blocking import Client
from blixard.model.offsite import OffsiteCopySpec
from tests.support.network.faulty_http_proxy import FaultyProxy, faulty_proxy
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.s3 import ACCESS_KEY, SECRET_KEY, Bucket, s3_server

MIB = 2**20
NAME = "bench-offsite"
PEER_COPIES = ("restic_copy", "restic_backup")
_DISTANT_CONNECTIONS = 16
_SERVER_STARTS_MAX = 5
_IDLE_CPU_SHARE_MAX = 0.03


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


@contextmanager
def open_comparison(
    mebibytes: int, number: int, latency_seconds: float = 0
) -> Iterator[Comparison]:
    """Start the S3 server, the daemon and, if there is a latency, the proxy that adds it."""
    with _idle_s3_server() as endpoint, scratch_directory() as root, ExitStack() as stack:
        bucket, proxy = Bucket(endpoint), None
        if latency_seconds:
            proxy = stack.enter_context(faulty_proxy(bucket.port))
            proxy.delay_seconds, bucket.endpoint = latency_seconds, proxy.endpoint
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
                yield Comparison(client, daemon, bucket, proxy, mebibytes, number)
        finally:
            daemon.close()
            remove_domains(daemon.data_dir)


class Comparison:
    """A VM with its volume, and empty stores and repositories."""

    def __init__(
        self,
        client: Client,
        daemon: DaemonProcess,
        bucket: Bucket,
        proxy: FaultyProxy | None,
        mebibytes: int,
        number: int,
    ) -> None:
        self._client, self._daemon, self._root = client, daemon, daemon.root
        self._proxy, self._number = proxy, number
        self.figures: dict[str, float] = {}
        self._disk = create_filled_vm(client, daemon, NAME, mebibytes)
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

    def copy_without_restic(self) -> None:
        """Take a backup and copy it, without measuring."""
        self._client.backup_vm(NAME)
        self._client.run_offsite_copy("offsite")

    def run_idle(self, job: str) -> None:
        """Measure a run with nothing to do, after a restart so that pruning is due."""
        self._daemon.stop()
        self._daemon.start()
        self._measure(job, {"ours": lambda: self._client.run_offsite_copy("offsite")})

    def write(self, changes: Iterable[tuple[int, bytes]]) -> None:
        """Write data at offsets. qemu-io records the changes in the disk's dirty bitmap."""
        commands = []
        for index, (offset, data) in enumerate(changes):
            source = self._root / f"change-{index}"
            source.write_bytes(data)
            commands += ["-c", f"write -s {source} {offset} {len(data)}"]
        run_program("qemu-io", "-f", "qcow2", "-t", "writeback", *commands, str(self._disk))

    def restore(self, job: str) -> None:
        """Measure a restore with each tool, and check the disk that Blixard has restored."""
        name = f"{NAME}-{job}".replace("_", "-")
        target = self._root / "restored"

        def with_restic() -> None:
            self._restic(self._direct, "restore", "latest", "--target", str(target))
            run_program("sync", f"{target}{self._disk}")

        def with_blixard() -> None:
            self._client.restore_vm(NAME, new_name=name, store="offsite")

        self._measure(job, {"ours": with_blixard, "restic": with_restic})
        restored = volume_path(self._client, self._daemon, name)
        run_program("qemu-img", "compare", "-U", str(self._disk), str(restored))
        shutil.rmtree(target)

    def _measure(self, job: str, ways: dict[str, Callable[[], object]]) -> None:
        # The tools take turns to go first.
        for side in sorted(ways, reverse=bool(self._number % 2)):
            for pid in (self._daemon.pid, *children(self._daemon.pid, IO_PROCESS)):
                reset_peak_rss(pid)
            if proxy := self._proxy:
                proxy.requests, proxy.pack_bytes = [], 0
            for name, value in measure_time(ways[side]).items():
                self.figures[f"{job}_{side}_{name}"] = value
            if proxy:
                self.figures[f"{job}_{side}_requests"] = len(proxy.requests)
            if proxy and side == "ours":
                self.figures[f"{job}_pack_mib"] = proxy.pack_bytes / MIB
            if side == "ours":
                peaks = map(
                    peak_rss_mib, (self._daemon.pid, *children(self._daemon.pid, IO_PROCESS))
                )
                self.figures[f"{job}_memory_mib"] = sum(peaks) - self._idle_mib

    def _restic(self, repository: str, *arguments: str) -> None:
        environment = {
            "PATH": os.environ["PATH"],
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "RESTIC_PASSWORD": "bench",
            "RESTIC_FROM_PASSWORD": "bench",
            "RESTIC_CACHE_DIR": f"{self._root}/restic-cache",
        }
        options = ["-o", f"s3.connections={_DISTANT_CONNECTIONS}"] if self._proxy else []
        command = (conda_program("restic"), "--repo", repository, *options, *arguments)
        subprocess.run(command, check=True, capture_output=True, text=True, env=environment)
