# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Cordons, drains and uncordons a node, and migrates its VMs back."""

from __future__ import annotations

import time

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST
from ansible_collections.blixard.core.plugins.module_utils._operation import (
    running_multi_vm_operation,
    duration_seconds,
    wait_for,
)
from ansible_collections.blixard.core.plugins.module_utils._text import binary_size
from ansible_collections.blixard.core.plugins.module_utils._volume import wait_for_departures

CORDON, UNCORDON = "NodeService/CordonNode", "NodeService/UncordonNode"
DRAIN, RETURN = "NodeService/DrainNode", "NodeService/ReturnVms"
MIGRATION_WAYS = ("live", "offline", "restart")


def ensure(client, params, check_mode):
    """Make a node active, cordoned or drained, and return the task result.

    :raises ApiError: with the result so far in `partial` once an operation has started.
    """
    run = {"active": _activate, "cordoned": _cordon, "drained": _drain}[params["state"]]
    return run(client, params, check_mode, _get_node(client, params["name"]))


def _get_node(client, name):
    nodes = client.call(LIST, {})["nodes"]
    node = next((candidate for candidate in nodes if candidate["name"] == name), None)
    if node is None:
        known = ", ".join(candidate["name"] for candidate in nodes)
        message = "there is no node {0} (nodes: {1})".format(name, known)
        raise ApiError("not_found", message, field="name")
    return node


def _cordon(client, params, check_mode, node):
    name, reason = params["name"], params["reason"]
    request = {"name": name, "reason": reason or ""}
    admitted = sorted(set(params["admitted_vms"] or ()))
    if admitted and admitted != node["admitted_vms"]:
        request["admitted_vms"] = admitted
    elif node["state"] != "active" and reason in (None, node["reason"]):
        return _result(node, node["state"], False, "{0} is already cordoned".format(name))
    after = "cordoned" if node["state"] == "active" else node["state"]
    if check_mode:
        return _result(node, after, True, "{0} would be cordoned".format(name), reason=reason, admitted=admitted)
    reply = client.call(CORDON, request)
    notes = reply.get("warnings", ())
    result = _result(node, after, True, "{0} is cordoned".format(name), notes=notes, reason=reason, admitted=admitted)
    return dict(result, node=_get_node(client, name))


def _drain(client, params, check_mode, node):
    name = params["name"]
    volumes = client.call("VolumeService/ListVolumes", {"node": name})["volumes"] if params["all_vms"] else []
    if node["state"] == "drained" and not (params["all_vms"] and (node["vms"] or volumes)):
        return _result(node, "drained", False, "{0} is already drained".format(name))
    request = {
        "name": name,
        "reason": params["reason"] or "",
        "unmovable": params["unmovable"],
        "force": params["force"],
        "all_vms": params["all_vms"],
    }
    operation, changed, warnings, notes = _start_operation(client, DRAIN, request, params, check_mode)
    if check_mode:
        migrates = any(step["way"] != "leave" for step in _steps(operation))
        changed = node["state"] == "active" or migrates or (changed and operation is None and bool(volumes))
    result = dict(_result(node, "drained", changed, "", operation, warnings, params["reason"]), notes=notes)
    if check_mode:
        expected = _estimate_message(operation) if operation else "no guest is running"
        result["msg"] = "{0} would be drained: {1}".format(name, expected)
    elif operation and not params["wait"]:
        result["msg"] = "{0} is being drained".format(name)
    else:
        operation = _wait_for_completion(client, params, result)
        if volumes and params["wait"]:
            try:
                wait_for_departures(client, name, params["wait_timeout"])
            except ApiError as error:
                raise error.with_partial(result)
        done = _success_message(operation, "migrated") if operation else "no guest was running"
        result["msg"] = "{0} is drained: {1}".format(name, done)
        result["node"] = _get_node(client, name)
    result["msg"] = "\n".join([result["msg"], *_step_lines(operation)])
    return result


def _activate(client, params, check_mode, node):
    name, out = params["name"], node["state"] != "active" or bool(node.get("unstable"))
    text = "{0} {1} active".format(name, "is already" if not out else "would be" if check_mode else "is")
    if params["return_vms"] == "none":
        result = _result(node, "active", out, text)
        if out and not check_mode:
            result["node"] = client.call(UNCORDON, {"name": name})["node"]
        return result
    if node.get("unstable") and not check_mode:  # An unstable host would refuse its VMs.
        client.call(UNCORDON, {"name": name})
    # Uncordon and return the VMs in one call. Otherwise another playbook could migrate a VM home in between.
    request = {"name": name, "which": params["return_vms"], "uncordon": True}
    operation, changed, warnings, _notes = _start_operation(client, RETURN, request, params, check_mode)
    result = _result(node, "active", changed or out, text, operation, warnings)
    if not check_mode:
        result["node"] = _get_node(client, name)
    if operation and check_mode:
        result["msg"] += "; {0}".format(_estimate_message(operation, " would migrate back"))
    elif operation and not params["wait"]:
        result["msg"] += "; its VMs are migrating back"
    elif operation:
        operation = _wait_for_completion(client, params, result)
        result["msg"] += "; " + _success_message(operation, "migrated back")
    result["msg"] = "\n".join([result["msg"], *_step_lines(operation)])
    return result


