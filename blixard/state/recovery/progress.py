"""Tracks which storage has been compared with a restored state, and where each record came from."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.data_version import DataVersion
from blixard.model.replicated.catch_up import CatchUpRecord, RecordOrigin
from blixard.model.replicated.descriptions import Description
from blixard.model.replicated.records import NodeRecord
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.content import shared_records
from blixard.state.pools.disks import is_shared
from blixard.state.tables import vms as vm_table

_SHARED_RECORDS = "shared"


def begin_catch_up(state: ClusterState, position: DataVersion) -> ClusterState:
    """Return a recovered state that awaits all nodes. The state's history ends at `position`."""
    vms = (*state.vms.values(), *(deleted.vm for deleted in state.deleted_vms.values()))
    owners = (
        *((vm.uuid, vm.node, vm.power_generation) for vm in vms),
        *((volume.uuid, volume.node, 0) for volume in state.volumes.values()),
        *((key, old_disk.node, 0) for key, old_disk in state.old_disks.items()),
    )
    origins = {key: RecordOrigin(old.version) for key, old in state.record_origins.items()}
    for key, node, generation in owners:
        # A host that has been away since an earlier recovery still has data from before that one.
        version = origins[key].version if key in origins and needs_scan(state, node) else position
        origins[key] = RecordOrigin(version, node, generation)
    origins[_SHARED_RECORDS] = RecordOrigin(position)
    return replace(
        state,
        catch_up=CatchUpRecord(shared_records(state)),
        record_origins=state.record_origins.update(origins),
    )


def subject_of(description: Description) -> str:
    """Return the key in `record_origins` of the record that a description is about."""
    if description.old_disk:
        return description.old_disk.id
    if vm := description.deleted.vm if description.deleted else description.vm:
        return vm.uuid
    return description.volumes[0].uuid if description.volumes else _SHARED_RECORDS


def is_settled(state: ClusterState, description: Description) -> bool:
    """Return whether the records account for a description from before the latest recovery."""
    origin = state.record_origins.get(subject_of(description))
    return origin is not None and description.version <= origin.version


def is_undecided(state: ClusterState, description: Description) -> bool:
    """Return whether the described data waits for an operator."""
    return state.catch_up is not None and any(
        (data.ref.key, data.version) == (subject_of(description), description.version)
        for data in state.catch_up.undecided
    )


def is_older_record(state: ClusterState, key: str, version: DataVersion) -> bool:
    """Return whether a record predates `version`. A record without an origin is always newer."""
    return key in state.record_origins and state.record_origins[key].version < version


def with_origin(state: ClusterState, key: str, origin: RecordOrigin) -> ClusterState:
    """Set a record's origin. The version never falls, so that settled data stays settled."""
    version = max(origin.version, state.record_origins.get(key, origin).version)
    origins = state.record_origins.insert(key, replace(origin, version=version))
    return replace(state, record_origins=origins)


def with_node(state: ClusterState, name: str) -> ClusterState:
    """Add a node that joined after the state backup, so that the cluster awaits that node too."""
    if name in state.nodes:
        return state
    node = NodeRecord(name=name, level=state.level, silent_since_ms=state.clock_ms)
    return vm_table.with_nodes(state, state.nodes.insert(name, node))


def scan_key(state: ClusterState, node: str, pool: str = "") -> str:
    """Identify a node's data directory or pool. A host that joins again is scanned again."""
    member = None if is_shared(state, pool) else state.members.get(node)
    return f"{member.id if member else ''}/{state.pools[pool].id if pool else ''}"


def needs_scan(state: ClusterState, node: str, pool: str = "") -> bool:
    """Return whether a node's data directory or pool may have data that is newer than the state."""
    return state.catch_up is not None and scan_key(state, node, pool) not in state.catch_up.scanned


def awaited_nodes(state: ClusterState) -> list[str]:
    """Return the nodes that have yet to compare their data directories with the state."""
    return sorted(node for node in state.nodes if needs_scan(state, node))


def may_lack_newer_copies(state: ClusterState) -> bool:
    """Return whether any stopped VM may have failed over to a host that is still awaited."""
    return state.restore_pause is not None and bool(awaited_nodes(state))
