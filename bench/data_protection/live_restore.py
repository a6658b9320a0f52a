"""Time to a guest's prompt during a live restore over 1 Gbit/s, compared with a local boot.

The node and SeaweedFS are in two network namespaces with a shaped link. The VM's root disk holds
the demo's guest and 1 GiB or 10 GiB of random data, and its backup is in an encrypted bucket. The
guest's own files are not in a base image, so they cross the link too.

- Local: StartVm of the original VM, until the prompt. The mean of a boot before and a boot after
  the live restore.
- Live: RestoreVm, until the prompt, and until the VM no longer depends on the bucket.
- Ordinary: RestoreVm without a start.

Memory is the peak PSS of the daemon and its child processes, less that of the idle daemon. The
benchmark needs free space for three copies of the data.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from bench.common.processes import usage
from bench.images.network_namespaces import hosts
from bench.images.time_to_boot import GUEST, MEMORY_MIB, PROMPT
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.backups.keys import create_key
from blixard.client.blocking import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.support.programs.daemon import ROOT, DaemonFailed, DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.s3 import Bucket, s3_server

MBITS = 1000
GUEST_MIB = 64
"""The part of the disk before the random data."""
PIECE_MIB = 64
WAIT_SECONDS = 3000.0
ORIGINAL, RESTORED = "bench-live-original", "bench-live-restored"
LIMITS = (
    ("prompt_ratio", "time to the prompt, relative to a local boot", 1.5),
    ("restore_ratio", "time of the whole restore, relative to an ordinary restore", 1.3),
    ("live_memory_mib", "MiB of extra memory", 300),
)


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    if shutil.which("micromamba") is None:
        raise CannotMeasure("installing SeaweedFS needs micromamba")
    results: dict[str, object] = {}
    targets: list[Target] = []
    try:
        _run(ROOT / "scripts" / "guest-image", GUEST)
        # The server's network namespace cannot reach the package repository.
        _run(ROOT / "scripts" / "s3-server", "install-seaweedfs")
        for mebibytes in (PIECE_MIB,) if quick else (1024, 10240):
            with _node() as node:
                progress(f"backing up {mebibytes} MiB")
                node.back_up(mebibytes)
                progress("restoring")
                figures = node.measure()
            progress(", ".join(f"{name} {value:.2f}" for name, value in figures.items()))
            results |= {f"{mebibytes}_mib_{name}": value for name, value in figures.items()}
            targets += (
                Target(what=f"{mebibytes} MiB: {what}", value=figures[name], op="<=", target=limit)
                for name, what, limit in LIMITS
            )
    except (BlixardError, DaemonFailed, OSError, subprocess.CalledProcessError) as error:
        raise CannotMeasure(f"{error} {getattr(error, 'stderr', '')}") from error
    return Report(name="live_restore", runs=1, results=results, targets=tuple(targets))


@contextmanager
def _node() -> Iterator[_Node]:
    with scratch_directory() as root, hosts([MBITS] * 2) as (server, host), ExitStack() as stack:
        with server.enter_namespace():
            bucket = Bucket(stack.enter_context(s3_server("seaweedfs", address=server.address)))
        create_key(root / "key")
        settings = {
            "vm.backend": "libvirt",
            "vm.accelerator": "tcg",
            "backup.stores": f"nas={root}/nas",
            "backup.buckets": f"offsite={bucket.write_file(root / 'offsite.toml')}",
            "backup.keys": f"nas={root}/key,offsite={root}/key",
            "backup.scrub_interval_hours": "0",
        }
        daemon = DaemonProcess(root, name="bench", settings=settings)
        stack.callback(remove_domains, daemon.data_dir)
        stack.callback(daemon.close)
        stack.enter_context(host.enter_namespace())
        daemon.start()
        yield _Node(stack.enter_context(Client(daemon.endpoint, timeout=WAIT_SECONDS)), daemon)


class _Node:
    def __init__(self, client: Client, daemon: DaemonProcess) -> None:
        self._client, self._daemon = client, daemon
        self._figures: dict[str, float] = {}

    def back_up(self, mebibytes: int) -> None:
        """Create the original VM, and leave its backup only in the bucket."""
        client, piece = self._client, self._daemon.root / "piece"
        piece.write_bytes(os.urandom(4096))
        client.upload_image(piece, "tiny", "1")
        size_mib = GUEST_MIB + mebibytes
        spec = VmSpec(name=ORIGINAL, image="tiny", memory_mib=MEMORY_MIB, disk_mib=size_mib)
        client.create_vm(spec, power=Power.STOPPED)
        self._wait(ORIGINAL, WaitCondition.DEFINED)
        disk = self._disk(ORIGINAL)
        _run("qemu-img", "convert", "-n", "-O", "qcow2", GUEST, disk)
        for offset in range(GUEST_MIB, size_mib, PIECE_MIB):
            piece.write_bytes(os.urandom(PIECE_MIB * MIB))
            _run("qemu-io", "-f", "qcow2", "-c", f"write -s {piece} {offset}M {PIECE_MIB}M", disk)
        for store in ("nas", "offsite"):
            client.init_vm_backup_store(store)
        client.set_offsite_copy(OffsiteCopySpec(name="offsite", paused=True))
        backup = client.backup_vm(ORIGINAL)
        client.run_offsite_copy("offsite")
        client.delete_vm_backups([backup.id], store="nas")

    def measure(self) -> dict[str, float]:
        """Return the figures, and check the data that the live restore has written."""
        client, figures = self._client, self._figures
        with self._measuring("ordinary"):
            client.restore_vm(ORIGINAL, new_name=RESTORED, store="offsite")
            self._wait(RESTORED, WaitCondition.DEFINED)
        client.delete_vm(RESTORED)
        self._wait(RESTORED, WaitCondition.ABSENT)
        first_boot_seconds = self._time_local_boot()
        # The copy of a small disk can end before the prompt.
        with ThreadPoolExecutor(1) as thread, self._measuring("live") as begun:
            client.restore_vm(ORIGINAL, new_name=RESTORED, store="offsite", live=True)
            prompt_at = thread.submit(self._time_of_prompt)
            self._wait(RESTORED, WaitCondition.COPIED)
        figures["live_prompt_seconds"] = prompt_at.result() - begun
        self._stop(RESTORED)
        figures["local_prompt_seconds"] = (first_boot_seconds + self._time_local_boot()) / 2
        data = f"driver=raw,offset={GUEST_MIB * MIB},file.driver=qcow2,file.file.filename="
        disks = (f"{data}{self._disk(name)}" for name in (ORIGINAL, RESTORED))
        _run("qemu-img", "compare", "-U", "--image-opts", *disks)
        return figures | {
            "prompt_ratio": figures["live_prompt_seconds"] / figures["local_prompt_seconds"],
            "restore_ratio": figures["live_seconds"] / figures["ordinary_seconds"],
        }

    @contextmanager
    def _measuring(self, side: str) -> Iterator[float]:
        # A restart keeps the caches and the heap of earlier work out of the figures.
        self._daemon.stop()
        self._daemon.start()
        samples, done = [usage(self._daemon.pid).pss_mib], threading.Event()

        def sample() -> None:
            while not done.wait(0.5):
                with suppress(OSError, KeyError):  # a child process has just exited
                    samples.append(usage(self._daemon.pid).pss_mib)

        threading.Thread(target=sample, daemon=True).start()
        begun = time.perf_counter()
        try:
            yield begun
        finally:
            done.set()
        self._figures[f"{side}_seconds"] = time.perf_counter() - begun
        self._figures[f"{side}_memory_mib"] = max(samples) - samples[0]
        self._figures[f"{side}_load_average"] = os.getloadavg()[0]

    def _time_of_prompt(self) -> float:
        with Client(self._daemon.endpoint, timeout=WAIT_SECONDS) as client:
            client.wait_vm(
                RESTORED, [WaitCondition.CONSOLE], console_text=PROMPT, timeout_seconds=WAIT_SECONDS
            )
            return time.perf_counter()

    def _time_local_boot(self) -> float:
        self._disk(ORIGINAL).with_name("console.log").unlink(missing_ok=True)  # has an old prompt
        begun = time.perf_counter()
        self._client.start_vm(ORIGINAL)
        self._wait(ORIGINAL, WaitCondition.CONSOLE, PROMPT)
        seconds = time.perf_counter() - begun
        self._stop(ORIGINAL)
        return seconds

    def _stop(self, name: str) -> None:
        self._client.stop_vm(name, force=True)
        self._wait(name, WaitCondition.STOPPED)

    def _wait(self, name: str, condition: WaitCondition, text: str = "") -> None:
        self._client.wait_vm(name, [condition], console_text=text, timeout_seconds=WAIT_SECONDS)

    def _disk(self, name: str) -> Path:
        return Layout(self._daemon.data_dir).root_disk(self._client.vm(name).uuid)


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, capture_output=True, text=True)