def _start_operation(client, method, request, params, check_mode):
    """Start a multi-VM operation. Return the operation (or None), whether anything changed, warnings and notes.

    Only one multi-VM operation runs at a time. With `wait`, attach to an equivalent running operation, or wait for a
    different operation to end.
    """
    name, waits = request["name"], params["wait"] and not check_mode
    request = dict(
        request,
        at_once=params["at_once"],
        deadline_seconds=params["deadline"],
        dry_run=check_mode,
    )
    end, refused = time.monotonic() + params["wait_timeout"], False
    while True:
        other = running_multi_vm_operation(client) if waits else None
        if other is not None:
            if _is_same_operation(other, method, name):
                return other, False, other["notes"], []
            wait_for(client, other, end)
            continue
        try:
            reply = client.call(method, request)
        except ApiError as error:
            # An error without a field may be a race with an operation that just started or ended.
            if not waits or refused or error.code != "failed_precondition" or error.field:
                raise
            refused = running_multi_vm_operation(client) is None
            continue
        operation = reply["operation"]
        warnings = [*reply["warnings"], *(operation["notes"] if operation else ())]
        return operation, reply["changed"], list(dict.fromkeys(warnings)), reply.get("notes", [])


def _is_same_operation(operation, method, name):
    if method == DRAIN:
        return (operation["kind"], operation["source"]) == ("drain_node", name)
    return (operation["kind"], operation["target"]) == ("return_vms", name)


def _wait_for_completion(client, params, result):
    """Wait for the operation in `result` to end, and return it.

    :raises ApiError: if the operation does not complete.
    """
    operation = result["operation"]
    if operation is None:
        return None
    try:
        end = time.monotonic() + params["wait_timeout"]
        result["operation"] = operation = wait_for(client, operation, end)
        if operation["state"] != "completed":
            raise ApiError("failed_precondition", _failure_message(params["name"], operation))
    except ApiError as error:
        error.partial = result
        raise
    return operation


def _result(node, state, changed, msg, operation=None, notes=(), reason=None, admitted=()):
    header = "node " + node["name"]
    moves = [step for step in _steps(operation) if step["way"] in MIGRATION_WAYS]
    before, after = ["state: " + node["state"]], ["state: " + (state if changed else node["state"])]
    before += ["unstable: true"] if node.get("unstable") and state == "active" else []
    new_reason = "" if state == "active" else (changed and reason) or node["reason"]
    before += ["reason: " + node["reason"]] if node["reason"] else []
    after += ["reason: " + new_reason] if new_reason else []
    if admitted:
        before.append("admitted VMs: " + (", ".join(node.get("admitted_vms", ())) or "none"))
        after.append("admitted VMs: " + ", ".join(admitted))
    if moves:
        home = operation["target"]  # set only when VMs return to the node
        before += ["{0}: {1}".format(step["name"], "elsewhere" if home else node["name"]) for step in moves]
        after += ["{0}: {1}".format(step["name"], step["target"]) for step in moves]
    result = {
        "changed": changed,
        "node": node,
        "operation": operation,
        "diff": {
            "before": "\n".join(before) + "\n",
            "after": "\n".join(after) + "\n",
            "before_header": header,
            "after_header": header,
        },
        "msg": msg,
    }
    return dict(result, warnings=list(notes)) if notes else result


def _steps(operation):
    return operation["steps"] if operation else []


def _step_lines(operation):
    """Return one message line per VM."""
    return [_step_line(step) for step in _steps(operation)]


def _step_line(step):
    if step["way"] in MIGRATION_WAYS:
        text = "{0} to {1}".format(step["name"], step["target"] or "a node selected at that time")
        return text + (": " + binary_size(step["bytes"]) if step["bytes"] else "")
    words = {
        "shut_down": "{0} is shut down until the node is active again",
        "start": "{0} starts again",
        "leave": "{0} stays on its current node",
    }
    text = words[step["way"]].format(step["name"])
    return "{0}: {1}".format(text, step["reason"]) if step["reason"] else text


def _estimate_message(operation, verb=""):
    text = _count_migrations(operation)
    size = sum(step["bytes"] for step in operation["steps"])
    text += ", " + binary_size(size) if size else ""
    text += verb
    if operation["seconds_left"]:
        return text + ", about {0} s".format(operation["seconds_left"])
    return text + (", duration unknown" if size else "")


def _success_message(operation, verb):
    return "{0} {1} in {2:.1f} s".format(_count_migrations(operation), verb, duration_seconds(operation))


def _count_migrations(operation):
    moved = sum(step["way"] in MIGRATION_WAYS for step in operation["steps"])
    return "1 VM" if moved == 1 else "{0} VMs".format(moved)


def _failure_message(name, operation):
    """Describe a failed or cancelled operation, listing each VM whose step failed."""
    what = "the drain of {0}" if operation["kind"] == "drain_node" else "the return of VMs to {0}"
    text = what.format(name) + (" failed" if operation["state"] == "failed" else " was cancelled")
    text += ": " + operation["message"] if operation["message"] else ""
    failed = [step for step in operation["steps"] if step["state"] == "failed"]
    return "\n".join([text, *("{0}: {1}".format(step["name"], step["reason"]) for step in failed)])
