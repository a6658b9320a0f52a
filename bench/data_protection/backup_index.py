"""The case ``index`` of ``backup``: the cost of a large store for a node with empty caches.

A stopped VM has a volume with real files. Its backup is in two stores, which `write_sparse_pack`
fills to 3.2 GiB and 32 GiB, as the backups of other nodes would. Before each job, the node's index
and cache are deleted, and the store's files are dropped from the page cache.

- The VM is restored from each store, and by restic with an empty cache. The repository has only the
  VM's data, because restic cannot be given sparse packs. That favours restic.
- Indexing is the difference between two backups of the unchanged VM into the larger store: the
  first without an index, and the second with the index that the first has built.
"""

from __future__ import annotations

import os
import shutil
import statistics
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from bench.common.processes import total_cpu_seconds, tree
from bench.common.tools import conda_program, restic_versions
from bench.data_protection.filled_vm import create_filled_vm, run_program, volume_path
from bench.data_protection.job_probes import Figures, Job, measure_time
from bench.report import Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.vm import WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.programs.stale_domains import remove_domains
from tests.support.storage.synthetic_store import write_sparse_pack
from tests.support.waiting import wait_until

RUNS = 3
_STORES = ("small", "large")
_RATIOS = (
    ("restore from the larger store, seconds", "large_seconds", "small_seconds", 1.2),
    ("restore from the larger store, seconds", "large_seconds", "restic_seconds", 0.5),
    ("indexing, bytes written", "ours_indexing_written_bytes", "ours_index_bytes", 5.0),
)
"""What is measured, the two figures whose ratio is taken, and the target."""


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the case."""
    mebibytes, pack_count = (32, 160) if quick else (256, 1024)
    versions = restic_versions()
    measured = defaultdict[str, list[float]](list)

    def record(side: str, figures: Figures) -> None:
        for name, value in figures.items():
            measured[f"{side}_{name}"].append(value)
        progress(f"{side}: " + ", ".join(f"{name} {value:.2f}" for name, value in figures.items()))

    with scratch_directory() as shared, _open_node(shared, mebibytes) as node:
        repository = _Repository(shared / "restic", node.disk)
        for store, count in zip(_STORES, (pack_count // 10, pack_count), strict=True):
            node.back_up(store)
            for _ in range(count - len(list(shared.glob(f"{store}/packs/*/*")))):
                write_sparse_pack(shared / store)
        for _ in range(RUNS):
            for store in _STORES:
                record(store, node.restore_without_caches(store))
            record("restic", repository.restore_without_caches())
        record("ours", node.index("large"))
    median = {name: statistics.median(values) for name, values in measured.items()}
    targets = tuple(
        Target(
            what=f"{what}: {figure} / {other}",
            value=median[figure] / median[other],
            op="<=",
            target=limit,
        )
        for what, figure, other, limit in _RATIOS
    )
    figures = {"disk_mib": mebibytes, "packs": pack_count, **median}
    results = {f"index_{name}": value for name, value in figures.items()}
    return Report(name="backup", runs=RUNS, versions=versions, results=results, targets=targets)


@contextmanager
def _open_node(shared: Path, mebibytes: int) -> Iterator[_Node]:
    with scratch_directory() as root, ExitStack() as stack:
        stores = {store: shared / store for store in _STORES}
        settings = {
            "vm.backend": "libvirt",
            "backup.stores": ",".join(f"{store}={path}" for store, path in stores.items()),
            "backup.scrub_interval_hours": "0",
            "p2p.bind_address": "127.0.0.1:0",
            "migration.bind_address": "127.0.0.1:0",
        }
        daemon = DaemonProcess(root, name="bench", settings=settings)
        stack.callback(remove_domains, daemon.data_dir)
        stack.callback(daemon.close)
        daemon.start()
        client = stack.enter_context(Client(daemon.endpoint, timeout=3600))
        yield _Node(client, daemon, "bench-index", stores, mebibytes)


class _Node:
    def __init__(
        self, client: Client, daemon: DaemonProcess, vm: str, stores: dict[str, Path], mib: int
    ) -> None:
        self._client, self._daemon, self._vm, self._stores = client, daemon, vm, stores
        self._indexes = daemon.data_dir / "backup-indexes"
        self.disk = create_filled_vm(client, daemon, vm, mib)

    def back_up(self, store: str) -> None:
        """Back up the VM."""
        self._client.init_vm_backup_store(store)
        self._client.backup_vm(self._vm, store=store)

    def index(self, store: str) -> Figures:
        """Measure the indexing of a whole store."""
        back_up = partial(self._client.backup_vm, self._vm, store=store)
        self._drop_caches(store)
        cold, warm = self._cpu_and_writes(back_up), self._cpu_and_writes(back_up)
        (index,) = self._indexes.glob("*.db")
        figures = {f"indexing_{name}": cold[name] - warm[name] for name in cold}
        return figures | {"index_bytes": index.stat().st_size}

    def restore_without_caches(self, store: str) -> Figures:
        """Measure a restore."""
        client, name = self._client, f"{self._vm}-back"
        self._drop_caches(store)
        figures = measure_time(partial(client.restore_vm, self._vm, new_name=name, store=store))
        run_program("qemu-img", "compare", self.disk, volume_path(client, self._daemon, name))
        volume = client.vm(name).spec.disks[0].volume
        client.delete_vm(name)
        client.wait_vm(name, [WaitCondition.ABSENT])
        client.delete_volume(volume)
        wait_until(lambda: len(client.volumes()) == 1, "the restored volume is deleted")
        return figures

    def _drop_caches(self, store: str) -> None:
        self._client.init_vm_backup_store(store)  # also starts the IO process
        shutil.rmtree(self._indexes, ignore_errors=True)
        _drop_page_cache(self._stores[store])

    def _cpu_and_writes(self, job: Job) -> Figures:
        pid = self._daemon.pid
        cpu_seconds, written_bytes = total_cpu_seconds(pid), _written_bytes(pid)
        job()
        return {
            "cpu_seconds": total_cpu_seconds(pid) - cpu_seconds,
            "written_bytes": _written_bytes(pid) - written_bytes,
        }


class _Repository:
    """A restic repository with one backup of a file."""

    def __init__(self, root: Path, file: Path) -> None:
        self._root, self._file = root, file
        options = (f"--repo={root}/repo", f"--cache-dir={root}/cache", "--password-command=echo x")
        self._restic = partial(run_program, conda_program("restic"), *options)
        self._restic("init")
        self._restic("backup", file)

    def restore_without_caches(self) -> Figures:
        """Measure a restore that ends with ``sync``."""

        def restore() -> None:
            self._restic("restore", "latest", f"--target={self._root}/back")
            run_program("sync", f"{self._root}/back{self._file}")

        shutil.rmtree(self._root / "cache")
        _drop_page_cache(self._root / "repo")
        figures = measure_time(restore)
        shutil.rmtree(self._root / "back")
        return figures


def _drop_page_cache(directory: Path) -> None:
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _written_bytes(root: int) -> int:
    """Return the bytes that a process and its descendants have passed to write calls."""
    files = (Path(f"/proc/{pid}/io").read_text() for pid in tree(root))
    return sum(int(dict(map(str.split, text.splitlines()))["wchar:"]) for text in files)
