"""What backups, clones and restores cost a running guest and the Raft log.

- ``guest``: a guest overwrites blocks that a running incremental backup does not include. The
  baselines are the same writes without a job, and during ``virsh backup-begin`` in pull mode.
- ``flush``: the time of the Raft log's flushes while a clone and a restore write to the log's disk.
  The baseline is version 0.18.0. Both daemons have their default settings.
"""

from __future__ import annotations

import itertools
import json
import os
import shutil
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from bench.data_protection.filled_vm import create_filled_vm, run_program
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.governing import Amounts
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version, has_commit
from tests.support.programs.stale_domains import remove_domains

CASES = ("guest", "flush")
VERSION_0_18 = "bfc91bd3"
RATE_MIB = 64
"""The rate limit in the case ``guest``, which makes the backup outlast the guest's writes."""
CHANGED_MIB, WRITTEN_MIB, REQUEST_MIB = 256, 64, 1
PROPOSAL_SECONDS = 0.01

_HALTING_BOOT_SECTOR = b"\xfa\xf4\xeb\xfd".ljust(510, b"\0") + b"\x55\xaa"
_TIME_FLUSHES = """
import os, time
def timed(fd, flush=os.fdatasync, log=open({path!r}, "a", buffering=1)):
    begun = time.monotonic()
    flush(fd)
    seconds = time.monotonic() - begun
    if "/raft/" in os.readlink(f"/proc/self/fd/{{fd}}"):
        print(begun, seconds, file=log)
os.fdatasync = timed
"""

