"""Merges the pools, networks, images and access rules that a node has described into the state."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from blixard.model.network import NetworkRecord
from blixard.model.pool import PoolRecord
from blixard.model.replicated.descriptions import SharedRecords
from blixard.model.replicated.records import ImageRecord
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.content import shared_records
from blixard.state.recovery.progress import with_node

_KEYS: Mapping[str, Callable[[Any], object]] = {
    "pools": attrgetter("spec.name"),
    "networks": attrgetter("spec.name"),
    "security_groups": attrgetter("spec.name"),
    "platforms": attrgetter("number"),
    "device_classes": attrgetter("spec.name"),
    "images": attrgetter("key"),
    "policies": attrgetter("name"),
    "quotas": attrgetter("tenant"),
}
_UNREFERENCED = ("policies", "quotas")
"""Only these tables lose records, because an outdated VM record can still refer to any other."""


def merge(state: ClusterState, described: SharedRecords) -> ClusterState:
    """Apply the changes since the known shared records. A change since the recovery wins."""
    assert state.catch_up is not None
    known, current = state.catch_up.shared, shared_records(state)
    state = replace(state, catch_up=replace(state.catch_up, shared=described))
    for table, key_of in _KEYS.items():
        base, ours, theirs = (
            {key_of(record): record for record in getattr(records, table)}
            for records in (known, current, described)
        )
        for key in base | theirs:
            old, new = base.get(key), theirs.get(key)
            if new == old or _definition(ours.get(key)) != _definition(old):
                continue
            if new is not None:
                state = _put(state, table, key, new)
            elif table in _UNREFERENCED:
                state = replace(state, **{table: getattr(state, table).remove(key)})
    if current.vm_retention_seconds == known.vm_retention_seconds:
        state = replace(state, vm_retention_seconds=described.vm_retention_seconds)
    last_number = max(state.last_network_number, described.last_network_number)
    return replace(state, last_network_number=last_number)


def _definition(record: object) -> object:
    """Omit what nodes report about an image, which is no change by an operator."""
    return record.sha256 if isinstance(record, ImageRecord) else record


def _put(state: ClusterState, table: str, key: object, record: object) -> ClusterState:
    old = getattr(state, table).get(key)
    match record:
        case PoolRecord() if old and old.id == record.id:
            includes = record.spec.includes
            reports = {node: report for node, report in old.reports.items() if includes(node)}
            verified = tuple(filter(includes, old.verified))
            record = replace(record, reports=reports, verified=verified)
        case NetworkRecord():
            # Two networks with one number would share their VNI, and so their traffic.
            if record.number in {n.number for name, n in state.networks.items() if name != key}:
                record = replace(record, number=_free_network_number(state))
            last_number = max(state.last_network_number, record.number)
            state = replace(state, last_network_number=last_number)
        case ImageRecord():
            for node in record.holders:
                state = with_node(state, node)
            if old and old.sha256 == record.sha256:
                holders = tuple(sorted({*old.holders, *record.holders}))
                record = replace(
                    old, holders=holders, metadata=record.metadata, placing=record.placing
                )
    return replace(state, **{table: getattr(state, table).insert(key, record)})


def _free_network_number(state: ClusterState) -> int:
    assert state.catch_up is not None
    return max(state.last_network_number, state.catch_up.shared.last_network_number) + 1
