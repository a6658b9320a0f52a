# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Starts a VM migration, or attaches to a running migration, and waits for it."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._operation import LIST, wait_for_id
from ansible_collections.blixard.core.plugins.module_utils._text import binary_size, mib_per_second

VM, MIGRATE = "VmService/GetVmStatus", "VmService/MigrateVm"


def ensure(client, params, check_mode):
    """Migrate a VM to the named node, or to any other node, and return the task result.

    In check mode the daemon plans the migration and estimates its size and duration.

    :raises ApiError: with the result so far in `partial` once a migration has started.
    """
    name = params["name"]
    in_progress = _running_migration(client, params)
    if in_progress is not None:
        result = _result(params, in_progress, changed=False)
        result["msg"] = "{0} is already migrating to {1}".format(name, in_progress["target"])
        return result if check_mode else _wait_for_migration(client, params, result)
    try:
        here = client.call(VM, {"name": name})["vm"]["node"]
        if here == params["node"]:
            return _unchanged_result(params)
        operation = client.call(MIGRATE, _request(params, check_mode))["operation"]
    except ApiError as error:
        if not check_mode:
            raise
        unknown = {"operation": None, "node": params["node"] or "", "diff": _diff(name, "", "")}
        return dict(unknown, **error.check_mode_result(name))
    result = _result(params, operation, changed=True)
    if check_mode:
        result["msg"] = _plan_message(operation)
        return result
    result["msg"] = "{0} is migrating to {1}".format(name, operation["target"])
    return _wait_for_migration(client, params, result)


def _running_migration(client, params):
    """Return the running migration of the VM to the requested node, or None."""
    found = client.call(LIST, {"vm_name": params["name"], "running": True})["operations"]
    wanted = (operation for operation in found if params["node"] in (None, operation["target"]))
    return next(wanted, None)


def _request(params, check_mode):
    limit = params["limit"]
    return {
        "vm_name": params["name"],
        "target_node_id": params["node"] or "",
        "live_migration": params["live"],
        "offline": params["offline"],
        "force": params["force"],
        "mib_per_second": 0 if limit is None else mib_per_second("limit", limit),
        "dry_run": check_mode,
    }


def _wait_for_migration(client, params, result):
    """Wait for the migration to end if `wait` is set, and return the result."""
    if not params["wait"]:
        return result
    try:
        operation = wait_for_id(client, result["operation"]["id"], params["wait_timeout"])
        result["operation"] = operation
        if operation["state"] != "completed":
            result.update(changed=False, node=operation["source"])
            raise ApiError("failed_precondition", _failure_message(operation))
    except ApiError as error:
        error.partial = result
        raise
    result["msg"] = _success_message(operation)
    return result


def _unchanged_result(params):
    node = params["node"]
    return {
        "changed": False,
        "operation": None,
        "node": node,
        "diff": _diff(params["name"], node, node),
        "msg": "{0} is already on {1}".format(params["name"], node),
    }


def _result(params, operation, changed):
    before = operation["source"] if changed else operation["target"]
    return {
        "changed": changed,
        "operation": operation,
        "node": operation["target"],
        "diff": _diff(params["name"], before, operation["target"]),
    }


def _diff(name, before, after):
    header = "vm " + name
    return {
        "before": "node: {0}\n".format(before) if before else "",
        "after": "node: {0}\n".format(after) if after else "",
        "before_header": header,
        "after_header": header,
    }


def _plan_message(operation):
    """Return the check mode message, with size and duration if known."""
    text = "{name} would migrate from {source} to {target}".format(**operation)
    size, seconds = operation["progress"]["bytes_total"], operation["seconds_left"]
    if size:
        text += ": " + binary_size(size)
        text += ", about {0} s".format(seconds) if seconds else ", duration unknown"
    return text


def _success_message(operation):
    seconds = (operation["since_ms"] - operation["created_at_ms"]) / 1000
    text = "{name} migrated from {source} to {target} in ".format(**operation)
    text += "{0:.1f} s".format(seconds)
    downtime_ms = operation["progress"]["downtime_ms"]
    if operation["way"] == "live" and downtime_ms:
        text += "; downtime {0:.2f} s".format(downtime_ms / 1000)
    return text


def _failure_message(operation):
    ended = "failed" if operation["state"] == "failed" else "was cancelled"
    text = "{name} stays on {source}: the migration to {target} ".format(**operation) + ended
    return "{0}: {1}".format(text, operation["message"]) if operation["message"] else text