Figures = dict[str, object]


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the cases."""
    runs, results = 1 if quick else 5, Figures()
    targets: list[Target] = []
    for case in cases:
        measure = _measure_guest if case == "guest" else _measure_flushes
        figures, case_targets = measure(runs, 128 if quick else 768, progress)
        results |= {f"{case}_{name}": value for name, value in figures.items()}
        targets += case_targets
    return Report(name="bulk_jobs", runs=runs, results=results, targets=tuple(targets))


@contextmanager
def _open_node(
    root: Path, settings: Mapping[str, str], prelude: str = "", program: Path = ROOT
) -> Iterator[tuple[DaemonProcess, Client]]:
    common = {"vm.backend": "libvirt", "backup.stores": f"nas={root}/nas"}
    any_port = dict.fromkeys(("p2p.bind_address", "migration.bind_address"), "127.0.0.1:0")
    daemon = DaemonProcess(
        root, settings={**common, **any_port, **settings}, prelude=prelude, program=program
    )
    with ExitStack() as stack:
        stack.callback(remove_domains, daemon.data_dir)
        stack.callback(daemon.close)
        daemon.start()
        client = stack.enter_context(Client(daemon.endpoint, timeout=600))
        client.init_vm_backup_store()
        yield daemon, client


class _Guest:
    """Writes through a guest's virtual disk device, with QEMU's monitor."""

    def __init__(self, domain: Any) -> None:
        self.domain = domain
        blocks = self._qmp("query-block")
        self._device = next(each["qdev"] for each in blocks if "root.qcow2" in str(each))
        self._own_files = self._files()

    def write(self, offset_mib: int, mebibytes: int) -> float:
        """Write a range, and return the rate in MiB/s."""
        begun = time.perf_counter()
        for offset in range(offset_mib, offset_mib + mebibytes, REQUEST_MIB):
            line = f'qemu-io -d {self._device} "write -q -P 7 {offset}M {REQUEST_MIB}M"'
            self._qmp("human-monitor-command", {"command-line": line})
        return mebibytes / (time.perf_counter() - begun)

    def scratch_mib(self) -> float:
        """Return the space in the files that QEMU has opened for the running job."""
        if not (files := self._files() - self._own_files):
            raise CannotMeasure("the backup ended before the guest's writes: use an idle machine")
        return sum(Path(file).stat().st_blocks * 512 for file in files) / MIB

    def _files(self) -> set[str]:
        nodes = self._qmp("query-named-block-nodes")
        return {node["file"] for node in nodes if node["drv"] == "file"}

    def _qmp(self, command: str, arguments: Mapping[str, str] | None = None) -> Any:
        import libvirt_qemu  # noqa: PLC0415 - `python -m bench --list` must work without libvirt

        request = json.dumps({"execute": command, "arguments": arguments or {}})
        return json.loads(libvirt_qemu.qemuMonitorCommand(self.domain, request, 0))["return"]


def _measure_guest(runs: int, _: int, progress: Progress) -> tuple[Figures, list[Target]]:
    import libvirt  # noqa: PLC0415 - see `_Guest._qmp`

    measured, name = defaultdict[str, list[float]](list), f"bench-bulk-{os.getpid()}"
    with (
        scratch_directory() as root,
        _open_node(root, {"bulk.max_mib_per_second": str(RATE_MIB)}) as (_daemon, client),
        closing(libvirt.open("qemu:///system")) as connection,
        ThreadPoolExecutor(1) as thread,
    ):
        (image := root / "image").write_bytes(_HALTING_BOOT_SECTOR.ljust(MIB, b"\0"))
        client.upload_image(image, "halts", "1")
        uuid = client.create_vm(VmSpec(name=name, image="halts", memory_mib=64, disk_mib=2048)).uuid
        client.start_vm(name)
        client.wait_vm(name, [WaitCondition.RUNNING])
        guest = _Guest(connection.lookupByUUIDString(uuid))
        guest.write(1024, WRITTEN_MIB)

        def record(side: str) -> None:
            measured[f"{side}_mib_per_second"].append(guest.write(1024, WRITTEN_MIB))
            if side != "idle":
                measured[f"{side}_scratch_mib"].append(guest.scratch_mib())
            progress(f"{side}: {measured[f'{side}_mib_per_second'][-1]:.0f} MiB/s")

        for _ in range(runs):
            client.backup_vm(name)  # The next increment then excludes the measured range.
            guest.write(16, CHANGED_MIB)
            backup = _start_backup(thread, client, name)
            record("ours")
            if not backup.result().incremental:
                raise CannotMeasure("the backup was not incremental")
            record("idle")
            with _libvirt_backup(guest.domain, root):
                record("virsh")
    median = {key: statistics.median(values) for key, values in measured.items()}
    ours, idle, virsh = (median[f"{side}_mib_per_second"] for side in ("ours", "idle", "virsh"))
    rows = (
        ("MiB of scratch space", max(measured["ours_scratch_mib"]), "<=", 0),
        ("write rate relative to idle", ours / idle, ">=", 0.9),
        ("write rate relative to virsh backup-begin", ours / virsh, ">", 1),
    )
    return {**median, **{f"{key}_all": values for key, values in measured.items()}}, [
        Target(what=f"guest: {what}", value=value, op=op, target=limit)
        for what, value, op, limit in rows
    ]


def _start_backup(thread: ThreadPoolExecutor, client: Client, name: str) -> Future[Any]:
    """Start a backup, and wait until it reads the disk."""
    is_reading = threading.Event()
    backup = thread.submit(
        client.backup_vm, name, progress=lambda done, _: is_reading.set() if done else None
    )
    backup.add_done_callback(lambda _: is_reading.set())
    is_reading.wait()
    return backup


@contextmanager
def _libvirt_backup(domain: Any, root: Path) -> Iterator[None]:
    """Run the job of ``virsh backup-begin``. No client reads the export."""
    (directory := root / "virsh").mkdir(exist_ok=True)
    directory.chmod(0o777)
    domain.backupBegin(
        f'<domainbackup mode="pull"><server transport="unix" socket="{directory}/nbd"/><disks>'
        f'<disk name="vda" type="file"><scratch file="{directory}/scratch"/></disk>'
        "</disks></domainbackup>",
        None,
    )
    try:
        yield
    finally:
        domain.abortJob()
        while domain.jobInfo()[0]:
            time.sleep(0.05)  # this connection receives no events


def _measure_flushes(runs: int, mebibytes: int, progress: Progress) -> tuple[Figures, list[Target]]:
    if not has_commit(VERSION_0_18):
        raise CannotMeasure(f"this checkout lacks the commit {VERSION_0_18} of version 0.18.0")
    flushes, seconds = defaultdict[str, list[float]](list), defaultdict[str, list[float]](list)
    with ExitStack() as stack:
        nodes = {}
        for side in ("ours", "earlier"):
            root = stack.enter_context(scratch_directory())
            if shutil.disk_usage(root).free >> 20 < (needed := mebibytes * (4 * runs + 6)):
                raise CannotMeasure(f"{root} has less than {needed} MiB free")
            program = ROOT if side == "ours" else extract_version(VERSION_0_18, root / "program")
            prelude = _TIME_FLUSHES.format(path=str(root / "flushes"))
            daemon, client = stack.enter_context(_open_node(root, {}, prelude, program))
            name = f"bench-{side}-{os.getpid()}"
            create_filled_vm(client, daemon, name, mebibytes)
            client.backup_vm(name)
            nodes[side] = root, client, name
        for number in range(runs):
            for side, (root, client, name) in nodes.items():
                run_program("sync", "--file-system", root)
                begun, ended = _clone_and_restore(client, name, number)
                lines = (
                    map(float, line.split()) for line in (root / "flushes").read_text().splitlines()
                )
                flushes[side] += [took for at, took in lines if begun <= at <= ended]
                seconds[side].append(ended - begun)
                progress(f"{side}: {ended - begun:.1f} s, {len(flushes[side])} flushes so far")
    figures: Figures = {"disk_mib": mebibytes}
    p99 = {
        side: statistics.quantiles(times, n=100, method="inclusive")[-1]
        for side, times in flushes.items()
    }
    for side, times in flushes.items():
        figures |= {
            f"{side}_flushes": len(times),
            f"{side}_median_ms": 1000 * statistics.median(times),
            f"{side}_p99_ms": 1000 * p99[side],
            f"{side}_max_ms": 1000 * max(times),
            f"{side}_jobs_seconds": statistics.median(seconds[side]),
        }
    what = "flush: 99th percentile relative to version 0.18.0"
    return figures, [Target(what=what, value=p99["ours"] / p99["earlier"], op="<=", target=0.25)]


def _clone_and_restore(client: Client, name: str, number: int) -> tuple[float, float]:
    """Run both jobs while changes are committed. Return the monotonic times of start and end."""

    def clone() -> None:
        client.clone_vm(name, VmSpec(name=f"{name}-c{number}"), power=Power.STOPPED)
        client.wait_vm(f"{name}-c{number}", [WaitCondition.DEFINED], timeout_seconds=600)

    counter = itertools.count(1)
    with ThreadPoolExecutor(2) as threads:
        begun = time.monotonic()
        restore = threads.submit(client.restore_vm, name, new_name=f"{name}-r{number}")
        jobs: list[Future[Any]] = [restore, threads.submit(clone)]
        while not all(job.done() for job in jobs):
            client.set_quota("ticks", Amounts(vms=next(counter)))
            time.sleep(PROPOSAL_SECONDS)
        for job in jobs:
            job.result()
    return begun, time.monotonic()
