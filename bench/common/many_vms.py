"""Inserts many VMs directly into the state of a stopped daemon."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.consensus.core.messages import SnapshotMeta
from blixard.consensus.storage.raft.store import RaftStore
from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import NicSpec, VmSpec, VmState
from blixard.state import codec
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from tests.support.raft.log_replay import replay_log

HOSTS = 100
_IMAGE_SHA256 = "5" * 64


def add_vms(directory: Path, count: int) -> tuple[float, int]:
    """Add VMs that belong to non-member hosts, and write a snapshot as the daemon does.

    Returns the seconds that the snapshot took, and its size in bytes.
    """
    records = [vm_record(number) for number in range(count)]
    vms = HashTrieMap({vm.uuid: vm for vm in records})
    return change_state(directory, lambda state: replace(state, vms=vms))


def change_state(
    directory: Path, change: Callable[[ClusterState], ClusterState]
) -> tuple[float, int]:
    """Apply `change` to a stopped daemon's state. Return the same values as `add_vms`."""
    state = change(replay_log(directory, StateMachine()).state)
    store = RaftStore.open(directory)
    try:
        newest, last = store.newest_snapshot, store.last_index()
        assert newest is not None
        meta = SnapshotMeta(last, store.term(last), newest.meta.conf_state)
        begun = time.perf_counter()
        saved = store.save_snapshot(meta, codec.encode_parts(state))
        return time.perf_counter() - begun, saved.path.stat().st_size
    finally:
        store.close()


def vm_record(number: int) -> VmRecord:
    """Return the record of a stopped VM with a realistic specification."""
    name = f"app-{number:06d}"
    spec = VmSpec(
        name=name,
        image="debian:13",
        description=f"Application server {number}",
        labels={"project": f"p{number % 500}", "stage": "production"},
        vcpus=2,
        memory_mib=4096,
        disk_mib=20480,
        nics=(NicSpec(mac="52:54:" + number.to_bytes(4).hex(":")),),
    )
    return VmRecord(
        name=name,
        uuid=f"{number:08x}-0000-4000-8000-000000000000",
        spec=spec,
        node=f"host-{number % HOSTS}",
        image="debian:13",
        image_sha256=_IMAGE_SHA256,
        image_format=ImageFormat.QCOW2,
        disk_bytes=20480 * 2**20,
        created_at_ms=1,
        since_ms=1,
        report=VmReport(state=VmState.STOPPED),
    )
