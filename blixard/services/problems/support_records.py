"""Renders the cluster's records for a support archive, without their secrets.

The records come from the node's own copy of the state, because the list calls need a quorum.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from blixard.model.replicated.secret import Sealed
from blixard.observability.redaction import REDACTED, redact
from blixard.state.cluster import ClusterState

TABLES = (
    "backup_operations",
    "cordons",
    "device_classes",
    "devices",
    "cpu_topologies",
    "health",
    "leases",
    "networks",
    "nodes",
    "offsite_copies",
    "old_disks",
    "operations",
    "pools",
    "quotas",
    "schedules",
    "security_groups",
    "vms",
    "volumes",
)
"""Tables are included by name, so that a new table with credentials stays out."""
_SETTINGS = (
    "cluster_id",
    "level",
    "ha_disarmed",
    "maintenance_lock",
    "placement_rules",
    "restore_pause",
)
_FREE_TEXT_FIELDS = {"command", "description", "metadata", "network_config", "output"}
"""Users can put passwords into these fields."""


def render_records(state: ClusterState) -> dict[str, str]:
    """Return a file for each table, with one JSON object per line."""
    tables = {name: dict(getattr(state, name).items()) for name in TABLES}
    tables["cluster"] = {name: getattr(state, name) for name in _SETTINGS}
    return {
        f"records-{name}.jsonl": "".join(_line(key, rows[key]) for key in sorted(rows))
        for name, rows in tables.items()
    }


def _line(key: str, record: object) -> str:
    return msgspec.json.encode(redact({"key": key, "value": _public(record)})).decode() + "\n"


def _public(value: object) -> object:
    if isinstance(value, Sealed | bytes):
        return REDACTED
    if isinstance(value, msgspec.Struct):
        return {
            name: REDACTED if name in _FREE_TEXT_FIELDS else _public(item)
            for name, item in msgspec.structs.asdict(value).items()
            if item not in (msgspec.UNSET, None, "", (), {})
        }
    if isinstance(value, Mapping):
        return {key: _public(item) for key, item in value.items()}
    return [_public(item) for item in value] if isinstance(value, tuple | list) else value
