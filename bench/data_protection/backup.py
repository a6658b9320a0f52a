"""Incremental backup of a 10 GB disk with 1% changed, compared with restic and qemu-img convert.

The disk is a fully written volume of a running guest, and half of its data compresses. Before each
round the guest overwrites 1% with random bytes, 1 MiB at a time, at random 4 KiB-aligned offsets.

- Blixard: BackupVm through the daemon, including the freeze and the checkpoint, until durable.
- restic: ``restic backup FILE`` into a repository that has the previous round.
- convert: ``qemu-img convert -O qcow2`` and ``sync``.

Bytes are the growth of the store, the repository or the copy. Neither other tool could read a disk
consistently while the guest writes. Finally the last backup is restored and compared.

Each round also backs up the same changes to an encrypted store, and the two stores take turns to
go first. Full backups into emptied stores are then compared in the same way.

That is the case ``incremental``. `backup_aged`, `backup_index`, `backup_large` and
`backup_parallel` describe the other cases.
"""

from __future__ import annotations

import os
import random
import shutil
import statistics
import subprocess
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.common.tools import conda_program, restic_versions
from bench.data_protection import backup_aged, backup_index, backup_large, backup_parallel
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.backups.keys import create_key
from blixard.client.blocking import Client
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.support.programs.daemon import ROOT, DaemonFailed, DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains

CASES = ("incremental", "aged", "index", "large", "parallel", "memory")
MIB = 2**20
NAME = "bench-backup"
BASELINES = ("restic", "convert")
STORES = ("ours", "encrypted")
"""The names of the unencrypted and the encrypted store, and of their sides in the results."""
ENCRYPTION_RATIO_MAX = 1.3
FREE_SPACE_FACTOR = 4.1
"""The free space required, as a multiple of the disk size."""
_TEXT = b"a line such as logs and tables have many of, and which packs well\n".ljust(128) * 256


