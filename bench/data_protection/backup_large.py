"""The case ``large`` of ``backup``: the daemon's memory with the index of a 10 TiB store.

The store has 327,680 packs of 32 MiB, which are links to sparse files. The node's index has their
168 million chunks. A backup of a 1 TiB disk with 65,536 block lists needs one chunk of each pack,
and the index gives that chunk the size of its pack, so that pruning keeps all packs.

Two small VMs are backed up at the same time, as by a schedule. One is restored, and then the
backups are deleted, which prunes the store. Memory is the sum of the peak RSS of the daemon and
its child processes.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sqlite3
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from bench.common.processes import peak_rss_mib, reset_peak_rss, total_cpu_seconds, tree
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.backups.manifest import LIST_BLOCKS
from blixard.backups.packs import CHUNK_BYTES, DIGEST_BYTES, PACK_BYTES
from blixard.client.blocking import Client
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.vm_backup import VmBackup, backup_id
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.storage.synthetic_store import pack_path, write_manifest, write_pack

MEMORY_MIB_MAX = 300
_VMS = ("vm1", "vm2")
_PACKS_PER_LIST = 5
_PACKS_PER_FILE = 1024
_ROW_BYTES = 64
"""The space for a chunk in the index. The other files need as much as 40 chunks per pack."""
_UUID = "0b5e7a52-1c6f-4d0e-9a3b-7f1d2c4e8a90"


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the case. With `quick`, the index has all packs, but only 8 chunks of each."""
    pack_count = (10 << 40) // PACK_BYTES
    chunks_per_pack = 8 if quick else PACK_BYTES // CHUNK_BYTES
    with scratch_directory() as root:
        if shutil.disk_usage(root).free < (
            needed := pack_count * (chunks_per_pack + 40) * _ROW_BYTES
        ):
            raise CannotMeasure(f"{root} has less than {needed >> 20} MiB free")
        settings = {"backup.stores": f"nas={root}/nas", "backup.scrub_interval_hours": "0"}
        daemon = DaemonProcess(root, name="bench", settings=settings)
        try:
            daemon.start()
            with Client(daemon.endpoint, timeout=3600) as client:
                _create_vms(client, root)
                progress(f"creating {pack_count} packs and their index")
                (index,) = (daemon.data_dir / "backup-indexes").glob("*.db")
                _write_store(root / "nas", pack_count)
                _fill_index(index, pack_count, chunks_per_pack)
                results = _measure_jobs(client, daemon, progress)
                results["large_index_bytes"] = index.stat().st_size
        finally:
            daemon.close()
        if sum(1 for _ in root.glob("nas/packs/*/*")) < pack_count:
            raise CannotMeasure("pruning has removed packs that a backup needs")
    peak = max(value for name, value in results.items() if name.endswith("_mib"))
    what = f"MiB of memory with {pack_count} packs and {pack_count * chunks_per_pack} chunks"
    target = Target(what=what, value=peak, op="<=", target=MEMORY_MIB_MAX)
    return Report(name="backup", runs=1, results=results, targets=(target,))


def _create_vms(client: Client, root: Path) -> None:
    """Create the VMs, the store and an index without chunks."""
    (root / "image").write_bytes(os.urandom(4096))
    client.upload_image(root / "image", "tiny", "1")
    for name in _VMS:
        client.create_vm(VmSpec(name=name, image="tiny"), power=Power.STOPPED)
        client.wait_vm(name, [WaitCondition.DEFINED])
    client.init_vm_backup_store()
    client.delete_vm_backups([])


def _measure_jobs(client: Client, daemon: DaemonProcess, progress: Progress) -> dict[str, float]:
    def back_up() -> None:
        with ThreadPoolExecutor(len(_VMS)) as pool:
            list(pool.map(back_up_one, _VMS))

    def back_up_one(name: str) -> None:
        with Client(daemon.endpoint) as own_client:
            own_client.backup_vm(name)

    def prune() -> None:
        ids = [backup.id for backup in client.vm_backups() if backup.name in _VMS]
        if not (reply := client.delete_vm_backups(ids)).freed_bytes or reply.warnings:
            raise CannotMeasure(f"pruning has failed: {reply}")

    jobs: dict[str, Callable[[], object]] = {
        "list": client.vm_backups,
        "backups": back_up,
        "restore": lambda: client.restore_vm(_VMS[0], new_name="restored"),
        "prune": prune,
    }
    results = {}
    for name, job in jobs.items():
        reset_peak_rss(daemon.pid)
        before = total_cpu_seconds()
        job()
        results[f"large_{name}_cpu_seconds"] = total_cpu_seconds() - before
        results[f"large_{name}_mib"] = sum(map(peak_rss_mib, tree(daemon.pid)))
        progress(f"{name}: {results[f'large_{name}_mib']:.0f} MiB")
    return results


def _pack_name(number: int) -> str:
    return f"{hashlib.sha256(b'%d' % (number // _PACKS_PER_FILE)).hexdigest()[:16]}-{number:06x}"


def _digest(pack: int, chunk: int) -> bytes:
    """Return digests in ascending order, in which SQLite inserts them fastest."""
    return b"%016x%016x" % (pack, chunk)


def _write_store(store: Path, pack_count: int) -> None:
    for first in range(0, pack_count, _PACKS_PER_FILE):
        path = pack_path(store, _pack_name(first))
        path.touch()
        os.truncate(path, PACK_BYTES)
        for number in range(first + 1, first + _PACKS_PER_FILE):
            os.link(path, path.with_name(_pack_name(number)))

    def block_list(first_pack: int) -> bytes:
        digests = (_digest(first_pack + offset, 0) for offset in range(_PACKS_PER_LIST))
        return b"".join(digests).ljust(LIST_BLOCKS * DIGEST_BYTES, b"\0")

    starts, lists = range(0, pack_count, _PACKS_PER_LIST), list[bytes]()
    for at in range(0, len(starts), 1024):
        lists += write_pack(store, map(block_list, starts[at : at + 1024]))
    backup = VmBackup(backup_id(0, ""), name="large", uuid=_UUID, tenant="default", node="bench")
    write_manifest(store, backup, {number: digest.hex() for number, digest in enumerate(lists)})


def _fill_index(path: Path, pack_count: int, chunks_per_pack: int) -> None:
    with closing(sqlite3.connect(path)) as db:
        db.executescript(
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;"
            "CREATE TEMP TABLE chunks (suffix BLOB, offset INTEGER, length INTEGER);"
        )
        with db:
            db.executemany(
                "INSERT INTO chunks VALUES (?, ?, ?)",
                (
                    (_digest(0, n)[16:], n * CHUNK_BYTES, CHUNK_BYTES if n else PACK_BYTES)
                    for n in range(chunks_per_pack)
                ),
            )
            for number in range(pack_count):
                id_ = number + 1
                db.execute(
                    "INSERT INTO packs VALUES (?, ?, ?)", (id_, _pack_name(number), PACK_BYTES)
                )
                db.execute(
                    "INSERT INTO pieces SELECT CAST(? || suffix AS BLOB), ?, offset, length, 0 "
                    "FROM chunks",
                    (_digest(number, 0)[:16], id_),
                )
