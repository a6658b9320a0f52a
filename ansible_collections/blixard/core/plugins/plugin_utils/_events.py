# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Derives events from audit records and from differences between two polls of the cluster. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

TYPES = (
    *("change", "gap", "disk_failed", "vm_state", "node_state"),
    *("lease_expired", "failover", "crash_restart", "vm_unprotected", "vm_waiting"),
)
FROM_RECORDS = frozenset({"change", "gap", "disk_failed", "lease_expired", "failover", "crash_restart"})
FROM_VMS = frozenset({"vm_state", "disk_failed", "vm_unprotected", "vm_waiting"})
Json = dict[str, Any]

_IO_ERROR = re.compile(r"(?:^|[;,] )\w+: I/O error")
_TEMPLATE = re.compile(r"\{(?=[{%#])|#(?=jinja2:)")
_RECORD = ("index", "at_ms", "method", "resource", "fields", "principal", "caller", "tenant", "request_id")


def record_events(record: Json) -> Iterator[Json]:
    """Yield the events for one audit record."""
    kind, name = record["resource"].partition("/")[::2]
    if record["method"] == "lost":
        yield {"type": "gap", "index": record["index"], "entries": name}
    elif record["code"] == "ok":
        yield {"type": "change", "kind": kind, "name": name, **{key: record[key] for key in _RECORD}}
        # Check the kind, because for a VM `fields` can hold text supplied by a tenant.
        if kind == "image" and "copy=damaged" in record["fields"]:
            yield dict(_disk_failed(record["node"], "image_damaged", record["resource"]), index=record["index"])
        if details := _ha_details(record, name):
            yield {**details, "index": record["index"], "at_ms": record["at_ms"]}


def _ha_details(record: Json, name: str) -> Json | None:
    """Return the type and the fields of a high availability event, or None for any other record."""
    method = record["method"]
    fields = dict(field.partition("=")[::2] for field in record["fields"])
    if method == "expire_lease":
        return {"type": "lease_expired", "node": name, "fenced_by": fields["fenced_by"]}
    vm = {"name": name, "tenant": record["tenant"]}
    if method in ("recover_vm", "VmService/RecoverVm") and "to" in fields:  # keep_disks moves no VM
        nodes = {"source": fields["from"], "target": fields["to"]}
        return {"type": "failover", **vm, **nodes, "automatic": "lease_expired" in fields}
    if method == "restart_crashed_vm":
        return {"type": "crash_restart", **vm, "node": record["node"], "attempt": int(fields["attempt"])}
    return None


def vm_events(before: Mapping[str, Json] | None, now: Mapping[str, Json]) -> Iterator[Json]:
    """Yield the events between two polls of the VMs, keyed by UUID. The first poll reports only faults."""
    for uuid, vm in now.items():
        old = (before or {}).get(uuid)
        previous = old["status"]["state"] if old else "absent"
        if before is not None and vm["status"]["state"] != previous:
            yield _vm_state(vm, previous, vm["status"]["state"])
        if _has_io_error(vm) and not (old and _has_io_error(old)):
            yield _disk_failed(vm["node"], "io_error", f"vm/{vm['spec']['name']}")
        if (ha_state := _ha_state(vm)) in ("unprotected", "waiting") and ha_state != _ha_state(old):
            event = _vm_state(vm, _ha_state(old), ha_state)
            yield dict(event, type=f"vm_{ha_state}", message=vm["status"]["ha"]["message"])
    for uuid, vm in (before or {}).items():
        if uuid not in now:
            yield _vm_state(vm, vm["status"]["state"], "absent")


def node_states(nodes: list[Json]) -> dict[str, str]:
    """Return the state of each node, by name."""
    return {node["name"]: "unreachable" if node["silent_since_ms"] else node["state"] for node in nodes}


def node_events(before: Mapping[str, str] | None, now: Mapping[str, str]) -> Iterator[Json]:
    """Yield the events between two `node_states` results. The first poll reports only faults."""
    if before is None:
        before = {name: "unknown" if state == "unreachable" else state for name, state in now.items()}
    for name in sorted({*before, *now}):
        previous, state = before.get(name, "absent"), now.get(name, "absent")
        if state != previous:
            yield {"type": "node_state", "node": name, "state": state, "previous": previous}


def escape_templates(value: Any) -> Any:
    """Return a copy in which no string is a template.

    Playbooks get the event as extra variables, which Ansible trusts, and any tenant can put text into an event.
    """
    if isinstance(value, dict):
        return {key: escape_templates(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [escape_templates(inner) for inner in value]
    return _TEMPLATE.sub(r"\g<0> ", value) if isinstance(value, str) else value


def _ha_state(vm: Json | None) -> str:
    """Return the state of a VM's high availability."""
    ha = vm and vm["status"]["ha"]
    return ha["state"] if ha else "none"


def _has_io_error(vm: Json) -> bool:
    return vm["status"]["state"] == "paused" and bool(_IO_ERROR.search(vm["status"]["message"]))


def _disk_failed(node: str, cause: str, resource: str) -> Json:
    return {"type": "disk_failed", "node": node, "cause": cause, "resource": resource}


def _vm_state(vm: Json, previous: str, state: str) -> Json:
    return {
        "type": "vm_state",
        "name": vm["spec"]["name"],
        "node": vm["node"],
        "tenant": vm["tenant"],
        "labels": vm["spec"]["labels"],
        "state": state,
        "previous": previous,
        "message": vm["status"]["message"],
    }
