"""What a backup costs a running guest.

A guest overwrites blocks that a running incremental backup does not include. The baselines are the
same writes without a job, and during ``virsh backup-begin`` in pull mode.
"""

from __future__ import annotations

import json
import os
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.vm import VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains

RATE_MIB = 64
"""The rate limit, which makes the backup outlast the guest's writes."""
CHANGED_MIB, WRITTEN_MIB, REQUEST_MIB = 256, 64, 1

_HALTING_BOOT_SECTOR = b"\xfa\xf4\xeb\xfd".ljust(510, b"\0") + b"\x55\xaa"

Figures = dict[str, object]


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs = 1 if quick else 5
    results, targets = _measure_guest(runs, progress)
    return Report(name="bulk_jobs", runs=runs, results=results, targets=tuple(targets))


@contextmanager
def _open_node(root: Path, settings: Mapping[str, str]) -> Iterator[tuple[DaemonProcess, Client]]:
    common = {"vm.backend": "libvirt", "backup.stores": f"nas={root}/nas"}
    any_port = dict.fromkeys(("p2p.bind_address", "migration.bind_address"), "127.0.0.1:0")
    daemon = DaemonProcess(root, settings={**common, **any_port, **settings})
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


def _measure_guest(runs: int, progress: Progress) -> tuple[Figures, list[Target]]:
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
        Target(what=what, value=value, op=op, target=limit) for what, value, op, limit in rows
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
