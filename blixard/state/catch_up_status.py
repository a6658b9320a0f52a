"""Tells which storage and which descriptions a recovered state has caught up with."""

from __future__ import annotations

from blixard.model.replicated.descriptions import Description
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import CATCH_UP_LEVEL

SHARED_RECORDS = "shared"


def subject_of(description: Description) -> str:
    """Return the key in `record_origins` of the record that a description is about."""
    if description.old_disk:
        return description.old_disk.id
    if vm := description.deleted.vm if description.deleted else description.vm:
        return vm.uuid
    return description.volumes[0].uuid if description.volumes else SHARED_RECORDS


def is_settled(state: ClusterState, description: Description) -> bool:
    """Return whether the records account for a description from before the latest recovery."""
    origin = state.record_origins.get(subject_of(description))
    return origin is not None and description.version <= origin.version


def repeats_confirmed_record(state: ClusterState, description: Description) -> bool:
    """Return whether a pooled disk's node has already given the state its own record of the disk.

    The description in the pool is written second, and can have a higher version. The pool's scan
    misses that description if a restore, a clone or a creation has yet to provide the disk.
    """
    origin, node = state.record_origins.get(subject_of(description)), description.node
    record = description.vm or next(iter(description.volumes), None)
    if record is None or origin is None or not origin.is_confirmed or origin.node != node:
        return False
    pool = record.location.pool
    return pool in state.pools and not needs_scan(state, node, pool)


def is_undecided(state: ClusterState, description: Description) -> bool:
    """Return whether the described data waits for an operator."""
    return state.catch_up is not None and any(
        (data.ref.key, data.version) == (subject_of(description), description.version)
        for data in state.catch_up.undecided
    )


def scan_key(state: ClusterState, node: str, pool: str = "") -> str:
    """Identify a node's data directory or pool. A host that joins again is scanned again."""
    member = None if pool and state.pools[pool].spec.shared else state.members.get(node)
    return f"{member.id if member else ''}/{storage_id(state, pool)}"


def needs_scan(state: ClusterState, node: str, pool: str = "") -> bool:
    """Return whether a node's data directory or pool may have data that is newer than the state."""
    return state.catch_up is not None and scan_key(state, node, pool) not in state.catch_up.scanned


def needs_join_scan(state: ClusterState, node: str, pool: str = "") -> bool:
    """Return whether a node has not compared its data directory or pool since the node joined.

    The state is not outdated in that case, so only the node's VM loops wait for the scan.
    """
    member = state.members.get(node)
    return member is not None and storage_id(state, pool) in (member.unscanned or ())


def is_scan_due(state: ClusterState, node: str, pool: str = "") -> bool:
    """Return whether a recovery or a join requires a scan of a node's data directory or pool."""
    return needs_scan(state, node, pool) or needs_join_scan(state, node, pool)


def storage_id(state: ClusterState, pool: str) -> str:
    """Return the ID of a pool, or '' for the data directory."""
    return state.pools[pool].id if pool else ""


def is_catching_up(state: ClusterState, node: str) -> bool:
    """Return whether a node must not act on its records yet, because its data may be newer."""
    return state.level >= CATCH_UP_LEVEL and needs_scan(state, node)


def awaited_nodes(state: ClusterState) -> list[str]:
    """Return the nodes that have yet to compare their data directories with the state."""
    return sorted(node for node in state.nodes if needs_scan(state, node))


def may_lack_newer_copies(state: ClusterState) -> bool:
    """Return whether any stopped VM may have failed over to a host that is still awaited."""
    return state.restore_pause is not None and bool(awaited_nodes(state))


def seems_deleted(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a VM has left its node after the state backup, and no other node has the VM.

    That is no proof of a deletion: the VM may have moved to a host that has lost its data.
    """
    origin = state.record_origins.get(vm.uuid)
    is_gone = origin is not None and origin.is_removed and not vm.has_copy
    return is_gone and state.restore_pause is not None and not awaited_nodes(state)
