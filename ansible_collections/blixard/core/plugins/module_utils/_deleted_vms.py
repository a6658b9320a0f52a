# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Lists, undeletes and purges deleted VMs, and sets their retention."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, diff
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._parse import short_retention_warnings
from ansible_collections.blixard.core.plugins.module_utils._text import format_count, seconds
from ansible_collections.blixard.core.plugins.module_utils._volume import WAIT_MARGIN_SECONDS


def info(client: Client, params: dict) -> dict:
    """Return the deleted VMs that match all given filters."""
    request = {option: params[option] or "" for option in ("name", "node", "tenant")}
    found = client.call("VmService/ListDeletedVms", request)["deleted_vms"]
    return {"changed": False, "deleted_vms": found, "msg": format_count(len(found), "deleted VM")}


def ensure_retention(client: Client, params: dict, check_mode: bool) -> dict:
    """Set how long deleted VMs are retained, and return the task result."""
    after = {"seconds": seconds("keep", params["keep"])}
    before = {"seconds": client.call("ClusterService/GetVmRetention", {})["seconds"]}
    if before != after and not check_mode:
        client.call("ClusterService/SetVmRetention", after)
    result = change_result("the retention of deleted VMs", before, after, check_mode)
    return dict(result, warnings=short_retention_warnings(after["seconds"]))


def ensure(client: Client, params: dict, check_mode: bool) -> dict:
    """Undelete or purge a VM, and return the task result.

    :raises ApiError: if an API call fails.
    """
    request = {option: params[option] or "" for option in ("name", "uuid", "tenant")}
    request["dry_run"] = check_mode
    return _purge(client, request) if params["state"] == "purged" else _undelete(client, params, request)


def _purge(client: Client, request: dict) -> dict:
    try:
        reply = client.call("VmService/PurgeDeletedVm", request)
    except ApiError as error:
        if error.reason != "deleted_vm_not_found":
            raise
        reply = {"changed": False, "pending": False}
    subject = f"deleted VM {request['name']}"
    result = change_result(subject, {"state": "retained"} if reply["changed"] else None, None, request["dry_run"])
    if reply["pending"] and not request["dry_run"]:
        result["warnings"] = [f"the node of the {subject} has yet to remove the files"]
    return result


def _undelete(client: Client, params: dict, request: dict) -> dict:
    name = params["new_name"] or params["name"]
    try:
        reply = client.call("VmService/UndeleteVm", dict(request, new_name=name, without_nics=params["without_nics"]))
    except ApiError as error:
        vm = _existing_vm(client, name, request) if error.reason == "deleted_vm_not_found" else None
        if vm is None:
            raise
        return dict(change_result(f"VM {name}", "", "", False), vm=vm)
    result = {
        "changed": True,
        "diff": diff(f"VM {name}", {"name": params["name"], "state": "retained"}, {"name": name, "state": "stopped"}),
        "vm": reply["vm"],
        "msg": f"{name} would be undeleted" if request["dry_run"] else f"{name} undeleted",
    }
    if reply["warnings"]:
        result["warnings"] = reply["warnings"]
    if params["wait"] and not request["dry_run"]:
        timeout = params["wait_timeout"]
        wait = {"name": name, "conditions": ["defined"], "timeout_seconds": timeout}
        try:
            result["vm"] = client.call("VmService/WaitVm", wait, timeout=timeout + WAIT_MARGIN_SECONDS)["vm"]
        except ApiError as error:
            raise error.with_partial(result)
    return result


def _existing_vm(client: Client, name: str, request: dict) -> dict | None:
    """Return the VM that an earlier run of the task may have undeleted."""
    try:
        vm = client.call("VmService/GetVmStatus", {"name": name})["vm"]
    except ApiError as error:
        if error.code != "not_found":
            raise
        return None
    is_same = all(request[field] in ("", vm[field]) for field in ("uuid", "tenant"))
    # A new VM may have taken the name of a purged VM.
    is_original = request["uuid"] or vm["was_undeleted"]
    return vm if is_same and is_original and vm["status"]["state"] != "deleting" else None
