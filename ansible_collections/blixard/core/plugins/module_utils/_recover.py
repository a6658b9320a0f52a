# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Fails over the VMs of a failed node to their replicas."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._change import change_result, diff
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST
from ansible_collections.blixard.core.plugins.module_utils._text import format_count
from ansible_collections.blixard.core.plugins.module_utils._vm import wait_until

DECISION_SECONDS = 120.0
"""Call timeout. The cluster first probes a recently failed host, which must then stay unreachable for a while."""


def ensure(client, params, check_mode):
    """Fail over one VM or all VMs of the failed node, and return the task result.

    :raises ApiError: with the result so far in `partial` once a VM has its new node.
    """
    if params["keep_disks"]:
        return _keep_disks(client, params, check_mode)
    if params["old_disk"] == "":
        raise ApiError("invalid_argument", "the ID of the old disk is empty", field="old_disk")
    if params["from_node"] is None and not params["old_disk"]:
        raise ApiError("invalid_argument", "name the failed node, or an old disk", field="from_node")
    if params["all"]:
        return _recover_all(client, params, check_mode)
    if not params["name"]:
        raise ApiError("invalid_argument", "select the VMs with name or all", field="name")
    result = _recover(client, params, check_mode)
    try:
        _wait(client, params, result, check_mode)
    except ApiError as error:
        raise error.with_partial(result)
    return result


def _keep_disks(client, params, check_mode):
    for option in ("all", "from_node", "node", "old_disk", "host_is_off"):
        if params[option]:
            raise ApiError("invalid_argument", "cannot be combined with keep_disks", field=option)
    reply = client.call("VmService/RecoverVm", {"name": params["name"], "keep_disks": True, "dry_run": check_mode})
    before, after = {"rolled_back": reply["changed"]}, {"rolled_back": False}
    return dict(change_result("vm " + params["name"], before, after, check_mode), vm=reply["vm"], recovery=None)


def _recover_all(client, params, check_mode):
    """Fail over all VMs before waiting for any, so that they boot in parallel."""
    node, results, errors = params["from_node"], {}, {}
    for name in _vm_names_on(client, node):
        try:
            results[name] = _recover(client, dict(params, name=name), check_mode)
        except ApiError as error:
            errors[name] = error
    for name, result in results.items():
        try:
            _wait(client, dict(params, name=name), result, check_mode)
        except ApiError as error:
            errors[name] = error
    moved = {name: result["recovery"] for name, result in results.items() if result["changed"]}
    before, after = ({name: recovery[end] for name, recovery in moved.items()} for end in ("source", "target"))
    done = "would fail over" if check_mode else "failed over"
    summary = {
        "changed": bool(moved),
        "vms": [result["vm"] for result in results.values()],
        "recoveries": list(moved.values()),
        "failures": {name: error.task_message() for name, error in errors.items()},
        "diff": diff("vms of " + node, before, after),
        "msg": "{0} of {1} {2}".format(format_count(len(moved), "VM"), node, done),
        "warnings": [text for result in results.values() for text in result.get("warnings", ())],
    }
    if errors:
        reasons = "; ".join("{0}: {1}".format(*failure) for failure in summary["failures"].items())
        first = next(iter(errors.values()))
        message = "{0} could not fail over. {1}".format(format_count(len(errors), "VM"), reasons)
        raise ApiError(first.code, message, reason=first.reason).with_partial(summary)
    return summary


def _vm_names_on(client, node):
    vms = client.call("VmService/ListVms", {"node": node})["vms"]
    if not vms and node not in [known["name"] for known in client.call(LIST, {})["nodes"]]:
        raise ApiError("not_found", "there is no node " + node, field="from_node")
    return [vm["spec"]["name"] for vm in vms if vm["status"]["state"] != "deleting"]


def _recover(client, params, check_mode):
    request = {name: params[name] for name in ("name", "host_is_off", "force")}
    request.update(from_node=params["from_node"] or "", node=params["node"] or "", dry_run=check_mode)
    if params["old_disk"]:
        request["old_disk"] = params["old_disk"]
    if params["tenant"]:
        request["tenant"] = params["tenant"]
    reply = client.call("VmService/RecoverVm", request, timeout=DECISION_SECONDS)
    vm, recovery, changed = reply["vm"], reply.get("recovery"), reply["changed"]
    before, after = (recovery["source"], recovery["target"]) if changed else (vm["node"], vm["node"])
    disks = {"old_disk": params["old_disk"]} if changed and params["old_disk"] else {}
    result = {
        "changed": changed,
        "vm": vm,
        "recovery": recovery,
        "diff": diff("vm " + params["name"], {"node": before}, {"node": after, **disks}),
        "msg": _success_message(recovery, check_mode)
        if changed
        else "{0} is already on {1}".format(params["name"], after),
    }
    if changed and recovery["notes"]:
        result["warnings"] = ["{0}: {1}".format(params["name"], note) for note in recovery["notes"]]
    return result


def _wait(client, params, result, check_mode):
    """Wait until the VM is running or stopped on its new node, and update `result`."""
    recovery = result["recovery"]
    in_progress = result["changed"] or result["vm"]["status"]["state"] == "creating"
    if recovery and in_progress and params["wait"] and not check_mode:
        if result["vm"]["status"]["state"] == "deleting":
            wait_until(client, params, "absent")
        else:
            result["vm"] = wait_until(client, params, "running" if recovery["starts"] else "stopped")


def _success_message(recovery, check_mode):
    if recovery.get("old_disk"):
        action = "would return" if check_mode else "returned"
        return "{name} {0} to old disk {old_disk} on {target}".format(action, **recovery)
    if recovery.get("from_pool"):
        action = "would fail over" if check_mode else "failed over"
        return "{name} {0} to {target}, with its disks on a shared pool".format(action, **recovery)
    seconds = max(recovery["at_ms"] - recovery["copy_at_ms"], 0) // 1000
    text = (
        "{name} would fail over to {target}, from a replica that is"
        if check_mode
        else "{name} failed over to {target}, from a replica that was"
    )
    return "{0} {1} s old".format(text.format(**recovery), seconds)
