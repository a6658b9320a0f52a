# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Lists, adopts and deletes the data that no VM uses, and imports the VMs of a pool."""

from __future__ import annotations

from collections import Counter

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, mib

_LIST = "UnusedDataService/ListUnusedData"
_ADOPT = "UnusedDataService/AdoptUnusedData"
_DELETE = "UnusedDataService/DeleteUnusedData"


def info(client: Client, params: dict) -> dict:
    """Return the entries of one node, or of all nodes that answer."""
    entries, warnings = _list(client, params["node"], params["pool"])
    return _with_warnings(
        {
            "changed": False,
            "entries": entries,
            "msg": f"found {format_count(len(entries), 'item')}",
        },
        warnings,
    )


def apply(client: Client, params: dict, check_mode: bool) -> dict:
    """Adopt or delete an entry, and return the task result."""
    subject = f"entry {params['id']}"
    unlisted = dict(change_result(subject, None, None, check_mode), msg=f"{params['node']} does not list {subject}")
    entry = _find(client, params["node"], params["id"])
    if entry is None:
        return unlisted
    request = {
        "node": params["node"],
        "id": params["id"],
        "old_cluster_is_off": params["old_cluster_is_off"],
        "dry_run": check_mode,
    }
    before = {"kind": entry["kind"], "name": entry["name"]}
    if params["state"] != "adopted":
        to_trash = params["state"] == "trashed"
        after = dict(before, kind="trash", expires=True) if to_trash else None
        if to_trash and entry["kind"] == "trash" and entry.get("expires_at_ms"):
            return change_result(subject, after, after, check_mode)
        request.update(_given(to_trash=to_trash, ignore_protection=params["ignore_protection"]))
        try:
            client.call(_DELETE, request)
        except ApiError as error:
            # The node deletes expired entries automatically, possibly after the listing.
            if error.code != "not_found" or _find(client, params["node"], params["id"]):
                raise
            return unlisted
        return change_result(subject, before, after, check_mode)
    spec = {name: params[name] for name in ("vcpus", "firmware", "secure_boot", "tpm") if params[name] is not None}
    if params["memory"]:
        spec["memory_mib"] = mib("memory", params["memory"])
    request.update(_given(spec=spec, update_mask=list(spec), tenant=params["tenant"], host_is_off=params["host_is_off"]))
    reply = client.call(
        _ADOPT,
        dict(request, new_name=params["new_name"] or "", without_nics=params["without_nics"]),
    )
    kind, name = _adopted(reply)
    result = dict(
        change_result(subject, before, {"kind": kind, "name": name}, check_mode),
        **{kind: reply[kind]},
    )
    return _with_warnings(result, reply["warnings"])


def import_pool(client: Client, params: dict, check_mode: bool) -> dict:
    """Adopt each VM and detached volume of another cluster, and return the task result.

    :raises ApiError: after the other entries were imported, if an entry cannot be imported.
    """
    listed, warnings = _list(client, params["node"], params["name"])
    entries = sorted(
        (entry for entry in listed if entry["is_importable"]), key=lambda entry: entry["name"]
    )
    copies, adopted, errors = (
        Counter(entry["uuid"] for entry in entries),
        {"vm": [], "volume": []},
        [],
    )
    options = {
        "without_nics": params["without_nics"],
        "old_cluster_is_off": params["old_cluster_is_off"] or check_mode,
        "dry_run": check_mode,
    }
    after = {}
    for entry in entries:
        if copies[entry["uuid"]] > 1:
            errors.append(
                f"{entry['name']} has several copies: choose one with blixard_unused_data"
            )
            continue
        try:
            reply = client.call(_ADOPT, dict(options, node=entry["node"], id=entry["id"]))
        except ApiError as error:
            errors.append(f"{entry['name']}: {error.message}")
            continue
        kind, name = _adopted(reply)
        adopted[kind].append(reply[kind])
        after[f"{kind}/{name}"] = entry["node"]
        warnings += reply["warnings"]
    counts = f"{format_count(len(adopted['vm']), 'VM')} and {format_count(len(adopted['volume']), 'volume')}"
    msg = f"{'would import' if check_mode else 'imported'} {counts}"
    if errors:
        raise ApiError("failed_precondition", f"{msg}, but cannot import {'; '.join(errors)}")
    result = {
        "changed": bool(after),
        "diff": diff(f"pool {params['name']}", None, after),
        "msg": msg,
    }
    return _with_warnings(dict(result, vms=adopted["vm"], volumes=adopted["volume"]), warnings)


def existing_disk_warnings(client: Client, pool: dict) -> list[str]:
    """Return a warning if the path of a new pool already has the disks of another pool."""
    name, found = pool["spec"]["name"], set()
    for node in pool["nodes"] if pool["spec"]["path"] else ():
        try:
            entries = [] if node["problem"] else _list(client, node["node"], name)[0]
        except ApiError:  # The pool exists, even if a node is unreachable.
            continue
        found.update(entry["id"] for entry in entries if entry["kind"] == "other_cluster")
    if not found:
        return []
    return [
        f"the path of pool {name} already has {format_count(len(found), 'disk')} of another pool: see blixard_pool_import"
    ]


def _find(client: Client, node: str, entry_id: str) -> dict | None:
    """Return an entry, or None if the node certainly does not have it."""
    entries, warnings = _list(client, node, None)
    entry = next((entry for entry in entries if entry["id"] == entry_id), None)
    if entry is None and warnings:  # The entry may be in the storage that the list omits.
        raise ApiError("unavailable", f"entry {entry_id} is not listed, but {warnings[0]}")
    return entry


def _list(client: Client, node: str | None, pool: str | None) -> tuple[list[dict], list[str]]:
    """Return the entries without the duplicates of shared pools, and what is omitted."""
    entries, warnings = {}, []
    for name in (
        [node]
        if node
        else [known["name"] for known in client.call("NodeService/ListNodes", {})["nodes"]]
    ):
        try:
            reply = client.call(_LIST, {"node": name, "pool": pool or ""})
        except ApiError as error:
            if node or error.code == "permission_denied" or error.field == "pool":
                raise
            warnings.append(f"the data of {name} is omitted: {error.message}")
            continue
        for entry in reply["entries"]:
            entries.setdefault(entry["id"], entry)
        warnings += reply["warnings"]
    return list(entries.values()), warnings


def _given(**fields: object) -> dict:
    """Omit the empty fields, which a node of the previous release would refuse."""
    return {name: value for name, value in fields.items() if value}


def _adopted(reply: dict) -> tuple[str, str]:
    if reply["vm"]:
        return "vm", reply["vm"]["spec"]["name"]
    kind = "volume" if reply["volume"] else "image"
    return kind, reply[kind]["name"]


def _with_warnings(result: dict, warnings: list[str]) -> dict:
    return dict(result, warnings=warnings) if warnings else result
