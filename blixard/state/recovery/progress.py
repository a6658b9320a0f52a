"""Begins a catch-up, and tracks where each record came from."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.data_version import DataVersion
from blixard.model.replicated.catch_up import CatchUpRecord, RecordOrigin
from blixard.model.replicated.records import NodeRecord
from blixard.state.catch_up_status import SHARED_RECORDS, needs_scan
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.content import shared_records
from blixard.state.tables import vms as vm_table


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
        is_away = key in origins and needs_scan(state, node)
        old = state.record_origins[key] if is_away else RecordOrigin(position)
        origins[key] = RecordOrigin(old.version, node, generation, requests=old.requests)
    origins[SHARED_RECORDS] = RecordOrigin(position)
    return replace(
        state,
        catch_up=CatchUpRecord(shared_records(state)),
        record_origins=state.record_origins.update(origins),
    )


def is_older_record(state: ClusterState, key: str, version: DataVersion) -> bool:
    """Return whether a record predates `version`. A record without an origin is always newer."""
    return key in state.record_origins and state.record_origins[key].version < version


def with_origin(state: ClusterState, key: str, origin: RecordOrigin) -> ClusterState:
    """Set a record's origin. The version never falls, so that settled data stays settled."""
    version = max(origin.version, state.record_origins.get(key, origin).version)
    origins = state.record_origins.insert(key, replace(origin, version=version))
    return replace(state, record_origins=origins)


def with_adoption(state: ClusterState, key: str, origin: RecordOrigin) -> ClusterState:
    """Set the origin of an adopted record. Its requests stay, because a newer record can follow."""
    old = state.record_origins.get(key, origin)
    origin = replace(origin, requests=old.requests, dropped_requests=old.dropped_requests)
    return with_origin(state, key, origin)


def with_node(state: ClusterState, name: str) -> ClusterState:
    """Add a node that joined after the state backup, so that the cluster awaits that node too."""
    if name in state.nodes:
        return state
    node = NodeRecord(name=name, level=state.level, silent_since_ms=state.clock_ms)
    return vm_table.with_nodes(state, state.nodes.insert(name, node))
