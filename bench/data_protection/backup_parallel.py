"""The cases ``parallel`` and ``memory`` of the benchmark ``backup``: first backup and restore.

The disk is a stopped VM's volume with real files, and the store is an encrypted directory. Each
restored disk is compared with the original. restic backs up the volume's file, and its restore ends
with ``sync``. ``parallel`` confines all programs to two CPUs, and then Blixard to one CPU.
"""

from __future__ import annotations

import os
import shutil
import statistics
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from bench.common.processes import tree
from bench.common.tools import conda_program, restic_versions
from bench.data_protection.filled_vm import create_filled_vm, run_program, volume_path
from bench.data_protection.job_probes import (
    Figures,
    Job,
    measure_memory,
    measure_serial_share,
    measure_time,
)
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.backups.keys import create_key
from blixard.client.blocking import Client
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.waiting import wait_until

RUNS = 3
QUICK_MIB = 128
ORIGINAL, RESTORED = "bench-parallel", "bench-parallel-back"
JOBS = ("backup", "restore")


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the case ``parallel``."""
    allowed, mebibytes = sorted(os.sched_getaffinity(0)), QUICK_MIB if quick else 2048
    if len(allowed) < 2:
        raise CannotMeasure("the case parallel needs two CPUs")
    versions, measured = restic_versions(), defaultdict[str, list[float]](list)
    with _open_node(mebibytes, threads=2) as node, ExitStack() as cleanup:
        cleanup.callback(_confine, allowed)
        sides: list[tuple[str, int, Callable[[], Figures]]] = [
            ("ours", 2, partial(node.run_blixard, measure_time)),
            ("restic", 2, node.run_restic),
            ("one_cpu", 1, partial(node.run_blixard, measure_time)),
        ]
        profile = partial(node.run_blixard, partial(measure_serial_share, node.daemon.pid))
        for side, cpus, measure in [*sides * RUNS, ("profile", 2, profile)]:
            _confine(allowed[:cpus])
            for name, value in measure().items():
                measured[f"{side}_{name}"].append(value)
                progress(f"{side} {name}: {value:.2f}")
    median = {name: statistics.median(values) for name, values in measured.items()}
    targets: list[Target] = []
    for job in JOBS:
        ours, restic, one_cpu = (median[f"{side}_{job}_seconds"] for side, _, _ in sides)
        median[f"{job}_added_seconds"] = ours - restic
        rows = (
            ("seconds relative to restic", ours / restic, "<=", 0.6),
            ("rate on two CPUs relative to one", one_cpu / ours, ">=", 1.7),
            ("serial share of the CPU time", median[f"profile_{job}_serial_share"], "<=", 0.15),
        )
        targets += (
            Target(what=f"{job}: {what}", value=value, op=op, target=limit)
            for what, value, op, limit in rows
        )
    figures = {
        "disk_mib": mebibytes,
        **median,
        **{f"{name}_all": values for name, values in measured.items()},
    }
    results = {f"parallel_{name}": value for name, value in figures.items()}
    return Report(
        name="backup", runs=RUNS, versions=versions, results=results, targets=tuple(targets)
    )


def run_memory(*, quick: bool, progress: Progress) -> Report:
    """Run the case ``memory``."""
    results: Figures = {}
    targets = []
    for mebibytes in (QUICK_MIB,) if quick else (2048, 20480):
        progress(f"backing up and restoring {mebibytes} MiB")
        with _open_node(mebibytes, threads=4) as node:
            figures = node.run_blixard(partial(measure_memory, node.daemon.pid))
        for job in JOBS:
            peak = results[f"{job}_of_{mebibytes}_mib_memory_mib"] = figures[f"{job}_memory_mib"]
            what = f"{job} of {mebibytes} MiB with four threads: MiB of memory"
            targets.append(Target(what=what, value=peak, op="<=", target=300))
    return Report(name="backup", runs=1, results=results, targets=tuple(targets))


@contextmanager
def _open_node(mebibytes: int, *, threads: int) -> Iterator[_Node]:
    with scratch_directory() as root, ExitStack() as stack:
        if shutil.disk_usage(root).free >> 20 < (needed_mib := mebibytes * 5 // 2):
            raise CannotMeasure(f"{root} has less than {needed_mib} MiB free")
        create_key(root / "key")
        settings = {
            "vm.backend": "libvirt",
            "backup.stores": f"nas={root}/nas",
            "backup.keys": f"nas={root}/key",
            "backup.threads": str(threads),
            "backup.scrub_interval_hours": "0",
        }
        daemon = DaemonProcess(root, name="bench", settings=settings)
        stack.callback(remove_domains, daemon.data_dir)
        stack.callback(daemon.close)
        daemon.start()
        yield _Node(stack.enter_context(Client(daemon.endpoint)), daemon, mebibytes)


class _Node:
    def __init__(self, client: Client, daemon: DaemonProcess, mebibytes: int) -> None:
        self._client, self.daemon = client, daemon
        self._disk = create_filled_vm(client, daemon, ORIGINAL, mebibytes)

    def run_blixard(self, measure: Callable[[Job], Figures]) -> Figures:
        """Measure a backup into the empty store and its restore, and then delete both."""
        client = self._client
        client.init_vm_backup_store()  # also starts the IO process
        backup = measure(lambda: client.backup_vm(ORIGINAL))
        restore = measure(lambda: client.restore_vm(ORIGINAL, new_name=RESTORED))
        restored = volume_path(client, self.daemon, RESTORED)
        run_program("qemu-img", "compare", self._disk, restored)
        run_program("qemu-img", "check", restored)
        volume = client.vm(RESTORED).spec.disks[0].volume
        client.delete_vm(RESTORED)
        client.wait_vm(RESTORED, [WaitCondition.ABSENT])
        client.delete_volume(volume)
        wait_until(lambda: len(client.volumes()) == 1, "the restored volume is deleted")
        client.delete_vm_backups([each.id for each in client.vm_backups()])
        if any(self.daemon.root.glob("nas/packs/*/*")):
            raise CannotMeasure("the store keeps packs, which the next backup would reuse")
        return _by_job(backup, restore)

    def run_restic(self) -> Figures:
        """Measure the same jobs with restic."""
        root = self.daemon.root / "restic"
        options = (f"--repo={root}/repo", f"--cache-dir={root}/cache", "--password-command=echo x")
        restic = partial(run_program, conda_program("restic"), *options)

        def restore() -> None:
            restic("restore", "latest", f"--target={root}/back")
            run_program("sync", f"{root}/back{self._disk}")

        restic("init")
        figures = _by_job(measure_time(lambda: restic("backup", self._disk)), measure_time(restore))
        shutil.rmtree(root)
        return figures


def _by_job(*measured: Figures) -> Figures:
    pairs = zip(JOBS, measured, strict=True)
    return {f"{job}_{name}": value for job, figures in pairs for name, value in figures.items()}


def _confine(cpus: Collection[int]) -> None:
    """Restrict all threads of this process and its descendants to some CPUs."""
    for pid in tree(os.getpid()):
        for thread in Path(f"/proc/{pid}/task").glob("*"):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), cpus)
