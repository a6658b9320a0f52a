"""The case ``large`` of ``backup``: the time, the memory and the space for a store of 10 TiB.

The store's packs are sparse files whose tables have random digests. Backups of disks of up to 1 TiB
need all of those chunks. The node starts without an index or a cache.

Two small VMs are backed up at the same time, as by a schedule, which indexes the store. One VM is
restored. Then each backup is deleted, which prunes the store: first with an empty cache, and then
as on any later night. Memory is the sum of the peak RSS of the daemon and its child processes.
"""

from __future__ import annotations

import os
import shutil
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

from bench.common.processes import peak_rss_mib, reset_peak_rss, total_cpu_seconds, tree
from bench.data_protection.job_probes import poll_during
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.backups.manifest import LIST_BLOCKS
from blixard.backups.packs import PACK_BYTES
from blixard.client.blocking import Client
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.vm_backup import VmBackup, backup_id
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.storage.synthetic_store import write_manifest, write_pack, write_sparse_pack

MEMORY_MIB_MAX = 300
_VMS = ("vm1", "vm2")
_PACKS_PER_BACKUP = (1 << 40) // PACK_BYTES
_PACKS_PER_STEP = 512
_SPACE_PER_PACK = 192 << 10
"""The space for a pack's table and block lists, its share of the index, and temporary files."""


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the case. With `quick`, the store has 128 GiB."""
    pack_count = (128 << 30 if quick else 10 << 40) // PACK_BYTES
    with scratch_directory() as root:
        if shutil.disk_usage(root).free < (needed := pack_count * _SPACE_PER_PACK):
            raise CannotMeasure(f"{root} has less than {needed >> 20} MiB free")
        settings = {"backup.stores": f"nas={root}/nas", "backup.scrub_interval_hours": "0"}
        daemon = DaemonProcess(root, name="bench", settings=settings)
        try:
            daemon.start()
            with Client(daemon.endpoint, timeout=86400) as client:
                _create_vms(client, root)
                progress(f"creating {pack_count} packs")
                for first in range(0, pack_count, _PACKS_PER_BACKUP):
                    _write_backup(root / "nas", min(_PACKS_PER_BACKUP, pack_count - first))
                results = _measure_jobs(client, daemon, progress)
                for name, pattern in (("index", "*.db"), ("cache", "*.cache")):
                    (path,) = (daemon.data_dir / "backup-indexes").glob(pattern)
                    results[f"large_{name}_bytes"] = path.stat().st_size
        finally:
            daemon.close()
        if sum(1 for _ in root.glob("nas/packs/*/*")) < pack_count:
            raise CannotMeasure("pruning has removed packs that a backup needs")
    peak = max(value for name, value in results.items() if name.endswith("_mib"))
    what = f"MiB of memory with {pack_count} packs"
    target = Target(what=what, value=peak, op="<=", target=MEMORY_MIB_MAX)
    return Report(name="backup", runs=1, results=results, targets=(target,))


def _create_vms(client: Client, root: Path) -> None:
    (root / "image").write_bytes(os.urandom(4096))
    client.upload_image(root / "image", "tiny", "1")
    for name in _VMS:
        client.create_vm(VmSpec(name=name, image="tiny"), power=Power.STOPPED)
        client.wait_vm(name, [WaitCondition.DEFINED])
    client.init_vm_backup_store()


def _measure_jobs(client: Client, daemon: DaemonProcess, progress: Progress) -> dict[str, float]:
    def back_up() -> None:
        with ThreadPoolExecutor(len(_VMS)) as pool:
            list(pool.map(back_up_one, _VMS))

    def back_up_one(name: str) -> None:
        with Client(daemon.endpoint, timeout=86400) as own_client:
            own_client.backup_vm(name)

    def prune(name: str) -> None:
        ids = [backup.id for backup in client.vm_backups() if backup.name == name]
        if not (reply := client.delete_vm_backups(ids)).freed_bytes or reply.warnings:
            raise CannotMeasure(f"pruning has failed: {reply}")

    jobs: dict[str, Callable[[], object]] = {
        "list": client.vm_backups,
        "backups": back_up,
        "restore": lambda: client.restore_vm(_VMS[0], new_name="restored"),
        "first_prune": partial(prune, _VMS[0]),
        "prune": partial(prune, _VMS[1]),
    }
    results, sizes = {}, list[int]()
    for name, job in jobs.items():
        reset_peak_rss(daemon.pid)
        before = total_cpu_seconds(daemon.pid)
        sizes.clear()
        poll_during(job, lambda: sizes.append(_temporary_bytes(daemon.pid)))
        results[f"large_{name}_temporary_bytes"] = float(max(sizes))
        results[f"large_{name}_cpu_seconds"] = total_cpu_seconds(daemon.pid) - before
        results[f"large_{name}_mib"] = sum(map(peak_rss_mib, tree(daemon.pid)))
        progress(f"{name}: {results[f'large_{name}_mib']:.0f} MiB")
    return results


def _temporary_bytes(pid: int) -> int:
    """Return the size of SQLite's temporary files, which are open but already deleted."""
    total = 0
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            if descriptor.readlink().name.startswith("etilqs_"):
                total += descriptor.stat().st_size
    return total


def _write_backup(store: Path, pack_count: int) -> None:
    """Write new packs, and the backup of a disk that consists of all their chunks."""
    lists: list[bytes] = []
    for _ in range(pack_count // _PACKS_PER_STEP):
        digests = [digest for _ in range(_PACKS_PER_STEP) for digest in write_sparse_pack(store)]
        starts = range(0, len(digests), LIST_BLOCKS)
        lists += write_pack(store, (b"".join(digests[at : at + LIST_BLOCKS]) for at in starts))
    id_ = str(uuid.uuid4())
    backup = VmBackup(backup_id(0, id_), name="large", uuid=id_, tenant="default", node="bench")
    write_manifest(store, backup, {number: digest.hex() for number, digest in enumerate(lists)})
