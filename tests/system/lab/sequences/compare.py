"""Compares the disks, snapshots and replicas on the hosts with the model, byte by byte."""

from __future__ import annotations

import time
from collections.abc import Iterable

from blixard.model.vm import SnapshotState
from blixard.replication import index
from blixard.replication.pieces import read_piece
from blixard.replication.replica import MERGE_DELTAS
from tests.support.waiting import wait_until
from tests.system.lab.moves.host import Host
from tests.system.lab.sequences.ceph_reader import CephReader
from tests.system.lab.sequences.cluster import DATA, Cluster, pool_roots, wait_resolved
from tests.system.lab.sequences.guest import BOOT_SECTOR
from tests.system.lab.sequences.model import LOCAL_POOL, RBD_POOL, ROOT, Disk, Model, Vm

_RAW_COPY = "/run/sequences.raw"
_matched: set[tuple[object, ...]] = set()
"""The comparisons that have succeeded. They are repeated only if the file or the model changes."""


def check_all(cluster: Cluster, model: Model) -> None:
    """Wait until all changes are applied, and assert that all data equals the model."""
    cluster.wait_applied(model)
    applied_at_ms = time.time_ns() // 1_000_000
    for label, disk in model.detached.items():
        _check_disk(cluster, "", label, disk)
    for name, vm in model.vms.items():
        listed = {snapshot.name: snapshot.state for snapshot in cluster.client.vm(name).snapshots}
        assert listed == dict.fromkeys(vm.snapshots, SnapshotState.READY), f"{name} has {listed}"
        for snapshot in ("", *vm.snapshots):
            for label, disk in (vm.disks_at(snapshot) if snapshot else vm.disks).items():
                _check_disk(cluster, name, label, disk, snapshot)
        if vm.is_replicated:
            _check_replica(cluster, name, vm, applied_at_ms)


def read_disk(host: Host, path: str, snapshot: str = "") -> bytes | None:
    """Return the content of a qcow2 file or of a snapshot in it, or None if there is none."""
    options = ("-l", f"snapshot.name={snapshot}") if snapshot else ()
    copy = host.path(_RAW_COPY)
    copy.unlink(missing_ok=True)
    host.run("qemu-img", "convert", "-U", *options, "-O", "raw", path, _RAW_COPY, check=False)
    return copy.read_bytes() if copy.exists() else None


def difference(actual: bytes | None, expected: bytes) -> str:
    """Describe the first difference between two disks, or return '' if they are equal."""
    if actual == expected:
        return ""
    if actual is None:
        return "is missing or unreadable"
    if len(actual) != len(expected):
        return f"has {len(actual)} bytes, not {len(expected)}"
    offset = next(offset for offset, value in enumerate(actual) if value != expected[offset])
    return f"has the value {actual[offset]} at offset {offset}, not {expected[offset]}"


def file_difference(host: Host, path: str, label: str, disk: Disk, snapshot: str = "") -> str:
    """Describe how a file differs from a disk of the model, or return ''."""
    try:
        key = (host.name, path, host.path(path).stat().st_ctime_ns, snapshot, disk)
    except FileNotFoundError:
        return f"has no file {path} on {host.name}"
    if key not in _matched:
        # The read takes no lock, so it can fail while the node adds a bitmap to the file.
        content = wait_until(
            lambda: read_disk(host, path, snapshot), f"{path} on {host.name} is readable", 10
        )
        if found := difference(content, _content(label, disk)):
            return f"{found} ({path} on {host.name})"
        _matched.add(key)
    return ""


def _check_disk(cluster: Cluster, vm: str, label: str, disk: Disk, snapshot: str = "") -> None:
    host, files = cluster.files_of(vm, label)
    if cluster.ceph is not None and disk.pool == RBD_POOL:
        found = _image_difference(cluster.ceph, files[disk.pool], label, disk, snapshot)
    else:
        found = file_difference(host, files[disk.pool], label, disk, snapshot)
    place = f" in snapshot {snapshot}" if snapshot else ""
    assert not found, f"WRONG DATA: disk {label} of {vm or 'no VM'}{place} {found}"


def _image_difference(ceph: CephReader, path: str, label: str, disk: Disk, snapshot: str) -> str:
    content, expected = ceph.read(path, snapshot), _content(label, disk)
    if snapshot and content is not None:  # A snapshot keeps the size that its disk had.
        content = content.ljust(len(expected), b"\0")
    found = difference(content, expected)
    return found and f"{found} ({path})"


def _content(label: str, disk: Disk) -> bytes:
    return disk.content(BOOT_SECTOR if label == ROOT else b"")


def _read_replica_disk(
    host: Host, directory: str, disk: index.DiskFile, deltas: Iterable[index.Delta]
) -> bytes | None:
    """Return a disk as a failover would produce it: grown, and with the unmerged deltas."""
    if (merged := read_disk(host, f"{directory}/{disk.file}")) is None:
        return None
    content = bytearray(merged.ljust(disk.size_bytes, b"\0"))
    for delta in deltas:
        offset = 0
        while offset < delta.length:
            try:
                file, piece, data, offset = read_piece(host.path(directory), delta, offset)
            except index.ReplicaDamagedError:  # also if the node has just merged the delta
                return None
            for extent, part in piece.parts(data) if file == disk.file else ():
                end = extent.offset + extent.length
                content[extent.offset : end] = bytes(extent.length) if extent.zero else part
    return bytes(content)


def _check_replica(cluster: Cluster, name: str, vm: Vm, applied_at_ms: int) -> None:
    """Wait until the replica equals the model. Only a checkpoint from before may differ."""
    labels = {index.ROOT_DISK_KEY: ROOT} | {
        cluster.client.volume(cluster.volume_name(label)).uuid: label for label in vm.volumes
    }

    def problem() -> str:
        record = cluster.client.vm(name)
        status = record.status.protection
        if status is None or not (replicas := [r for r in status.copies if r.taken_at_ms]):
            return f"there is no complete replica: {status}"
        host, directory = cluster.hosts[replicas[0].node], f"{DATA}/standby/{record.uuid}"
        if host.path(f"{directory}/pool.note").exists():
            directory = f"{pool_roots(host)[LOCAL_POOL]}/standby/{record.uuid}"
        stored = index.read(host.path(directory))
        if stored.whole is None or len(stored.deltas) >= MERGE_DELTAS:
            return f"{host.name} has not merged the replica: {stored}"
        if stored.whole.disks.keys() != labels.keys():
            found = f"the disks are {list(stored.whole.disks)}, not {labels}"
        else:
            found = ""
            for key, label in labels.items():
                actual = _read_replica_disk(host, directory, stored.whole.disks[key], stored.deltas)
                if text := difference(actual, _content(label, vm.disks[label])):
                    found = f"disk {label} {text} ({directory} on {host.name})"
        if stored.whole.taken_at_ms > applied_at_ms and index.read(host.path(directory)) == stored:
            assert not found, f"WRONG DATA in the replica of {name}: {found}"
        return found and f"{found}: {status}"

    wait_resolved(problem, f"the replica of {name} is up to date")
