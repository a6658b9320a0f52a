"""Import of a .qcow2.xz and an OVA through the daemon, compared with xz, tar and qemu-img.

- Blixard: ShareVmImage with a SHA-256, which verifies, unpacks, converts, hashes, syncs and records
  the image.
- Baseline: ``xz -dk FILE`` or ``tar -xf FILE``, then ``qemu-img convert -O qcow2`` and ``sync -f``,
  with no verification or hashing.

The .qcow2.xz comes in two forms: with many blocks, as threaded xz writes it, and with a single
block, which only one thread can unpack. All variants alternate on the same files. "Room" is the
peak disk usage excluding the source, sampled every 10 ms. CPU time includes all child processes.
"""

from __future__ import annotations

import hashlib
import os
import random
import resource
import shutil
import statistics
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

MIB = 2**20
TIME_RATIO_MAX = 1.1
DISK_RATIO_MAX = 1.05
FILES = {"xz": "disk.qcow2.xz", "xz_block": "one-block.qcow2.xz", "ova": "disk.ova"}
_UNPACK = "xz -dc ../{} > disk.qcow2; qemu-img convert -f qcow2 -O qcow2 disk.qcow2 out"
BASELINE_COMMANDS = {
    "xz": _UNPACK.format(FILES["xz"]),
    "xz_block": _UNPACK.format(FILES["xz_block"]),
    "ova": "tar -xf ../disk.ova; qemu-img convert -f vmdk -O qcow2 disk.vmdk out",
}
"""``xz -dc`` does the same as ``-dk``, but writes to the directory whose usage is measured."""

_MAKE = """umask 022
qemu-img convert -f raw -O qcow2 disk.raw disk.qcow2
xz -1 -T1 -c disk.qcow2 > one-block.qcow2.xz
xz -1 -T0 disk.qcow2
qemu-img convert -f raw -O vmdk -o subformat=streamOptimized disk.raw disk.vmdk
echo '<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1"/>' > disk.ovf
tar -cf disk.ova -H ustar --remove-files disk.ovf disk.vmdk
"""


class Cost(NamedTuple):
    """The time, CPU time and peak disk usage of one import."""

    seconds: float
    cpu_seconds: float
    room_mib: float


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark. Half of the disk is empty, and the rest compresses like system files."""
    runs, mebibytes = (3, 192) if quick else (5, 2048)
    try:
        versions = {program: _version(program) for program in ("xz", "tar", "qemu-img")}
        with scratch_directory() as root:
            progress("creating the files")
            make_disk(root / "disk.raw", mebibytes)
            _shell(root, _MAKE)
            sizes = {
                f"{case}_file_mib": (root / FILES[case]).stat().st_size / MIB for case in FILES
            }
            taken = _rounds(root, runs, progress)
    except OSError as error:
        raise CannotMeasure(f"{error.filename}: {error.strerror}") from error
    except (BlixardError, DaemonFailed, subprocess.CalledProcessError) as error:
        raise CannotMeasure(str(error)) from error
    results: dict[str, object] = {"disk_mib": mebibytes, **sizes}
    targets = []
    for case, name in FILES.items():
        blixard, baseline = (_median(taken[case, side]) for side in ("ours", "theirs"))
        for side, median in (("ours", blixard), ("theirs", baseline)):
            results |= {f"{case}_{side}_{what}": value for what, value in median._asdict().items()}
            results[f"{case}_{side}_seconds_all"] = [result.seconds for result in taken[case, side]]
        results[f"{case}_cpu_ratio"] = blixard.cpu_seconds / baseline.cpu_seconds
        for what, ratio, limit in (
            ("seconds", blixard.seconds / baseline.seconds, TIME_RATIO_MAX),
            ("room", blixard.room_mib / baseline.room_mib, DISK_RATIO_MAX),
        ):
            words = f"{name}: {what}, Blixard relative to the manual commands"
            targets.append(Target(what=words, value=ratio, op="<=", target=limit))
    return Report(
        name="convert", runs=runs, versions=versions, results=results, targets=tuple(targets)
    )


def make_disk(path: Path, mebibytes: int) -> None:
    """Write a disk in which every other MiB is a hole. xz shrinks the data to about a third."""
    draw = random.Random(18)
    words = [draw.randbytes(draw.randint(3, 14)) for _ in range(4000)]
    with path.open("wb") as file:
        for number in range(0, mebibytes, 2):
            file.seek(number * MIB)
            file.write(b"".join(draw.choices(words, k=MIB // 8))[:MIB])
        file.truncate(mebibytes * MIB)


def _rounds(root: Path, runs: int, progress: Progress) -> dict[tuple[str, str], list[Cost]]:
    store, by_hand = root / "images", root / "by-hand"
    settings = {"images.import_dirs": str(root), "p2p.image_cache_dir": str(store)}
    daemon = DaemonProcess(root, name="bench", settings=settings)
    sums = {case: _sha256(root / name) for case, name in FILES.items()}
    taken: dict[tuple[str, str], list[Cost]] = {}
    try:
        daemon.start()
        with Client(daemon.endpoint) as client:

            def share(case: str) -> None:
                list(client.share_image(str(root / FILES[case]), case, "1", sha256=sums[case]))

            for number in range(runs):
                for case in FILES:
                    blixard = _measure_cost(
                        partial(share, case), store, partial(_process_cpu_seconds, daemon.pid)
                    )
                    image = client.image(case).sha256
                    _shell(root, f"qemu-img compare -q disk.raw {store}/sha256/{image[:2]}/{image}")
                    client.delete_image(case, "1")
                    by_hand.mkdir()
                    work = partial(_shell, by_hand, f"{BASELINE_COMMANDS[case]}; sync -f out")
                    baseline = _measure_cost(work, by_hand, _children_cpu_seconds)
                    shutil.rmtree(by_hand)
                    taken.setdefault((case, "ours"), []).append(blixard)
                    taken.setdefault((case, "theirs"), []).append(baseline)
                    progress(
                        f"round {number}, {case}: Blixard {blixard.seconds:.2f} s, "
                        f"baseline {baseline.seconds:.2f} s"
                    )
    finally:
        daemon.close()
    return taken


def _measure_cost(work: Callable[[], None], directory: Path, cpu: Callable[[], float]) -> Cost:
    ended, peak = threading.Event(), 0

    def watch() -> None:
        nonlocal peak
        while not ended.wait(0.01):
            peak = max(peak, _disk_usage(directory))

    os.sync()
    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        cpu_before, begun = cpu(), time.perf_counter()
        work()
        seconds, cpu_seconds = time.perf_counter() - begun, cpu() - cpu_before
    finally:
        ended.set()
        watcher.join()
    return Cost(seconds, cpu_seconds, max(peak, _disk_usage(directory)) / MIB)


def _disk_usage(directory: Path) -> int:
    """Return the bytes allocated under a directory. Hard links count once."""
    blocks = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                facts = os.stat(os.path.join(parent, name))
                blocks[facts.st_ino] = facts.st_blocks
    return sum(blocks.values()) * 512


def _process_cpu_seconds(pid: int) -> float:
    """Return the CPU seconds of a process and its exited children (proc(5): utime to cstime)."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def _children_cpu_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _median(rounds: list[Cost]) -> Cost:
    return Cost(*map(statistics.median, zip(*rounds, strict=True)))


def _sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _shell(directory: Path, lines: str) -> None:
    subprocess.run(["sh", "-ec", lines], cwd=directory, check=True)


def _version(program: str) -> str:
    done = subprocess.run([program, "--version"], check=True, capture_output=True, text=True)
    return done.stdout.splitlines()[0]
