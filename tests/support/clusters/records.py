"""Builds a cluster state directly from records, for tests of a single rule."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.operation import OperationRecord
from blixard.model.pool import DiskLocation, PoolRecord, PoolReport, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.standby import StandbyRecord
from blixard.model.vm import DiskSpec, Power, VmSpec, VmState
from blixard.model.vm_recovery import OldDiskRecord, RecoveryRecord
from blixard.model.volume import VolumeRecord, VolumeReport, VolumeState
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.support.storage.pools import with_safe_fencing

NODES = ("n1", "n2", "n3")
NOW_MS = 1_000_000
SHA = "a" * 64
ON_NAS = DiskLocation(pool="nas", is_shared=True)
RUNNING: dict[str, Any] = {"power": Power.RUNNING, "report": VmReport(state=VmState.RUNNING)}
"""The fields of a running VM."""
ROOT_DAMAGE = (DiskDamageRecord("", "has a damaged header"),)


def vm(name: str = "web", *volumes: str, spec: Any = None, **fields: Any) -> VmRecord:
    """Return a stopped VM on n1, whose UUID is its name. `spec` has fields of the VM's spec."""
    disks = tuple(DiskSpec(volume=volume_name, size_mib=1) for volume_name in volumes)
    base = VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64, disks=disks)
    record = VmRecord(
        name, name, replace(base, **spec or {}), "n1", "tiny:1", SHA, ImageFormat.RAW, 1
    )
    return replace(record, **{"report": VmReport(state=VmState.STOPPED), **fields})


def volume(name: str = "data", **fields: Any) -> VolumeRecord:
    """Return a ready volume on n1, whose UUID is its name."""
    report = VolumeReport(state=VolumeState.READY, size_mib=1)
    return replace(VolumeRecord(name, name, "n1", size_mib=1, report=report), **fields)


def image(name: str = "tiny", **fields: Any) -> ImageRecord:
    return replace(ImageRecord(name, "1", SHA, ImageFormat.RAW, 1, 1, holders=NODES), **fields)


def replica(node: str = "n2", **fields: Any) -> StandbyRecord:
    return replace(StandbyRecord(node, checkpoint="c", taken_at_ms=100), **fields)


def old_disk(**fields: Any) -> OldDiskRecord:
    """Return the root disk that the VM web has left on n2. It is as old as `replica`."""
    paths = ("/data/vms/web.old/root.qcow2",)
    return replace(OldDiskRecord("old", "web", "web", "n2", at_ms=100, paths=paths), **fields)


def recovery(**fields: Any) -> RecoveryRecord:
    """Return the record of a VM's failover from n2."""
    return replace(RecoveryRecord("n2", epoch=0, at_ms=200, copy_at_ms=50), **fields)


def nas(nodes: tuple[str, ...] = NODES, **spec: Any) -> PoolRecord:
    """Return a shared pool that is safe for failover between the nodes."""
    reports = dict.fromkeys(nodes, PoolReport(token="t", size_mib=1 << 20, free_mib=1 << 20))
    pool_spec = replace(PoolSpec(name="nas", path="/mnt/nas", shared=True), **spec)
    return with_safe_fencing(PoolRecord(pool_spec, "0" * 16, reports=reports, verified=nodes))


def unreachable(node: str) -> NodeRecord:
    return NodeRecord(node, cpus=8, memory_mib=8192, silent_since_ms=500)


def state_with(*records: Any, **fields: Any) -> ClusterState:
    """Return a state with three nodes, the image tiny:1, the pool nas and the records.

    A record replaces an earlier record with the same key. A dict in `fields` becomes a table.
    """
    nodes = (NodeRecord(name, cpus=8, memory_mib=8192) for name in NODES)
    for record in (*nodes, image(), nas(), *records):
        table, key = _table_and_key(record)
        fields.setdefault(table, {})[key] = record
    tables = {name: HashTrieMap(rows) for name, rows in fields.items() if isinstance(rows, dict)}
    empty = ClusterState(cluster_id="c", level=c.FEATURE_LEVEL, clock_ms=NOW_MS)
    state = replace(empty, **fields | tables)
    return vm_table.with_all_vms(state, list(state.vms.values()))


def _table_and_key(record: object) -> tuple[str, str]:
    match record:
        case NodeRecord():
            return "nodes", record.name
        case VmRecord():
            return "vms", record.uuid
        case DeletedVmRecord():
            return "deleted_vms", record.vm.uuid
        case VolumeRecord():
            return "volumes", record.name
        case ImageRecord():
            return "images", record.key
        case PoolRecord():
            return "pools", record.spec.name
        case OldDiskRecord():
            return "old_disks", record.id
        case OperationRecord():
            return "operations", record.id
        case LeaseRecord():
            return "leases", record.node
    raise TypeError(record)


def accepted(state: ClusterState, body: c.Body, proposer: str = "n1") -> ClusterState:
    """Return the state after a command, which must succeed."""
    state, outcome = apply(state, _command(state, body, proposer))
    assert outcome.code is None, outcome
    return state


def refusal(state: ClusterState, body: c.Body, proposer: str = "n1") -> Code | None:
    """Return the code with which a command is refused, or None if it succeeds."""
    return apply(state, _command(state, body, proposer)).outcome.code


def _command(state: ClusterState, body: c.Body, proposer: str) -> c.Command:
    return c.Command(level=state.level, at_ms=NOW_MS, age_ms=0, proposer=proposer, body=body)
