"""Measures idle clusters of this checkout, of the last release and of etcd, at the same time.

Each cluster has its own file system, so that a device's counters show all that the cluster causes,
including the journal. The counter of a process is unusable: it adds a whole folio, up to megabytes,
for a small write.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import time
from collections.abc import AsyncIterator, Collection, Iterator, Mapping
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from bench.common.processes import total_cpu_seconds
from bench.report import CannotMeasure, Progress
from bench.site.loop_probe import Figures
from blixard.model.standby import EVERY_SECONDS
from tests.support.clusters.etcd import etcd
from tests.support.clusters.running_site import running_site
from tests.support.clusters.site_callers import connect, send
from tests.support.clusters.site_requests import SCRAPE
from tests.support.programs.daemon import ROOT, DaemonProcess, scratch_directory
from tests.support.programs.released_versions import extract_version, has_commit
from tests.system.compatibility.version import LAST_RELEASE

SCRAPE_SECONDS = 15
_NODES = ("n1", "n2", "n3")
_GB_PER_DAY = 86_400 / 1e9
_SECTOR_BYTES = 512
_MOVE_FAKE_FILES = """
from pathlib import Path
from blixard.hypervisor.fake.store import FakeStore
def move(store, root, init=FakeStore.__init__):
    init(store, Path({directory!r}, root.parents[1].name))
FakeStore.__init__ = move
"""


@dataclass(frozen=True)
class _Side:
    """A running cluster. `file_systems` maps the prefix of a figure's name to a mount point."""

    pids: Collection[int]
    file_systems: Mapping[str, Path]
    daemons: Collection[DaemonProcess] = ()

    def counters(self) -> Figures:
        """Return the totals so far. Divided by seconds, they have the units in their names."""
        counters = {"cpu_percent": 100 * sum(map(total_cpu_seconds, self.pids))}
        for prefix, directory in self.file_systems.items():
            device = directory.stat().st_dev
            stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
            fields = list(map(int, stat.read_text().split()))
            counters[f"{prefix}written_gb_per_day"] = fields[6] * _SECTOR_BYTES * _GB_PER_DAY
            counters[f"{prefix}flushes_per_second"] = fields[15]
        return counters


async def measure_idle(vms: int, seconds: int, progress: Progress) -> dict[str, Figures]:
    """Return the average use of a node in each cluster, while the daemons are only scraped."""
    if os.geteuid() or shutil.which("etcd") is None or shutil.which("etcdctl") is None:
        raise CannotMeasure("the case idle needs root, etcd-server and etcd-client")
    if not has_commit(LAST_RELEASE.commit):
        raise CannotMeasure("the last release is not in the history: git fetch --unshallow")
    async with AsyncExitStack() as stack:
        scratch = stack.enter_context(scratch_directory())
        release = extract_version(LAST_RELEASE.commit, scratch / "release")
        sides = {"etcd": stack.enter_context(_etcd_side())}
        progress(f"starting two clusters with {vms} VMs")
        programs = {"last_release": release, "blixard": ROOT}
        starts = (stack.enter_async_context(_blixard_side(vms, at)) for at in programs.values())
        # Wait for both even if one fails, so that the stack removes the other.
        results = await asyncio.gather(*starts, return_exceptions=True)
        for name, result in zip(programs, results, strict=True):
            if isinstance(result, BaseException):
                raise result
            sides[name] = result
        # The work for the new VMs ends with the first update of each replica.
        await _scrape(sides.values(), min(seconds, EVERY_SECONDS) if vms else SCRAPE_SECONDS)
        for side in sides.values():
            subprocess.run(["sync", "--file-system", *side.file_systems.values()], check=True)
        progress(f"measuring for {seconds} s")
        started, before = time.monotonic(), {name: side.counters() for name, side in sides.items()}
        await _scrape(sides.values(), seconds)
        node_seconds = (time.monotonic() - started) * len(_NODES)
        return {
            name: {
                key: (now - before[name][key]) / node_seconds
                for key, now in side.counters().items()
            }
            for name, side in sides.items()
        }


@asynccontextmanager
async def _blixard_side(vms: int, program: Path) -> AsyncIterator[_Side]:
    with _file_system() as root, _file_system() as fake, ExitStack() as stack:
        for node in _NODES:  # As on a real host, the run directory is in memory.
            stack.enter_context(_mounted(root / node / "run", "-t", "tmpfs", "-omode=755", "tmpfs"))
        async with running_site(
            vms,
            prelude=_MOVE_FAKE_FILES.format(directory=str(fake)),
            program=program,
            directory=lambda: nullcontext(root),
        ) as cluster:
            file_systems = {"": root, "fake_backend_": fake}
            yield _Side(cluster.pids().values(), file_systems, cluster.daemons.values())


@contextmanager
def _etcd_side() -> Iterator[_Side]:
    with _file_system() as root, etcd(root, members=len(_NODES)) as cluster:
        cluster.ctl("endpoint", "health")
        yield _Side(cluster.pids.values(), {"": root})


@contextmanager
def _file_system() -> Iterator[Path]:
    """Yield the root of an empty ext4 file system on a loop device."""
    with scratch_directory() as scratch:
        # Without these options, the kernel would initialize the file system in the background.
        options = "lazy_itable_init=0,lazy_journal_init=0"
        command = ["mkfs.ext4", "-q", "-E", options, str(scratch / "image"), "16G"]
        subprocess.run(command, check=True, capture_output=True)
        with _mounted(scratch / "m", "-oloop", str(scratch / "image")) as root:
            yield root


@contextmanager
def _mounted(directory: Path, *arguments: str) -> Iterator[Path]:
    directory.mkdir(parents=True)
    subprocess.run(["mount", *arguments, directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


async def _scrape(sides: Collection[_Side], seconds: int) -> None:
    end = time.monotonic() + seconds
    while (now := time.monotonic()) < end:
        for daemon in (daemon for side in sides for daemon in side.daemons):
            async with connect(daemon) as session:
                if (status := await send(session, SCRAPE)) != HTTPStatus.OK:
                    raise CannotMeasure(f"a scrape failed with the HTTP status {status}")
        await asyncio.sleep(min(now + SCRAPE_SECONDS, end) - time.monotonic())