class Cost(NamedTuple):
    """The time and space that one backup took."""

    seconds: float
    bytes: float


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark."""
    runners = {
        "incremental": _run_incremental,
        "aged": backup_aged.run,
        "index": backup_index.run,
        "large": backup_large.run,
        "parallel": backup_parallel.run,
        "memory": backup_parallel.run_memory,
    }
    try:
        reports = [runners[case](quick=quick, progress=progress) for case in cases]
    except (BlixardError, DaemonFailed, subprocess.CalledProcessError) as error:
        raise CannotMeasure(str(error)) from error
    return Report(
        name="backup",
        runs=reports[0].runs,
        versions={tool: text for each in reports for tool, text in each.versions.items()},
        results={name: value for each in reports for name, value in each.results.items()},
        targets=tuple(target for each in reports for target in each.targets),
    )


def _run_incremental(*, quick: bool, progress: Progress) -> Report:
    runs, mebibytes = (3, 954) if quick else (3, 9537)
    try:
        versions = {
            **restic_versions(),
            "qemu-img": _first_output_line("qemu-img", "-V"),
        }
        with scratch_directory() as root:
            if shutil.disk_usage(root).free < FREE_SPACE_FACTOR * mebibytes * MIB:
                raise CannotMeasure(
                    f"{root} has less than {FREE_SPACE_FACTOR * mebibytes:.0f} MiB free"
                )
            create_key(root / "key")
            settings = {
                "vm.backend": "libvirt",
                "backup.stores": ",".join(f"{store}={root}/{store}" for store in STORES),
                "backup.keys": f"encrypted={root}/key",
                "backup.scrub_interval_hours": "0",
            }
            daemon = DaemonProcess(root, name="bench", settings=settings)
            try:
                daemon.start()
                with Client(daemon.endpoint) as client:
                    race = _Comparison(client, daemon, mebibytes, progress)
                    first = race.run_round((*STORES, "restic"))
                    rounds = [race.run_incremental_round(number) for number in range(runs)]
                    restore_seconds = race.time_restore()
                    full = [race.run_full_round(number) for number in range(runs)]
            finally:
                daemon.close()
                remove_domains(daemon.data_dir)
    except OSError as error:
        raise CannotMeasure(f"{error.filename}: {error.strerror}") from error
    results: dict[str, object] = {"disk_mib": mebibytes, "restore_seconds": restore_seconds}
    targets = []
    for what in Cost._fields:
        every = {side: [getattr(taken[side], what) for taken in rounds] for side in rounds[0]}
        median = {side: statistics.median(values) for side, values in every.items()}
        results |= {f"first_{side}_{what}": getattr(taken, what) for side, taken in first.items()}
        results |= {f"{side}_{what}": value for side, value in median.items()}
        results |= {f"{side}_{what}_all": values for side, values in every.items()}
        ratio = median["ours"] / min(median[peer] for peer in BASELINES)
        words = f"{what}, Blixard relative to the best other tool"
        targets.append(Target(what=words, value=ratio, op="<=", target=1.0))
    results |= {
        f"full_{side}_seconds_all": [each[side].seconds for each in full] for side in STORES
    }
    for kind, measured in (("incremental", rounds), ("full", full)):
        plain, encrypted = (
            statistics.median(taken[side].seconds for taken in measured) for side in STORES
        )
        words = f"seconds, {kind} backup with encryption relative to without"
        targets.append(
            Target(what=words, value=encrypted / plain, op="<=", target=ENCRYPTION_RATIO_MAX)
        )
    return Report(
        name="backup", runs=runs, versions=versions, results=results, targets=tuple(targets)
    )


class _Comparison:
    """A running guest with its volume, two empty stores and an empty repository."""

    def __init__(
        self, client: Client, daemon: DaemonProcess, mebibytes: int, progress: Progress
    ) -> None:
        self._client, self._mebibytes, self._progress = client, mebibytes, progress
        self._root, self._files = daemon.root, Layout(daemon.data_dir)
        progress("creating the disk")
        image = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
        image.parent.mkdir(parents=True, exist_ok=True)
        _first_output_line(str(ROOT / "scripts" / "guest-image"), str(image))
        client.upload_image(image, "tiny", "1")
        disks = (DiskSpec(volume="data", size_mib=mebibytes),)
        spec = VmSpec(name=NAME, image="tiny", vcpus=1, memory_mib=256, disks=disks)
        client.create_vm(spec, power=Power.STOPPED)
        client.wait_vm(NAME, [WaitCondition.DEFINED])
        self._disk = self._files.volume(client.volume("data").uuid)
        self._fill()
        client.start_vm(NAME)
        client.wait_vm(NAME, [WaitCondition.AGENT])
        for store in STORES:
            client.init_vm_backup_store(store)
        self._restic("init")

    def run_incremental_round(self, number: int) -> dict[str, Cost]:
        """Make the guest change 1% of the disk, then run a round."""
        draw, pages = random.Random(number), (self._mebibytes - 1) * 256
        places = " ".join(str(draw.randrange(pages)) for _ in range(round(self._mebibytes / 100)))
        write = "dd if=/dev/urandom of=$disk bs=4096 count=256 seek=$at conv=notrunc"
        disk = "/dev/$(basename $(dirname $(grep -lx data /sys/block/*/serial)))"
        script = f"disk={disk}; test -b $disk; for at in {places}; do {write}; done; sync"
        *_, last = self._client.exec_vm(NAME, ["sh", "-ec", script], timeout_seconds=900)
        if last.exit_code:
            raise CannotMeasure(f"the write in the guest failed with exit code {last.exit_code}")
        return self.run_round((*_stores_in_turn(number), *BASELINES))

    def run_full_round(self, number: int) -> dict[str, Cost]:
        """Empty both stores, then take a full backup into each."""
        for store in STORES:
            backups = [backup.id for backup in self._client.vm_backups(store=store)]
            self._client.delete_vm_backups(backups, store=store)
        return self.run_round(_stores_in_turn(number))

    def run_round(self, sides: tuple[str, ...]) -> dict[str, Cost]:
        """Take one backup with each tool in `sides`."""
        copy = self._root / "copy"
        copy.mkdir()
        convert = 'qemu-img convert -U -f qcow2 -O qcow2 "$0" "$1"; sync "$1"'
        ways: dict[str, tuple[Callable[[], object], str]] = {
            **{name: (partial(self._client.backup_vm, NAME, store=name), name) for name in STORES},
            "restic": (partial(self._restic, "backup", str(self._disk)), "restic"),
            "convert": (
                partial(_first_output_line, "sh", "-ec", convert, str(self._disk), f"{copy}/out"),
                "copy",
            ),
        }
        taken = {side: _measure_cost(ways[side][0], self._root / ways[side][1]) for side in sides}
        shutil.rmtree(copy)
        self._progress(
            ", ".join(f"{s}: {t.seconds:.2f} s, {t.bytes / MIB:.1f} MiB" for s, t in taken.items())
        )
        return taken

    def time_restore(self) -> float:
        """Restore the last backup, check that it equals the disk, and return the seconds taken."""
        shutil.rmtree(self._root / "restic")
        begun = time.perf_counter()
        vm = self._client.restore_vm(NAME, new_name=f"{NAME}-back", store="ours")
        seconds = time.perf_counter() - begun
        back = self._files.volume(self._client.volume(vm.spec.disks[0].volume).uuid)
        _first_output_line("qemu-img", "compare", "-U", str(self._disk), str(back))
        return seconds

    def _fill(self) -> None:
        raw = self._root / "disk.raw"
        with raw.open("wb") as file:
            for _ in range(self._mebibytes * 16):
                file.write(os.urandom(len(_TEXT)) + _TEXT)
        _first_output_line(
            "qemu-img", "convert", "-n", "-f", "raw", "-O", "qcow2", str(raw), str(self._disk)
        )
        raw.unlink()
        _first_output_line("sync", str(self._disk))

    def _restic(self, *arguments: str) -> None:
        root = self._root
        where = ("--repo", f"{root}/restic", "--cache-dir", f"{root}/restic-cache")
        _first_output_line(
            conda_program("restic"), *where, "--password-command", "echo bench", *arguments
        )


def _stores_in_turn(number: int) -> tuple[str, ...]:
    return STORES if number % 2 else STORES[::-1]


def _measure_cost(work: Callable[[], object], directory: Path) -> Cost:
    before, begun = _directory_bytes(directory), time.perf_counter()
    work()
    return Cost(time.perf_counter() - begun, _directory_bytes(directory) - before)


def _directory_bytes(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


def _first_output_line(*command: str) -> str:
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    return done.stdout.partition("\n")[0]
